"""A Podman with its own store and network that `edgectl` can use as its builder."""

import shlex
from pathlib import Path

from tests.support.podman_box import PodmanBox

BASE_IMAGE = "localhost/base:1"


def podman_program(box: PodmanBox) -> Path:
    """Return a program for ``EDGE_BUILDER``. Its store has BusyBox as `BASE_IMAGE`."""
    box.make_image(BASE_IMAGE, "ENV PATH=/bin")
    names = ("CONTAINERS_CONF", "CONTAINERS_REGISTRIES_CONF", "TMPDIR")
    command = ("env", *(f"{name}={box.environment[name]}" for name in names), *box.command())
    program = box.folder / "box-podman"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    program.chmod(0o755)
    return program
