from hub.keys import enrolment
from hub.keys.enrolment import (
    CERTIFICATES_PER_CLIENT_MAX,
    REMEMBERED_DAEMON_STARTS_MAX,
    IssuedCertificate,
)
from tests.support import builders
from tests.support.builders import DAY, NOW, Device, enrolled, ledger_of, signed

N1, N2 = Device("n1"), Device("n2")


def issued(serial: int = 1, subject: str = "n1", **changes: object) -> IssuedCertificate:
    """A certificate of 90 days, issued now."""
    fields: dict[str, object] = {
        "serial": serial,
        "subject": subject,
        "key": N1.tls.public,
        "issued_at": NOW,
        "not_after": NOW + 90 * DAY,
        "pem": b"pem",
    }
    return IssuedCertificate(**{**fields, **changes})


def test_reuses_a_fresh_certificate() -> None:
    one = issued()
    assert enrolment.find_reusable_certificate([one], N1.tls.public, NOW + 44 * DAY) == one


def test_reissues_in_the_second_half_of_the_lifetime() -> None:
    """Devices renew at two thirds, and their clock may be wrong."""
    assert enrolment.find_reusable_certificate([issued()], N1.tls.public, NOW + 46 * DAY) is None


def test_does_not_reuse_a_certificate_for_another_key() -> None:
    assert enrolment.find_reusable_certificate([issued()], N2.tls.public, NOW) is None


def test_limits_unexpired_certificates_per_subject() -> None:
    """A stolen device must not be able to grow the revocation list without limit."""
    many = [issued(n) for n in range(CERTIFICATES_PER_CLIENT_MAX)]
    assert enrolment.is_at_certificate_limit(many, NOW)
    assert not enrolment.is_at_certificate_limit(many[1:], NOW)
    assert not enrolment.is_at_certificate_limit(many, NOW + 91 * DAY)


def test_revokes_the_unexpired_certificates_of_revoked_devices() -> None:
    gone = builders.revocation(devices=(N1.id,))
    ledger = ledger_of((*enrolled(N1, N2), signed(gone)))
    old = issued(2, not_after=NOW - DAY)
    certificates = {"n1": [issued(1), old], "n2": [issued(3, "n2", key=N2.tls.public)]}
    assert enrolment.revoked_serials(certificates, ledger, NOW) == {1}
    assert enrolment.revoked_device_names(ledger) == ("n1",)


def test_viewer_is_not_a_revoked_device() -> None:
    assert not enrolment.is_revoked("view.wall", ledger_of(enrolled(N1)))


def test_cloned_key_raises_an_alarm() -> None:
    newest = builders.report(N1, seq=9, boot=2, instance="i-2")
    alarm = enrolment.detect_cloned_key(builders.report(N1, seq=4), newest, (1, 3))
    assert alarm is not None
    assert "n1 reports from two machines (report 1.4 came after 2.9)" in alarm


def test_late_duplicate_of_an_old_report_raises_no_alarm() -> None:
    """A restored broker delivers its old retained messages."""
    newest = builders.report(N1, seq=9, boot=2, instance="i-2")
    late = builders.report(N1, seq=3, instance="i-1")
    assert enrolment.detect_cloned_key(late, newest, (1, 3)) is None
    assert not enrolment.is_from_restored_disk(late, ["i-1", "i-2"])


def test_unknown_daemon_instance_means_a_restored_disk() -> None:
    assert enrolment.is_from_restored_disk(builders.report(N1, instance="i-3"), ["i-1", "i-2"])


def test_remembers_a_bounded_number_of_instances() -> None:
    seen: tuple[str, ...] = ()
    for number in range(REMEMBERED_DAEMON_STARTS_MAX + 2):
        seen = enrolment.record_daemon_start(seen, f"i-{number}")
    assert (len(seen), seen[0]) == (REMEMBERED_DAEMON_STARTS_MAX, "i-2")
    assert enrolment.record_daemon_start(seen, "i-5") == seen


def test_voucher_rows_count_their_uses() -> None:
    gone = builders.revocation(vouchers=("v1",))
    ledger = ledger_of((*enrolled(N1, N2), signed(gone)))
    (row,) = enrolment.join_token_rows(ledger)
    assert (row.id, row.used, row.uses, row.revoked) == ("v1", 2, 100, True)


def test_certificates_of_a_replaced_device_stay_revoked() -> None:
    old, new = Device("n1"), Device("spare")
    ledger = ledger_of(
        (
            *enrolled(old),
            signed(builders.revocation(devices=(old.id,))),
            signed(builders.voucher("v2", replaces="n1")),
            builders.successor(new, "n1", "v2"),
        )
    )
    known = {"n1": [issued(1, key=old.keys.tls), issued(2, key=new.keys.tls)]}
    assert enrolment.revoked_serials(known, ledger, NOW) == {1}
    assert enrolment.revoked_device_names(ledger) == ()
