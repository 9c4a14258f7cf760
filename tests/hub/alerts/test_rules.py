from hub.alerts import rules
from hub.alerts.inputs import AlertInput
from tests.hub.alerts.test_device_rules import N1, hub, leave
from tests.support import builders
from tests.support.builders import NOW, signed


def test_nothing_begins_where_somebody_works() -> None:
    """What began before stays, or it would begin again afterwards."""
    made = hub(signed(builders.deployment()))
    assert rules.evaluate(AlertInput(view=made.view(NOW), now=NOW)) == ()
    leave(made, N1)
    for quiet, is_lasting in ((frozenset(), False), (frozenset({"home"}), True)):
        (one,) = rules.evaluate(AlertInput(view=made.view(NOW), now=NOW, maintenance_sites=quiet))
        assert one.only_sustains is is_lasting
