from hub.alerts import rules
from hub.alerts.inputs import AlertInput
from tests.hub.alerts.test_device_rules import N1, disconnect, hub
from tests.support import builders
from tests.support.builders import NOW, signed


def test_findings_under_maintenance_only_sustain_alerts() -> None:
    """Open alerts stay open, or they would start again after the maintenance."""
    state = hub(signed(builders.deployment()), replicas=(builders.status("web/web.1"),))
    assert rules.evaluate_alert_rules(AlertInput(view=state.view(NOW), now=NOW)) == ()
    disconnect(state, N1)
    for sites, only_sustains in ((frozenset(), False), (frozenset({"home"}), True)):
        snapshot = AlertInput(view=state.view(NOW), now=NOW, maintenance_sites=sites)
        (finding,) = (e for e in rules.evaluate_alert_rules(snapshot) if e.kind == "device-gone")
        assert finding.only_sustains is only_sustains
