"""A neighbour's data stays known while the gossip entries of a renamed unit arrive in any order."""

from node.replication.model.models import Unit
from node.replication.model.notices import (
    NOTICE_TIMEOUT,
    Announcement,
    Notice,
    NoticeDetails,
    volume_hashes,
)
from node.replication.site.renamed_notices import RenamedNotices

OLD = Unit(id="shop/db.1", slots=("shop/db.1",), volumes=("data",))
NEW = Unit(id="shop/store.1", slots=("shop/store.1",), volumes=("data",))


def primary_of(unit: Unit, *, has_details: bool = True) -> Announcement:
    details = NoticeDetails(volumes=volume_hashes(unit) if has_details else ())
    return Announcement("n2", unit.key, Notice(role="primary"), details)


def after_withdrawal(unit: Unit, *steps: tuple[float, list[Announcement]]) -> set[str]:
    """Return the keys that are known to be about ``unit``'s volumes after the last step."""
    notices = RenamedNotices()
    for now, current in ((0.0, [primary_of(OLD)]), (1.0, []), *steps):
        known = notices.complete(current, lambda: [unit], now)
    return {each.key for each in known if each.details.volumes}


def test_old_announcement_stays_until_both_new_entries_have_arrived() -> None:
    assert after_withdrawal(NEW) == {OLD.key}
    assert after_withdrawal(NEW, (2.0, [primary_of(NEW, has_details=False)])) == {OLD.key}
    assert after_withdrawal(NEW, (2.0, [primary_of(NEW)])) == {NEW.key}


def test_old_announcement_without_a_successor_is_forgotten() -> None:
    assert not after_withdrawal(NEW, (1.0 + NOTICE_TIMEOUT, []))


def test_withdrawal_without_a_rename_counts_at_once() -> None:
    assert not after_withdrawal(OLD)
