"""When the hub may delete a key that a rekey has retired."""

import pytest

from edge import sealing
from edge.model.encryption import EncryptionStatus
from hub.keys import retired_keys
from tests.support import builders as a

FIRST, SECOND, CURRENT = (a.signing_key(name) for name in ("first", "second", "current"))


def reporting(*keys):
    return EncryptionStatus(hub_keys=tuple(sealing.exchange_of(each.public) for each in keys))


@pytest.mark.parametrize(
    ("status", "is_needed"),
    [
        (reporting(CURRENT), False),
        (reporting(SECOND, CURRENT), True),
        (reporting(FIRST), True),
        (None, True),
    ],
)
def test_a_key_is_kept_until_every_device_reports_that_it_needs_none(status, is_needed):
    statuses = {"d-1": reporting(CURRENT), "d-2": status}
    assert retired_keys.is_needed(SECOND, CURRENT, statuses) == is_needed


def test_a_repeated_rekey_stores_a_key_once(tmp_path):
    retired_keys.save(tmp_path, (FIRST, SECOND, SECOND))
    assert [each.public for each in retired_keys.load(tmp_path)] == [FIRST.public, SECOND.public]
    retired_keys.save(tmp_path, ())
    assert not any(tmp_path.iterdir())
