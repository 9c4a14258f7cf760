"""Settings for all tests: repeatable examples, and a timeout for each test."""

import functools
import gc
import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import hypothesis
import nacl.bindings
import pytest

# A background job of a script ignores SIGINT and SIGQUIT, and the programs that tests
# stop with these signals would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)

# With the default of 700 allocations, the garbage collector slows down the simulations.
gc.set_threshold(20_000)

# Tests derive, sign and verify the same bytes again and again. These functions are pure.
for name in ("crypto_scalarmult", "crypto_sign", "crypto_sign_open", "crypto_sign_seed_keypair"):
    setattr(nacl.bindings, name, functools.lru_cache(512)(getattr(nacl.bindings, name)))

pytest_plugins = ["tests.timing"]
# Pytest prints the values of a failed assertion only in test modules and in these.
pytest.register_assert_rewrite(
    "tests.edge",
    "tests.hub",
    "tests.node.remote",
    "tests.node.upgrade",
    "tests.sim.backup_sites",
    "tests.sim.canaries",
    "tests.sim.inspection_lines",
    "tests.sim.north_and_south",
    "tests.sim.sites",
    "tests.sim.strict_group",
    "tests.support",
)

INTEGRATION = Path(__file__).parent / "integration"
TMPFS = "/dev/shm"
TMPFS_MIN_BYTES = 4 * 2**30  # the unit tests write about 1 GiB

# A lab of three devices boots in 15 s; a machine twice as slow must still pass.
INTEGRATION_TIMEOUT = 300

# No deadline per example, or for generating it: the machine may be busy with other tests.
hypothesis.settings.register_profile(
    "here", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow], print_blob=True
)
# CI tries the same examples each time, so a failure is caused by the change.
# `./dev night` tries a hundred new ones.
hypothesis.settings.register_profile(
    "repeatable", parent=hypothesis.settings.get_profile("here"), derandomize=True, max_examples=15
)
hypothesis.settings.register_profile(
    "quick", parent=hypothesis.settings.get_profile("repeatable"), max_examples=10
)
hypothesis.settings.load_profile("repeatable" if "CI" in os.environ else "here")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tmp-in-memory", action="store_true", help="Avoid waiting for the disk.")
    parser.addoption("--share-labs", action="store_true", help="Share labs, and fork hubs.")


def pytest_configure(config: pytest.Config) -> None:
    """With `--tmp-in-memory`, use a tmpfs for temporary files if there is a suitable one."""
    if config.getoption("tmp_in_memory") and not config.option.basetemp and _has_large_tmpfs():
        config.option.basetemp = folder = tempfile.mkdtemp(prefix="tutti-", dir=TMPFS)
        config.add_cleanup(lambda: shutil.rmtree(folder, ignore_errors=True))


def _has_large_tmpfs() -> bool:
    if not os.access(TMPFS, os.W_OK):
        return False
    stats = os.statvfs(TMPFS)
    return stats.f_bavail * stats.f_frsize > TMPFS_MIN_BYTES and not stats.f_flag & os.ST_NOEXEC


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Pause garbage collection: the collected tests live until the end anyway."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the integration tests and raise their timeout."""
    for item in items:
        if item.path.is_relative_to(INTEGRATION):
            item.add_marker(pytest.mark.integration)
            if item.get_closest_marker("timeout") is None:
                item.add_marker(pytest.mark.timeout(INTEGRATION_TIMEOUT))


@pytest.fixture(scope="session")
def postgresql_server(tmp_path_factory: pytest.TempPathFactory):
    """One PostgreSQL server for the session."""
    from tests.support import postgres  # noqa: PLC0415 - most tests do not need it

    with postgres.server(tmp_path_factory.mktemp("postgresql")) as made:
        yield made


@pytest.fixture
def postgresql(postgresql_server):
    """The session's server. Deleting all databases at the end could exceed a test's timeout."""
    yield postgresql_server
    postgresql_server.drop_databases()
