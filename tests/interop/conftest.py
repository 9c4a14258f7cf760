"""A shared lab for testing third-party programs, and a workstation on its network."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import labs, lan_host
from tests.support.labs import Lab
from tests.support.lan_host import LanHost

TIMEOUT = 1800
"""Seconds; the first run downloads the programs."""
WEB = """\
name = "web"

[workload.web]
image = "REGISTRY/web:1"
ports = ["8080:80"]
every = "*"
"""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark these tests so that only `./dev interop` runs them, with a long timeout."""
    for item in items:
        if item.path.is_relative_to(Path(__file__).parent):
            item.add_marker(pytest.mark.integration)
            item.add_marker(pytest.mark.long)
            item.add_marker(pytest.mark.timeout(TIMEOUT))


@pytest.fixture(scope="session")
def lab(tmp_path_factory) -> Iterator[Lab]:
    """Two devices with a workload. A test that stops a device must restore it."""
    with labs.lab(tmp_path_factory.mktemp("interop"), "--nodes", "2") as running_lab:
        running_lab.edgectl("deploy", running_lab.manifest("web", WEB), "--yes", "--timeout", "10m")
        yield running_lab


@pytest.fixture(scope="session")
def desk(lab) -> Iterator[LanHost]:
    """A machine that can reach only the lab."""
    with lan_host.attach_host(lab) as workstation:
        yield workstation
