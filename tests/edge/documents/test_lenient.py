"""A newer device tells more; what this program knows of it counts."""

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


def tomorrow(change) -> bytes:
    """A report of a newer program: today's, with something more."""
    said = json.loads(documents.encode(REPORT))
    change(said)
    return json.dumps(said, sort_keys=True, separators=(",", ":")).encode()


@pytest.mark.parametrize(
    "change",
    [
        lambda said: said.update(uptime=3),
        lambda said: said["facts"].update(gpu={"name": "x", "cores": [1, 2]}),
        lambda said: said["replicas"][0].update(waves="3"),
        lambda said: said["neighbours"][0].update(radio="usb"),
        lambda said: said["facts"].update(ports=[{"host": 9, "protocol": "sctp"}]),
    ],
)
def test_what_a_newer_device_says_beside_is_passed_over(change):
    """An older hub hears it all the same."""
    assert documents.parse(TYPE, tomorrow(change)) == REPORT


def test_a_new_word_for_a_state_is_unknown():
    """And not taken for one of ours."""

    def change(said):
        said["replicas"][0]["state"] = "migrating"

    found = documents.parse(TYPE, tomorrow(change))
    assert found.replicas[0].state == "unknown"


def test_what_is_known_still_has_to_be_right():
    """Limits and types hold beside an unknown field."""

    def change(said):
        said |= {"uptime": 3, "boot": -1}

    with pytest.raises(WireError, match="boot"):
        documents.parse(TYPE, tomorrow(change))


def test_a_word_that_nothing_can_stand_for_is_refused():
    """The part it stands in has no other place to go to."""
    with pytest.raises(LookupError):
        lenient.decode_known(b'{"host":9,"container":9,"protocol":"sctp"}', Port)


def test_an_order_is_never_half_understood():
    """The field is named, so that somebody knows what to upgrade."""
    said = json.loads(documents.encode(a.deployment()))
    said["workloads"][0]["hologram"] = ["/run"]
    body = json.dumps(said, sort_keys=True, separators=(",", ":")).encode()
    with pytest.raises(WireError, match="unknown field `hologram`"):
        documents.parse(documents.payload_type(Deployment), body)
