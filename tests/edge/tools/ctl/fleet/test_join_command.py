"""The one-line join command."""

import base64
import gzip
import subprocess

import pytest

from edge.install.steps import DEFAULT_VENV
from edge.tools.ctl.fleet import join_command

ARM, PC = "a" * 64, "b" * 64
SUMS = f"""\
{ARM}  tutti-node_1.0_arm64.deb
{PC}  tutti-node_1.0_amd64.deb
{"c" * 64}  tutti-hub_1.0_amd64.deb
"""
HUB = "https://hub.example:8443"


def test_parses_only_the_checksums_of_node_packages():
    assert join_command.parse_checksums(SUMS) == {
        "arm64": ("tutti-node_1.0_arm64.deb", ARM),
        "amd64": ("tutti-node_1.0_amd64.deb", PC),
    }


def test_command_contains_the_join_file_and_package_digests():
    line = join_command.render("seed = 1\n", HUB, join_command.parse_checksums(SUMS))
    assert "\n" not in line
    packed = line.split()[1]
    assert gzip.decompress(base64.b64decode(packed)) == b"seed = 1\n"
    assert f"amd64) f=tutti-node_1.0_amd64.deb s={PC};;" in line
    assert f"download-file {HUB}/v1/packages/$f $f SHA256:$s" in line
    done = subprocess.run(["sh", "-n"], input=line.encode(), check=False)
    assert done.returncode == 0


@pytest.mark.parametrize("is_installed", [True, False])
def test_removes_the_package_and_join_file_afterwards(tmp_path, is_installed):
    """Anyone who reads the join file can add devices."""
    programs, temporary = tmp_path / "bin", tmp_path / "a place"
    temporary.mkdir()
    programs.mkdir()
    install = "cp join.toml ../joined" if is_installed else "exit 1"
    for name, script in {
        "sudo": 'exec "$@"',
        "dpkg": "echo amd64",
        "apt-helper": "touch package",
        "apt-get": "test -e package",
        "edge-node": install,
    }.items():
        (programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (programs / name).chmod(0o755)
    line = join_command.render("seed = 1\n", HUB, join_command.parse_checksums(SUMS))
    done = subprocess.run(
        ["sh", "-c", line.replace(join_command.APT_HELPER, "apt-helper")],
        env={"PATH": f"{programs}:/usr/bin:/bin", "TMPDIR": str(temporary)},
        check=False,
    )
    assert (done.returncode == 0) is is_installed
    assert [each.name for each in temporary.iterdir()] == ["joined"] * is_installed


def test_without_a_package_uses_the_installed_edge_node():
    """After a pip installation, edge-node is not on PATH yet."""
    line = join_command.render("", HUB, {})
    assert "apt" not in line
    assert "PATH=$PATH:/opt/tutti/bin; edge-node install --yes --join join.toml" in line


@pytest.mark.parametrize("is_installed", [True, False])
@pytest.mark.parametrize("dpkg", ["echo armhf", "exit 127"], ids=["32-bit", "not Debian"])
def test_a_system_without_a_package_needs_a_pip_installation(tmp_path, dpkg, is_installed):
    venv = tmp_path / "venv"
    (venv / "bin").mkdir(parents=True)
    programs = {tmp_path / "sudo": 'exec "$@"', tmp_path / "dpkg": dpkg}
    if is_installed:
        programs[venv / "bin/edge-node"] = "cat join.toml"
    for path, script in programs.items():
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)
    line = join_command.render("seed = 1\n", HUB, join_command.parse_checksums(SUMS))
    done = subprocess.run(
        ["sh", "-c", line.replace(DEFAULT_VENV, str(venv))],
        env={"PATH": f"{tmp_path}:/usr/bin:/bin", "TMPDIR": str(tmp_path)},
        check=False,
        capture_output=True,
        text=True,
    )
    assert (done.returncode, done.stdout) == ((0, "seed = 1\n") if is_installed else (1, ""))
    assert ("docs/guides/installation.md" in done.stderr) is not is_installed


@pytest.mark.parametrize("hub", ["https://a$(echo b)", "https://a 'b';c", "https://[::1]"])
def test_shell_does_not_interpret_the_hub_address(tmp_path, hub):
    """The line runs as root."""
    for name, script in {
        "sudo": 'exec "$@"',
        "dpkg": "echo amd64",
        "apt-helper": 'printf "%s\\n" "$@"; exit 1',
    }.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    line = join_command.render("", hub, join_command.parse_checksums(SUMS))
    done = subprocess.run(
        ["sh", "-c", line.replace(join_command.APT_HELPER, "apt-helper")],
        env={"PATH": f"{tmp_path}:/usr/bin:/bin", "TMPDIR": str(tmp_path)},
        check=False,
        capture_output=True,
        text=True,
    )
    assert f"{hub}/v1/packages/tutti-node_1.0_amd64.deb" in done.stdout.splitlines()
