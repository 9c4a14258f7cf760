"""When a failed update is reported without the command that sets later writes aside."""

from types import SimpleNamespace

import pytest

from edge.ctl.volumes import failed_update
from edge.model import Run
from tests.support import builders
from tests.support.stateful import DATA, backup, database


def is_damage_unlikely(web=None, others=(), **status):
    unchanged = (database(), *others)
    before = builders.deployment("shop", 1, workloads=(*unchanged, builders.workload("web")))
    updated = builders.workload("web", env={"RELEASE": "2"}, **web or {})
    failed = builders.deployment("shop", 2, workloads=(*unchanged, updated))
    fields = {"revision": 1, "healthy": True, "restarts": 0, **status}
    row = SimpleNamespace(workload="web", wanted=1, job=None, **fields)
    return failed_update.is_damage_unlikely(before, failed, [row])


def test_a_stateless_update_that_rolled_back_needs_no_recovery():
    assert is_damage_unlikely(others=[backup()])


@pytest.mark.parametrize(
    "changes",
    [
        {"web": {"volumes": DATA}},
        {"web": {"needs": ("db",)}},
        {"web": {"run": Run(at="* * * * *")}},
        {"others": [builders.workload("migrate", run=Run())]},
        {"healthy": False},
        {"restarts": 1},
        {"revision": 2},
    ],
)
def test_any_sign_of_a_migration_keeps_the_recovery_advice(changes):
    assert not is_damage_unlikely(**changes)
