"""Replaces the hardware of a lab's device."""

from tests.support import labs


def row(lab, node):
    return next(each for each in lab.rows("get", "nodes") if each["name"] == node)


def cut_power(lab, node):
    lab.lab("kill", node)
    labs.wait(lambda: row(lab, node)["state"] in {"dead", "offline"}, "its loss", within=150)


def install_new_hardware(lab, node):
    """Return the command that completes the replacement, and the list of lost data."""
    command = ("node", "replace", node, "--old-id", row(lab, node)["id"])
    started = lab.edgectl(*command, "--yes", "--file", f"{node}.toml", "--no-wait")
    new = lab.lab("wipe", node, "--join", f"{node}.toml").strip()
    labs.wait(lambda: new in lab.run(node, "edge-node status || true"), "its ID on the device")
    print(started.stderr)
    return (*command, "--new-id", new), started.stderr
