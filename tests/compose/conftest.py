"""One lab with one device, and one Docker daemon, for all tests of this folder."""

from collections.abc import Iterator

import pytest

from tests.compose import engines
from tests.compose.engines import DockerEngine, TuttiEngine
from tests.support import labs
from tests.support.labs import Lab


@pytest.fixture(scope="session")
def lab(tmp_path_factory) -> Iterator[Lab]:
    with labs.lab(tmp_path_factory.mktemp("compose"), "--nodes", "1") as started:
        yield started


@pytest.fixture(scope="session")
def docker(lab) -> Iterator[DockerEngine]:
    with engines.docker_beside(lab) as engine:
        yield engine


@pytest.fixture(scope="session")
def tutti(lab) -> TuttiEngine:
    return TuttiEngine(lab)
