"""Whether Podman can run containers, by what it says of itself."""

import pytest

from node.device import podman_checks


def info(arch="amd64", version="4.3.1", backend="netavark"):
    """Return what matters of Podman's answer."""
    return {
        "host": {"arch": arch, "networkBackend": backend},
        "version": {"Version": version},
        "store": {},
    }


@pytest.mark.parametrize(
    ("said", "programs"),
    [
        (info(), {"iptables"}),
        (info(version="5.4.2"), {"nft"}),
        (info(backend="cni"), set()),
        ({}, set()),
    ],
)
def test_a_podman_that_works_is_no_trouble(said, programs):
    """From version 5 on its network program needs no iptables."""
    assert podman_checks.find_problem(said, "amd64", programs.__contains__) == ""


def test_a_missing_program_is_named_with_its_package():
    """Debian 12's Podman only suggests it."""
    found = podman_checks.find_problem(info(), "amd64", {"nft"}.__contains__)
    assert found.endswith("install the package iptables")


def test_a_podman_for_another_system_is_named():
    """It would fetch images that were not signed for this device."""
    found = podman_checks.find_problem(info(arch="arm"), "arm64", {"iptables"}.__contains__)
    assert "Podman is built for arm, edge-node for arm64" in found
    assert not podman_checks.find_problem(info(arch="arm"), "arm/v7", {"iptables"}.__contains__)


def test_a_podman_without_roots_rights_is_named():
    """Containers run, and find their secrets to be somebody else's."""
    assert podman_checks.rootless_warning(info()) == ""
    said = podman_checks.rootless_warning({"host": {"security": {"rootless": True}}})
    assert "cannot read secrets; set `podman` to root's socket" in said
