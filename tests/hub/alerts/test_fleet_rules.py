"""What is wrong with keys, certificates, rollouts and secrets."""

from typing import Any

from hub.alerts import fleet_rules as conditions
from hub.alerts.fleet_rules import DAY
from hub.fleet.devices import Presence
from hub.keys.enrolment import IssuedCertificate
from hub.store.state import HubState
from tests.hub.alerts.test_device_rules import N1, found, hub
from tests.support import builders, staged
from tests.support.builders import NOW, signed
from tests.support.staged import N2


def issued(subject: str, left: float) -> IssuedCertificate:
    """A certificate of 90 days, with so many left."""
    ends = NOW + left * DAY
    return IssuedCertificate(
        serial=1, subject=subject, key="k", issued_at=ends - 90 * DAY, not_after=ends, pem=b""
    )


def certified(subject: str, *left: float) -> HubState:
    """A hub that issued these."""
    made = hub()
    made.issued = {subject: [issued(subject, each) for each in left]}
    return made


def test_a_device_that_does_not_renew_is_found() -> None:
    """It renews with 30 days left; the newest certificate counts."""
    assert not found(conditions.check_certificates, certified("n1", 29, 3, 60))
    (one,) = found(conditions.check_certificates, certified("n1", 20))
    assert one.text == "the certificate of n1 expires in 20 days: not renewed"


def test_a_silent_device_renews_when_it_is_back() -> None:
    """Nobody has to do anything."""
    made = certified("n1", 3)
    made.presence[N1.id] = Presence(is_online=False, at=NOW)
    assert [e.only_sustains for e in found(conditions.check_certificates, made)] == [True]


def test_a_dashboard_that_will_see_nothing_is_found() -> None:
    """With the command that renews it; one that ended is used no more."""
    assert not found(conditions.check_certificates, certified("view.wall", 15))
    assert not found(conditions.check_certificates, certified("view.wall", -1))
    (one,) = found(conditions.check_certificates, certified("view.wall", 13))
    assert one.advice == "edgectl mqtt certificate wall"


def test_an_operator_whose_key_ends_is_found() -> None:
    """Without one nobody could deploy."""
    made = hub()
    assert not found(conditions.check_operator_keys, made)
    later = {"view": made.view(NOW), "now": NOW + 340 * DAY}
    (one,) = conditions.check_operator_keys(conditions.AlertInput(**later))
    assert one.text == "the key of operator operator expires in 25 days"


def stuck(made: staged.Hub, **changes: Any) -> list[str]:
    """What is said of rollouts."""
    courses = made.decide().rollout_states
    return [e.text for e in found(conditions.check_rollouts, made.state, rollouts=courses)]


def test_a_rollout_that_failed_is_found() -> None:
    """With its reason."""
    made = staged.opened()
    made.run(2, N2)
    assert stuck(made) == []
    made.fail(2, staged.N3)
    made.decide()
    made.run(1, staged.N1, N2)
    (text,) = stuck(made)
    assert text.startswith("revision 2 of web failed and was rolled back: web/web@n3")


def test_what_an_operator_paused_is_not_stuck() -> None:
    """Somebody knows."""
    made = staged.opened()
    made.take(builders.control(target=2))
    assert stuck(made) == []


def test_a_secret_that_no_device_can_open_is_found() -> None:
    """Never set, or sealed for nobody."""
    needy = builders.workload(secrets={"token": "/run/secrets/token"})
    deployment = signed(builders.deployment(workloads=(needy,)))
    (one,) = found(conditions.check_secrets, hub(deployment))
    assert one.advice == "edgectl secret set web/token --from-file FILE"
    sealed = signed(builders.secret("web/token", N1))
    assert not found(conditions.check_secrets, hub(deployment, sealed))
    made = hub(deployment, sealed, signed(builders.revocation(devices=(N1.id,))))
    (one,) = found(conditions.check_secrets, made)
    assert one.advice == "edgectl secret sync"
