"""Reads the state of a lab's site from its devices, without the hub."""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from node.status import EVENTS_FILE
from tests.support.labs import Lab


def status(lab: Lab, node: str) -> dict[str, Any]:
    """Return a device's status from the file that ``edge-node status`` reads.

    It is empty until the daemon writes the file. Running the command for each poll would cost too
    much CPU.
    """
    path = Path("/run/tutti") / lab.name / node / "node" / "status.json"
    try:
        return dict(json.loads(path.read_bytes()))
    except FileNotFoundError:
        return {}


def peers(lab: Lab, node: str) -> dict[str, str]:
    """How a device sees its neighbours."""
    shown = status(lab, node).get("site_view", {}).get("peers", ())
    return {each["name"]: each["state"] for each in shown}


def slots(lab: Lab, node: str) -> dict[str, dict[str, Any]]:
    """Return the movable slots as a device sees them."""
    shown = status(lab, node).get("site_view", {}).get("slots", ())
    return {each["slot"]: each for each in shown}


def see_each_other(lab: Lab, nodes: Iterable[str]) -> bool:
    """Whether each of them sees all the others; on a busy machine one may be late."""
    names = set(nodes)
    here = {"alive", "suspect"}
    return all(
        names - {node} <= {name for name, state in peers(lab, node).items() if state in here}
        for node in names
    )


def answering(lab: Lab, nodes: Iterable[str], port: int) -> list[str]:
    """The devices that answer on a port."""
    return [node for node in nodes if lab.fetch(node, port=port)]


def events(lab: Lab, node: str) -> list[dict[str, Any]]:
    """A device's own log."""
    return list(json.loads(lab.run(node, "edge-node events -n 500 -o json")))


def events_on_disk(lab: Lab, node: str) -> list[dict[str, Any]]:
    """Return a device's events from its disk, which is faster than running a command."""
    journal = lab.machine(node) / "state" / EVENTS_FILE
    lines = journal.read_text(errors="replace").splitlines(keepends=True)
    return [json.loads(line) for line in lines if line.endswith("}\n")]
