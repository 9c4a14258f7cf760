"""Parse the fault options of `edgectl simulate`, such as ``--kill n2@10s``.

``--boot`` and ``--heal`` end an earlier fault; ``--heal all@60s`` restores every link.
Times count from the moment at which the fleet has settled.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from edge.errors import ConfigError
from edge.sim.network import BROKER, HUB
from edge.sim.scenario import faults
from edge.sim.scenario.faults import Fault, Kind

ON_NODE: tuple[Kind, ...] = ("kill", "crash", "pause", "suspend", "leave")
RESTARTED_AFTER = 1.0
"""Seconds until systemd restarts a crashed daemon."""
EVERYTHING = "all"


def read(
    options: Mapping[str, Iterable[str]], nodes: Sequence[str], settled: float
) -> tuple[Fault, ...]:
    """Return the faults in order of time, or raise `ConfigError`.

    The keys of ``options`` are ``kill``, ``crash``, ``pause``, ``suspend``, ``leave``,
    ``cut``, ``partition``, ``boot`` and ``heal``. ``settled`` is the simulated time
    that counts as second 0.
    """
    parsed = [*_device_faults(options, nodes), *_cuts(options, nodes)]
    parsed.sort(key=lambda each: each.at)
    for text in options.get("boot", ()):
        _boot(parsed, text, nodes)
    for text in options.get("heal", ()):
        _heal(parsed, text, nodes)
    return tuple(_shifted(_with_restart(each), settled) for each in parsed)


def _device_faults(
    args: Mapping[str, Iterable[str]], nodes: Sequence[str]
) -> Iterable[Fault]:
    for kind in ON_NODE:
        for text in args.get(kind, ()):
            yield faults.on_node(kind, text, nodes)


def _cuts(args: Mapping[str, Iterable[str]], nodes: Sequence[str]) -> Iterable[Fault]:
    for text in args.get("cut", ()):
        yield faults.cut(text, nodes)
    for text in args.get("partition", ()):
        yield faults.partition(text, nodes)


def _boot(parsed: list[Fault], text: str, nodes: Sequence[str]) -> None:
    boot = faults.on_node("kill", text, nodes)
    for index, fault in _ongoing(parsed, boot.at):
        if fault.node == boot.node and fault.kind != "leave":
            parsed[index] = replace(fault, until=boot.at)
            return
    raise ConfigError(f"cannot boot {text}: {boot.node} is on at that time")


def _heal(parsed: list[Fault], text: str, nodes: Sequence[str]) -> None:
    subject, _, when = text.rpartition("@")
    is_all = subject == EVERYTHING
    if is_all:
        heal = faults.cut(f"{HUB}-{BROKER}@{when}", nodes)
    else:
        heal = _parse_links(text, nodes)
    healed = 0
    for index, fault in _ongoing(parsed, heal.at):
        if fault.kind == "cut" and (is_all or set(fault.pairs) == set(heal.pairs)):
            parsed[index] = replace(fault, until=heal.at)
            healed += 1
    if not healed:
        raise ConfigError(f"cannot heal {text}: no such link is cut at that time")


def _parse_links(text: str, nodes: Sequence[str]) -> Fault:
    parse = faults.partition if "|" in text else faults.cut
    return parse(text, nodes)


def _ongoing(parsed: Sequence[Fault], at: float) -> list[tuple[int, Fault]]:
    """Return the faults that began before ``at`` and have no end, newest first."""
    ongoing = [(i, e) for i, e in enumerate(parsed) if e.at < at and e.until is None]
    return ongoing[::-1]


def _with_restart(fault: Fault) -> Fault:
    if fault.kind == "crash" and fault.until is None:
        return replace(fault, until=fault.at + RESTARTED_AFTER)
    return fault


def _shifted(fault: Fault, seconds: float) -> Fault:
    until = None if fault.until is None else fault.until + seconds
    return replace(fault, at=fault.at + seconds, until=until)
