"""Lenient decoding of reports from newer releases."""

import json

import pytest

from edge import documents
from edge.documents import Deployment, Report, lenient
from edge.errors import WireError
from edge.model import Neighbour, Port
from tests.support import builders as a

TYPE = documents.payload_type(Report)
REPORT = a.report(
    a.Device("n1"),
    replicas=(a.status("web/web.1"),),
    neighbours=(Neighbour(device="d-2", name="n2", state="alive"),),
)


def newer_report(change) -> bytes:
    """Return the example report as a newer release might send it."""
    fields = json.loads(documents.encode(REPORT))
    change(fields)
    return json.dumps(fields, sort_keys=True, separators=(",", ":")).encode()


@pytest.mark.parametrize(
    "change",
    [
        lambda fields: fields.update(uptime=3),
        lambda fields: fields["facts"].update(gpu={"name": "x", "cores": [1, 2]}),
        lambda fields: fields["replicas"][0].update(waves="3"),
        lambda fields: fields["neighbours"][0].update(radio="usb"),
        lambda fields: fields["facts"].update(ports=[{"host": 9, "protocol": "sctp"}]),
    ],
)
def test_skips_unknown_fields_of_a_report(change):
    assert documents.parse(TYPE, newer_report(change)) == REPORT


def test_an_unknown_state_becomes_unknown():
    def change(fields):
        fields["replicas"][0]["state"] = "migrating"

    report = documents.parse(TYPE, newer_report(change))
    assert report.replicas[0].state == "unknown"


def test_known_fields_are_still_validated():
    def change(fields):
        fields |= {"uptime": 3, "boot": -1}

    with pytest.raises(WireError, match="boot"):
        documents.parse(TYPE, newer_report(change))


def test_an_unknown_enum_value_without_a_fallback_raises():
    with pytest.raises(LookupError):
        lenient.decode_known_fields(b'{"host":9,"container":9,"protocol":"sctp"}', Port)


def test_rejects_a_deployment_with_an_unknown_field():
    fields = json.loads(documents.encode(a.deployment()))
    fields["workloads"][0]["hologram"] = ["/run"]
    body = json.dumps(fields, sort_keys=True, separators=(",", ":")).encode()
    with pytest.raises(WireError, match="unknown field `hologram`"):
        documents.parse(documents.payload_type(Deployment), body)
