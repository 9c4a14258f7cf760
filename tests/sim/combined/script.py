"""A scenario as plain data, which keeps its meaning when the generators change.

A script file has one JSON object in each line: first the fleet, and then the steps in order.
"""

from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge.tools.sim.network import DirectedLink
from edge.tools.sim.scenario.faults import FaultKind

STORED_SCRIPTS = Path(__file__).with_name("scripts")
UNFIXED_SCRIPTS = Path(__file__).with_name("unfixed")
"""The minimised failures that remain. Each is listed in reference/known-issues.md."""


class _Line(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    pass


class Command(_Line, frozen=True, kw_only=True, tag="command"):
    """An `edgectl` command. The next step does not wait for its end."""

    at: float = 0.0
    line: str
    manifest: dict[str, Any] | None = None
    files: dict[str, str] | None = None
    """The secret values that the command reads, by path."""


class Fault(_Line, frozen=True, kw_only=True, tag="fault"):
    """A `SimFault` that lasts for ``seconds``."""

    at: float = 0.0
    kind: FaultKind
    seconds: float = 0.0
    node: str = ""
    pairs: tuple[DirectedLink, ...] = ()
    value: float = 0.0
    text: str = ""
    awaits_recovery: bool = False
    """Whether it then goes on while a replica is down that should run despite the fault."""


class Loss(_Line, frozen=True, kw_only=True, tag="loss"):
    """A device fails for good. After ``seconds``, the operator revokes it."""

    at: float = 0.0
    node: str
    seconds: float


class Wait(_Line, frozen=True, kw_only=True, tag="wait"):
    at: float


Step = Command | Fault | Loss | Wait
OldDefault = Literal["failover", "jobs", "rollout", "stops"]


class Script(_Line, frozen=True, kw_only=True):
    why: str = ""
    """One sentence with the situation that a stored script exists for."""
    expect: tuple[str, ...] = ()
    """The events that must occur in this order; see `expectations`."""
    seed: int
    """Decides the simulator's delays, and the victim of the last power cut."""
    sites: dict[str, int]
    roles: dict[str, str]
    """The label ``role`` of each device."""
    ends_with_power_cut: bool = True
    old_defaults: tuple[OldDefault, ...] = ()
    """Where `edgectl` signs as release 0.6.0 does, because the script's fault needs that."""
    steps: tuple[Step, ...] = ()


def save(script: Script, path: Path) -> None:
    lines = [replace(script, steps=()), *script.steps]
    path.write_bytes(msgspec.json.Encoder().encode_lines(lines))


def load(path: Path) -> Script:
    fleet, _, rest = path.read_bytes().partition(b"\n")
    steps = msgspec.json.Decoder(Step).decode_lines(rest)
    return replace(msgspec.json.decode(fleet, type=Script), steps=tuple(steps))


def stored_names() -> list[str]:
    return sorted(each.stem for each in STORED_SCRIPTS.glob("*.jsonl"))


def load_stored(name: str) -> Script:
    return load(STORED_SCRIPTS / f"{name}.jsonl")
