"""What every test runs under: repeatable examples, and a limit on each test's time."""

import gc
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import hypothesis
import pytest

# Who runs tests in the background of a script has SIGINT ignored, and so would every
# program that a test stops by Ctrl-C.
signal.signal(signal.SIGINT, signal.default_int_handler)

REAL_PARTS = Path(__file__).parent / "integration"

# A lab of three devices boots in 15 s; a machine twice as slow must still pass.
REAL_PARTS_TIMEOUT = 300

# No deadline for one example: a busy neighbour on two cores is not a bug of ours.
hypothesis.settings.register_profile("here", deadline=None, print_blob=True)
# CI tries the same examples each time, so that red means the change and nothing else;
# more of the same would find nothing new. `./dev night` tries a hundred fresh ones.
hypothesis.settings.register_profile(
    "repeatable",
    parent=hypothesis.settings.get_profile("here"),
    derandomize=True,
    max_examples=30,
)
hypothesis.settings.register_profile(
    "quick", parent=hypothesis.settings.get_profile("repeatable"), max_examples=10
)
hypothesis.settings.load_profile("repeatable" if "CI" in os.environ else "here")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Look for no garbage among the tests: they all live to the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark what drives real parts, and give it the time they need."""
    for item in items:
        if item.path.is_relative_to(REAL_PARTS):
            item.add_marker(pytest.mark.integration)
            if item.get_closest_marker("timeout") is None:
                item.add_marker(pytest.mark.timeout(REAL_PARTS_TIMEOUT))


@pytest.fixture(scope="session")
def postgresql(tmp_path_factory: pytest.TempPathFactory):
    """One PostgreSQL for all who ask."""
    from tests.support import postgres  # noqa: PLC0415 - most do without

    with postgres.server(tmp_path_factory.mktemp("postgresql")) as made:
        yield made
