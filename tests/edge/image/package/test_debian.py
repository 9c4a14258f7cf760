import subprocess

import pytest

from edge.image.package import debian
from edge.image.package.debian import EDGECTL_PACKAGE, HUB_PACKAGE, NODE_PACKAGE
from node.boot import install
from node.settings import DEFAULT_FILE


def test_the_control_file_names_what_apt_has_to_bring():
    """Python of both releases, and none that lacks our compiled modules."""
    text = debian.render_control(NODE_PACKAGE, "1.2.3", "arm64", 17000)
    fields = dict(line.split(": ", 1) for line in text.splitlines())
    assert fields["Package"], fields["Architecture"] == ("tutti-node", "arm64")
    assert {"python3 (>= 3.11)", "python3 (<< 3.14)", "podman", "iptables"} <= set(
        fields["Depends"].split(", ")
    )


def test_each_package_needs_only_its_own():
    """A hub runs no containers, an operator's machine no services."""
    assert "podman" not in HUB_PACKAGE.depends
    assert "mosquitto" not in NODE_PACKAGE.depends
    assert (EDGECTL_PACKAGE.depends, EDGECTL_PACKAGE.units, EDGECTL_PACKAGE.purge_paths) == (
        (),
        (),
        (),
    )


@pytest.mark.parametrize(
    "package", [NODE_PACKAGE, HUB_PACKAGE, EDGECTL_PACKAGE], ids=lambda each: each.name
)
def test_scripts_are_ones_a_shell_reads(package):
    """A slip in one leaves dpkg half-way, on every machine."""
    for name, text in debian.maintainer_scripts(package).items():
        done = subprocess.run(["sh", "-n"], input=text.encode(), capture_output=True, check=False)
        assert (name, done.returncode, done.stderr) == (name, 0, b"")


def test_an_upgrade_stops_nothing():
    """A device that is away for longer than a restart loses its work to others."""
    removal = debian.maintainer_scripts(NODE_PACKAGE)["prerm"]
    assert removal.index('[ "$1" = remove ] || exit 0') < removal.index("stop")
    assert "restart edge-node" in debian.maintainer_scripts(NODE_PACKAGE)["postinst"]


def test_only_a_purge_removes_state():
    """`apt remove` may be the way to another release."""
    gone = debian.maintainer_scripts(HUB_PACKAGE)["postrm"]
    assert gone.index('[ "$1" = purge ] || exit 0') < gone.index("/var/lib/tutti-hub")


def test_a_purge_removes_what_edge_node_install_wrote():
    """Or the machine's next device has the name of this one."""
    assert {install.JOIN_FILE, str(DEFAULT_FILE)} <= set(NODE_PACKAGE.purge_paths)


def test_apt_finds_podman_s_network_before_podman():
    """Podman takes either of two kinds, and apt the first that nothing brought yet."""
    assert NODE_PACKAGE.depends.index("netavark") < NODE_PACKAGE.depends.index("podman")
