"""A Podman with its own store that `edgectl` can use as its builder."""

import shlex
import sys
import tarfile
from pathlib import Path

from tests.support.podman_box import PodmanBox

BASE_IMAGE = "localhost/base:1"
PODMAN_5_SCRIPT = """#!/bin/sh
# Unlike other builds, conda-forge's ignores this variable. It does read the file in $HOME.
if [ -n "$CONTAINERS_REGISTRIES_CONF" ]; then
    case $HOME in {folder}/*) ;; *) export HOME={folder} ;; esac
    mkdir -p "$HOME/.config/containers"
    ln -sf "$CONTAINERS_REGISTRIES_CONF" "$HOME/.config/containers/registries.conf"
    unset CONTAINERS_REGISTRIES_CONF
fi
exec {program} "$@"
"""


def install_podman_5(folder: Path) -> Path:
    """Write a program that runs Podman 5 to ``bin/podman`` in a folder; return its path."""
    source = Path(sys.executable).with_name("podman-5")
    assert source.exists(), "run this test with `./dev integration-long`, which installs Podman 5"
    program = folder / "bin/podman"
    program.parent.mkdir(exist_ok=True)
    program.write_text(PODMAN_5_SCRIPT.format(folder=folder, program=source.resolve()))
    program.chmod(0o755)
    return program


def podman_program(box: PodmanBox, network: Path | None = None) -> Path:
    """Return a program for ``EDGE_BUILDER``. Its store has BusyBox as `BASE_IMAGE`.

    It runs in the box's network namespace, or in ``network``.
    """
    box.make_image(BASE_IMAGE, "ENV PATH=/bin")
    enter, namespace, *podman = box.command()
    variables = (
        f"{name}={box.environment[name]}" for name in ("CONTAINERS_CONF", "TMPDIR", "PATH")
    )
    command = ("env", *variables, enter, f"--net={network}" if network else namespace, *podman)
    program = box.folder / "box-podman"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    program.chmod(0o755)
    return program


def read_file(image, name):
    with tarfile.open(fileobj=image.open_layer(image.index.layers[-1].digest)) as tar:
        return tar.extractfile(name).read().decode().strip()
