from tests.support import builders
from tests.support.builders import signed
from tests.support.health import N1, detected, hub


def test_finds_a_secret_that_is_unset_or_sealed_for_no_device() -> None:
    needy = builders.workload(secrets={"token": "/run/secrets/token"}, takers=0)
    deployment = signed(builders.deployment(workloads=(needy,)))
    (finding,) = detected(hub(deployment), "secret-unsealed")
    assert finding.advice == "edgectl secret set web/token --from-file FILE"
    sealed = signed(builders.secret("web/token", N1))
    assert not detected(hub(deployment, sealed), "secret-unsealed")
    fleet = hub(deployment, sealed, signed(builders.revocation(devices=(N1.id,))))
    (finding,) = detected(fleet, "secret-unsealed")
    assert "edgectl secret sync" in finding.advice
