"""A Podman with its own store that `edgectl` can use as its builder."""

import shlex
from pathlib import Path

from tests.support.podman_box import PodmanBox

BASE_IMAGE = "localhost/base:1"


def podman_program(box: PodmanBox, network: Path | None = None) -> Path:
    """Return a program for ``EDGE_BUILDER``. Its store has BusyBox as `BASE_IMAGE`.

    It runs in the box's network namespace, or in ``network``.
    """
    box.make_image(BASE_IMAGE, "ENV PATH=/bin")
    enter, namespace, *podman = box.command()
    variables = (f"{name}={box.environment[name]}" for name in ("CONTAINERS_CONF", "TMPDIR"))
    command = ("env", *variables, enter, f"--net={network}" if network else namespace, *podman)
    program = box.folder / "box-podman"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    program.chmod(0o755)
    return program
