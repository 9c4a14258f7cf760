from edge.model import Held
from edge.mqtt.events import MqttMessage
from hub.store import unknown_devices
from hub.store.unknown_devices import UnknownDevices
from tests.support import builders
from tests.support.builders import NOW, Device, signed

N1, N2 = Device("n1"), Device("n2")
LATER = NOW + 60


def lists(*streams: str) -> tuple[Held, ...]:
    """What a report says is held."""
    return tuple(Held(stream=s, version=1, digest=builders.INDEX) for s in streams)


def message(device: Device = N1, name: str = "n1", **changes: object) -> MqttMessage:
    """A report on the topic of a node."""
    given = {"held": lists(f"member/{device.id}"), **changes}
    data = signed(builders.report(device, **given))
    topic = f"edge/v1/shop/nodes/{name}/report"
    return MqttMessage(topic=topic, payload=data, retain=True)


def test_a_stranger_is_asked_who_it_is() -> None:
    """In the order of judging, and of nothing that is another's."""
    own = ("voucher/v1", f"member/{N1.id}", f"node/{N1.id}", "trust")
    held = lists(*reversed(own), f"member/{N2.id}", "deployment/web")
    made = UnknownDevices()
    assert made.request_identity("n1", message(held=held), LATER, NOW)
    assert made.requested_streams("n1") == ("trust", *own[:3])
    assert made.requested_streams("n2") == ()


def test_a_report_speaks_for_its_own_name() -> None:
    """And nonsense for nobody."""
    made = UnknownDevices()
    assert not made.request_identity("n2", message(name="n2"), LATER, NOW)
    nonsense = MqttMessage(topic="", payload=b"{}", retain=False)
    other = MqttMessage(topic="", payload=signed(builders.deployment()), retain=False)
    assert not made.request_identity("n1", nonsense, LATER, NOW)
    assert not made.request_identity("n1", message(held=lists("voucher/v1")), LATER, NOW)
    assert not made.request_identity("n1", other, LATER, NOW)


def test_who_is_known_now_is_heard_again() -> None:
    """Its newest report waited for it."""
    made = UnknownDevices()
    made.request_identity("n1", message(seq=1), LATER, NOW)
    newest = message(seq=2)
    made.request_identity("n1", newest, LATER + 60, NOW + 60)
    assert made.waiting["n1"].until == LATER  # talking on wins no time
    assert made.mark_answered("n1", 0.0, is_known=True).report == newest
    assert made.request_identity("n1", newest, LATER, NOW)


def test_who_stays_unknown_is_not_asked_for_a_while() -> None:
    """Whether it answered with something else, or not at all."""
    made = UnknownDevices()
    made.request_identity("n1", message(), LATER, NOW)
    made.mark_answered("n1", NOW + 3600, is_known=False)
    assert not made.request_identity("n1", message(), LATER, NOW + 1)
    made.request_identity("n2", message(N2), LATER, NOW)
    assert made.expire(NOW + 3600, NOW + 59) == ()
    assert made.expire(NOW + 3600, LATER) == ("n2",)
    assert made.waiting == {}


def test_only_so_many_wait() -> None:
    """Whoever owns the broker can invent names."""
    made = UnknownDevices()
    for number in range(unknown_devices.MAX_UNKNOWN_DEVICES):
        made.waiting[f"x{number}"] = unknown_devices.UnknownDevice(
            device="", streams=(), report=message(), until=LATER
        )
    assert not made.request_identity("n1", message(), LATER, NOW)
