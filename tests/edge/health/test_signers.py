"""Alerts about deploy keys and their releases."""

import pytest

from edge.model import Held
from tests.support import builders
from tests.support.builders import DAY, NOW, signed
from tests.support.deploy_keys import CI, granted, key_list, release
from tests.support.health import (
    detected,
    hub,
)


@pytest.mark.parametrize(
    ("change", "subjects"),
    [
        ({}, []),
        ({"expires_at": NOW + 29 * DAY}, ["deploy key ci"]),
        ({"expires_at": NOW - DAY}, ["deploy key ci", "release of shop"]),
        ({"is_removed": True}, ["release of shop"]),
    ],
)
def test_reports_expiring_keys_and_releases_that_new_devices_would_reject(change, subjects):
    released = signed(key_list()), signed(granted()), signed(release(granted()), CI)
    state = hub(*released, signed(key_list(2, **change)))
    problems = detected(state, "certificate-ending")
    assert [each.subject for each in problems] == subjects


def test_reports_the_documents_of_a_removed_operator():
    documents = signed(builders.deployment()), signed(builders.revocation())
    assert not detected(hub(*documents), "certificate-ending")
    successor = builders.operator("next")
    state = hub(*documents, signed(builders.trusted(2, operators=(successor,))))
    subjects = [each.subject for each in detected(state, "certificate-ending")]
    assert subjects == [
        f"devices of {builders.operator().name}",
        "revocation list",
        "revision of web",
    ]


@pytest.mark.parametrize(("version", "is_missed"), [(1, True), (2, False)])
def test_reports_a_deletion_that_a_device_would_reject(version, is_missed):
    removal = builders.trusted(2, operators=(builders.operator("next"),))
    state = hub(signed(builders.tombstone()), signed(removal))
    held = Held(
        stream="deployment/web", version=version, digest=builders.digest(builders.deployment())
    )
    state.add_device_report(builders.report(builders.Device("n1"), 9, held=(held,)), NOW, None)
    subjects = [each.subject for each in detected(state, "certificate-ending")]
    assert ("deletion of web" in subjects) == is_missed
