"""Shared fixtures: the pool of labs, and one real Podman in its own namespace."""

import os
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from xdist.scheduler import LoadFileScheduling

from edge.model import Image
from tests.support import hubs
from tests.support.lab_pool import GROUPS, LabPool, group_of
from tests.support.podman_box import PodmanBox, podman_box
from tests.support.podman_device import SERVE, Device, device_on, signed, words

LAB_IMPORTS = {"Lab", "lab", "lab_fleet", "labs", "real_hub"}
"""A file that imports one of these starts a lab or a hub, and so takes minutes."""
LONG_MODULE = re.compile(r"^pytestmark = .*pytest\.mark\.long", re.MULTILINE)


class LabScheduling(LoadFileScheduling):
    """Sends the files that share a lab to the same xdist worker.

    `--dist loadgroup` of xdist 3.8 ignores its markers under pytest 9.2.
    """

    def _split_scope(self, nodeid: str) -> str:
        return group_of(Path(nodeid.partition("::")[0]).stem)[0]


def pytest_configure(config: pytest.Config) -> None:
    """Fork hubs in the short suite only. Labs and the long suite cover the cold start."""
    hubs.Site.is_forked = config.getoption("share_labs")
    if hubs.Site.is_forked:  # no test here needs the public CAs, which every deploy would parse
        os.environ["SSL_CERT_FILE"] = os.devnull


def pytest_xdist_make_scheduler(config: pytest.Config, log) -> LabScheduling | None:
    """Leave the choice to xdist unless labs are shared."""
    return LabScheduling(config, log) if config.getoption("share_labs") else None


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Let only the first worker import a file whose tests are all deselected as `long`."""
    is_first = os.environ.get("PYTEST_XDIST_WORKER", "gw0") == "gw0"
    is_short_suite = config.getoption("markexpr") == "integration and not long"
    if is_first or not is_short_suite or collection_path.suffix != ".py":
        return None
    return True if LONG_MODULE.search(collection_path.read_text()) else None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keep the files of a shared lab together, and start with the slowest files."""

    def position(item: pytest.Item) -> tuple[int, bool, int]:
        group = group_of(item.path.stem)
        rank = GROUPS.index(group) if group in GROUPS else len(GROUPS)
        is_quick = LAB_IMPORTS.isdisjoint(vars(item.module))
        return rank, is_quick, group.index(item.path.stem)

    items.sort(key=position)


@pytest.fixture(scope="session")
def lab_pool(request, tmp_path_factory) -> Iterator[LabPool]:
    """The source of labs for files that can share one."""
    items = request.session.items if request.config.getoption("share_labs") else ()
    with closing(LabPool(tmp_path_factory, (item.path.stem for item in items))) as pool:
        yield pool


@pytest.fixture(scope="session")
def box() -> Iterator[PodmanBox]:
    """One Podman for the session; each test removes its own containers."""
    with podman_box(f"tutti-{os.getpid()}") as box:
        yield box


@pytest.fixture(scope="session")
def web(box) -> Image:
    """An image of busybox that serves /www, as an operator would sign it."""
    return signed(box.make_image("localhost/web:1", "CMD " + words(SERVE)))


@pytest.fixture
def device(box) -> Iterator[Device]:
    """The container runtime of a device, on the shared Podman."""
    with device_on(box) as device:
        yield device
