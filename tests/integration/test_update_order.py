"""A database, a migration and a service that are updated in the order of their ``needs``."""

from collections.abc import Iterator

import pytest

from tests.support.labs import Lab, wait
from tests.support.ordered_updates import MANIFEST

pytestmark = pytest.mark.long

ROLLOUT = '[rollout]\nhealthy_for = "1s"\n'
FAILS_ONCE = "{ test -e /state/VERSION || { echo > /state/VERSION; false; }; }"


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=1) as lab:
        yield lab


def deploy(lab: Lab, name: str, version: int, check: str = "true", *, code: int = 0) -> None:
    """Deploy a migration that succeeds only against its own version of the database."""
    text = MANIFEST + (ROLLOUT if name == "staged" else "")
    text = text.replace("NAME", name).replace("CHECK", check).replace("VERSION", str(version))
    lab.edgectl("deploy", "--yes", "--timeout", "120s", lab.manifest(name, text), code=code)


def test_update_without_a_rollout(lab: Lab) -> None:
    deploy(lab, "plain", 1)
    deploy(lab, "plain", 2, FAILS_ONCE, code=6)
    assert lab.fetch("n1") == "api1"
    lab.lab("kill", "n1")
    lab.lab("boot", "n1")
    wait(lambda: lab.fetch("n1") == "api1", "the old revision to come back")
    wait(lambda: lab.edgectl("run", "plain/migrate", code=None).returncode == 0, "a manual run")
    wait(lambda: lab.fetch("n1") == "api2", "the manual run to count")
    deploy(lab, "plain", 3, FAILS_ONCE, code=6)
    deploy(lab, "plain", 3, FAILS_ONCE)
    assert lab.fetch("n1") == "api3"
    lab.edgectl("delete", "plain")


def test_update_with_a_rollout(lab: Lab) -> None:
    deploy(lab, "staged", 1, "false", code=6)
    deploy(lab, "staged", 2, "false", code=6)
    deploy(lab, "staged", 3)
    assert lab.fetch("n1") == "api3"
    deploy(lab, "staged", 4, FAILS_ONCE, code=6)
    assert lab.fetch("n1") == "api3"
    deploy(lab, "staged", 4, FAILS_ONCE)
    assert lab.fetch("n1") == "api4"
    lab.edgectl("delete", "staged")
