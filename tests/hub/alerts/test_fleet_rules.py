"""Alert rules for keys, certificates, rollouts and secrets."""

from typing import Any

import pytest

from edge.units import DAY
from hub.alerts import fleet_rules
from hub.fleet.devices import DevicePresence
from hub.keys.enrolment import IssuedCertificate
from hub.store.state import HubState
from tests.hub.alerts.test_device_rules import N1, findings, hub
from tests.support import builders, rollout_hub
from tests.support.builders import NOW, signed
from tests.support.rollout_hub import N2


def issued(subject: str, left: float) -> IssuedCertificate:
    """Return a 90-day certificate with ``left`` days remaining."""
    ends = NOW + left * DAY
    return IssuedCertificate(
        serial=1, subject=subject, key="k", issued_at=ends - 90 * DAY, not_after=ends, pem=b""
    )


def certified(subject: str, *left: float) -> HubState:
    """Return a hub that has issued such certificates."""
    fleet = hub()
    fleet.issued = {subject: [issued(subject, each) for each in left]}
    return fleet


def test_finds_a_device_certificate_overdue_for_renewal() -> None:
    """Devices renew with 30 days left; the newest certificate counts."""
    assert not findings(fleet_rules.check_certificate_expiry, certified("n1", 29, 3, 60))
    (finding,) = findings(fleet_rules.check_certificate_expiry, certified("n1", 20))
    assert finding.text == "the certificate of n1 expires in 20 days: not renewed"


def test_offline_device_starts_no_certificate_alert() -> None:
    """It renews when it is back."""
    fleet = certified("n1", 3)
    fleet.presence[N1.id] = DevicePresence(is_online=False, at=NOW)
    assert [e.only_sustains for e in findings(fleet_rules.check_certificate_expiry, fleet)] == [
        True
    ]


def test_finds_an_expiring_operator_key() -> None:
    fleet = hub()
    assert not findings(fleet_rules.check_operator_keys, fleet)
    later = {"view": fleet.view(NOW), "now": NOW + 340 * DAY}
    (finding,) = fleet_rules.check_operator_keys(fleet_rules.AlertInput(**later))
    assert finding.text == "the key of operator operator expires in 25 days"


def stuck(fleet: rollout_hub.Hub, **changes: Any) -> list[str]:
    """Return the texts of the rollout findings."""
    rollouts = fleet.decide().rollout_states
    return [
        e.text for e in findings(fleet_rules.check_stuck_rollouts, fleet.state, rollouts=rollouts)
    ]


def test_finds_a_failed_rollout_with_its_reason() -> None:
    fleet = rollout_hub.past_canary()
    fleet.run(2, N2)
    assert stuck(fleet) == []
    fleet.fail(2, rollout_hub.N3)
    fleet.decide()
    fleet.run(1, rollout_hub.N1, N2)
    (text,) = stuck(fleet)
    assert text.startswith("revision 2 of web failed and was rolled back: web/web@n3")


def test_failed_rollout_names_the_devices_that_have_not_rolled_back() -> None:
    (text,) = stuck(rollout_hub.partly_rolled_back())
    assert "n2" in text
    assert "n1" not in text


@pytest.mark.parametrize("is_offline", [False, True])
def test_aborted_rollout_is_stuck_only_if_a_device_has_not_rolled_back(is_offline) -> None:
    fleet = rollout_hub.past_canary()
    fleet.run(2, N2)
    if is_offline:
        fleet.away(N2)
    fleet.take(builders.control(action="abort", target=2))
    fleet.decide()
    fleet.run(1, N1, *(() if is_offline else (N2,)))
    assert fleet.decide().rollout_states["web"].step.memory.phase == "aborted"
    assert ["n2" in text for text in stuck(fleet)] == ([True] if is_offline else [])


def test_rollout_paused_by_an_operator_is_not_stuck() -> None:
    fleet = rollout_hub.past_canary()
    fleet.take(builders.control(target=2))
    assert stuck(fleet) == []


def test_finds_a_secret_that_is_unset_or_sealed_for_no_device() -> None:
    needy = builders.workload(secrets={"token": "/run/secrets/token"})
    deployment = signed(builders.deployment(workloads=(needy,)))
    (finding,) = findings(fleet_rules.check_undecryptable_secrets, hub(deployment))
    assert finding.advice == "edgectl secret set web/token --from-file FILE"
    sealed = signed(builders.secret("web/token", N1))
    assert not findings(fleet_rules.check_undecryptable_secrets, hub(deployment, sealed))
    fleet = hub(deployment, sealed, signed(builders.revocation(devices=(N1.id,))))
    (finding,) = findings(fleet_rules.check_undecryptable_secrets, fleet)
    assert finding.advice == "edgectl secret sync"
