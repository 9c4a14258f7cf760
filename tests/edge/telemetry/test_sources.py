"""Which source a replica records, and who may report it."""

import pytest

from edge.telemetry import sources
from tests.support import builders


@pytest.mark.parametrize(
    ("slot", "every", "replicas", "source"),
    [
        ("a/web.1", "", 1, "a/web.1"),
        ("a/web.1", "", 2, "a/web@n1"),
        ("a/web@n1", "*", 0, "a/web@n1"),
        ("a/web~north", "site", 0, "a/web~north"),
        ("a/web~north.2", "site", 2, "a/web@n1"),
    ],
)
def test_a_source_may_be_reported_by_its_device_but_not_from_another_site(
    slot, every, replicas, source
):
    workload = builders.workload(every=every, replicas=replicas)
    assert sources.replica_source(slot, workload, "n1") == source
    assert sources.is_source(source)
    assert sources.may_report(source, "n1", {"north"}, {"north"})
    assert not sources.may_report(source, "n2", {"south"}, {"north"})
