"""Which devices can still run a revision whose signing key has lapsed."""

import pytest

from edge.model import Held
from hub.fleet.lapsed_revisions import unverifiable_deployments
from tests.support import builders as a


@pytest.mark.parametrize(
    ("stored", "missing_rollbacks", "can_run"),
    [(1, (), False), (2, (), True), (2, ("web",), True), (3, (), True), (3, ("web",), False)],
)
def test_device_needs_its_own_copy_of_a_lapsed_revision(stored, missing_rollbacks, can_run):
    held = (Held(stream="deployment/web", version=stored, digest="0" * 64),)
    report = a.report(a.Device("n1"), held=held, missing_rollbacks=missing_rollbacks)
    assert unverifiable_deployments(report, {"web": 2}) == (set() if can_run else {"web"})
    assert unverifiable_deployments(report, {"db": 1}) == {"db"}
    assert not unverifiable_deployments(report, {})


def test_device_without_a_report_has_no_revision():
    assert unverifiable_deployments(None, {"web": 2}) == {"web"}
