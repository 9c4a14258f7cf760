from edge.model import Held
from edge.mqtt.events import MqttMessage
from hub.store import unknown_devices
from hub.store.unknown_devices import UnknownDevices
from tests.support import builders
from tests.support.builders import NOW, Device, signed

N1, N2 = Device("n1"), Device("n2")
LATER = NOW + 60


def held_entries(*streams: str) -> tuple[Held, ...]:
    return tuple(Held(stream=s, version=1, digest=builders.INDEX) for s in streams)


def message(device: Device = N1, name: str = "n1", **changes: object) -> MqttMessage:
    """A report on the topic of a node."""
    given = {"held": held_entries(f"member/{device.id}"), **changes}
    data = signed(builders.report(device, **given))
    topic = f"edge/v1/shop/nodes/{name}/report"
    return MqttMessage(topic=topic, payload=data, retain=True)


def test_requests_only_the_identity_documents_of_an_unknown_device() -> None:
    own = ("voucher/v1", f"member/{N1.id}", f"node/{N1.id}", "trust")
    held = held_entries(*reversed(own), f"member/{N2.id}", "deployment/web")
    unknown = UnknownDevices()
    assert unknown.request_enrolment("n1", message(held=held), LATER, NOW)
    assert unknown.requested_document_names("n1") == ("trust", *own[:3])
    assert unknown.requested_document_names("n2") == ()


def test_ignores_malformed_reports_and_reports_of_other_devices() -> None:
    unknown = UnknownDevices()
    assert not unknown.request_enrolment("n2", message(name="n2"), LATER, NOW)
    nonsense = MqttMessage(topic="", payload=b"{}", retain=False)
    other = MqttMessage(topic="", payload=signed(builders.deployment()), retain=False)
    assert not unknown.request_enrolment("n1", nonsense, LATER, NOW)
    assert not unknown.request_enrolment("n1", message(held=held_entries("voucher/v1")), LATER, NOW)
    assert not unknown.request_enrolment("n1", other, LATER, NOW)


def test_latest_report_is_held_until_the_device_is_known() -> None:
    unknown = UnknownDevices()
    unknown.request_enrolment("n1", message(seq=1), LATER, NOW)
    newest = message(seq=2)
    unknown.request_enrolment("n1", newest, LATER + 60, NOW + 60)
    assert unknown.waiting["n1"].until == LATER  # a newer report does not extend the deadline
    assert unknown.finish_request("n1", 0.0, is_known=True).report == newest
    assert unknown.request_enrolment("n1", newest, LATER, NOW)


def test_device_that_stays_unknown_is_distrusted() -> None:
    unknown = UnknownDevices()
    unknown.request_enrolment("n1", message(), LATER, NOW)
    unknown.finish_request("n1", NOW + 3600, is_known=False)
    assert not unknown.request_enrolment("n1", message(), LATER, NOW + 1)
    unknown.request_enrolment("n2", message(N2), LATER, NOW)
    assert unknown.expire_unanswered_requests(NOW + 3600, NOW + 59) == ()
    assert unknown.expire_unanswered_requests(NOW + 3600, LATER) == ("n2",)
    assert unknown.waiting == {}


def test_limits_the_number_of_unknown_devices() -> None:
    """A compromised broker can invent names."""
    unknown = UnknownDevices()
    for number in range(unknown_devices.MAX_UNKNOWN_DEVICES):
        unknown.waiting[f"x{number}"] = unknown_devices.UnknownDevice(
            device="", streams=(), report=message(), until=LATER
        )
    assert not unknown.request_enrolment("n1", message(), LATER, NOW)
