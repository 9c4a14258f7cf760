"""The order of ``needs`` in canary and blue-green rollouts over several devices."""

from collections.abc import Iterator

import pytest

from tests.support.labs import Lab
from tests.support.ordered_updates import MANIFEST

pytestmark = pytest.mark.long

NODES = ("n1", "n2")
EVERYWHERE = MANIFEST.replace("together = true", "").replace("image =", 'every = "*"\nimage =')
CANARY = '[rollout]\nstrategy = "canary"\nwaves = ["1", "100%"]\nhealthy_for = "1s"\n'
BLUE_GREEN = '[rollout]\nstrategy = "blue-green"\nhealthy_for = "1s"\n'


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=len(NODES)) as lab:
        yield lab


def deploy(lab: Lab, name: str, text: str, version: int, code: int = 0) -> None:
    text = text.replace("NAME", name).replace("VERSION", str(version))
    text = text.replace("CHECK", "false" if code else "true")
    lab.edgectl("deploy", "--yes", "--timeout", "150s", lab.manifest(name, text), code=code)


def test_canary_corrects_a_migration_that_failed_everywhere(lab: Lab) -> None:
    for version, code, served in ((1, 6, ""), (2, 0, "api2"), (3, 6, "api2")):
        deploy(lab, "canary", EVERYWHERE + CANARY, version, code)
        assert [lab.fetch(node) for node in NODES] == [served, served]
    lab.edgectl("delete", "canary")


def test_blue_green_starts_the_new_service_after_its_migration(lab: Lab) -> None:
    stateless = "\n".join(e for e in EVERYWHERE.splitlines() if not e.startswith("volumes"))
    text = stateless.replace("grep dbVERSION", "grep db").replace("8080:", "808VERSION:")
    for version in (1, 2):
        deploy(lab, "blue", f"{text}\n{BLUE_GREEN}", version)
    for node in NODES:
        assert [lab.fetch(node, port=port) for port in (8081, 8082)] == ["api1", "api2"]
    lab.edgectl("delete", "blue")
