"""The output of `edge-node status` and `edge-node events`."""

import pytest

from edge.errors import ConfigError
from node import status
from node.device import journal
from tests.support import builders as a

STATUS = {
    "name": "n1",
    "device": "d-1",
    "fleet": "shop",
    "site": "home",
    "labels": {"role": "sensor"},
    "hub": "connected",
    "trust": 1,
    "generation": 1,
    "replicas": [{"slot": "web/web.1", "version": 2, "state": "running", "healthy": True}],
    "refusals": {"deployment: rolled-back": 3},
}


def test_status_file_round_trips(tmp_path):
    status.write(tmp_path, STATUS)
    assert status.read(tmp_path) == STATUS


def test_missing_status_file_says_to_start_the_daemon(tmp_path):
    with pytest.raises(ConfigError, match="start edge-node"):
        status.read(tmp_path)


def test_shows_replicas_and_refusals():
    text = status.format_status(STATUS)
    assert "replica web/web.1 revision 2: running, healthy" in text
    assert "refused 3 × deployment: rolled-back" in text


def test_shows_a_podman_problem():
    text = status.format_status({**STATUS, "trouble": "there is no program iptables"})
    assert "there is no program iptables" in text


def test_shows_a_blocking_firewall_with_the_fix():
    text = status.format_status({**STATUS, "firewall": "ufw"})
    assert "net     ufw cuts containers off from the network: ufw route" in text


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"running": True, "age": 42.0}, "running, status updated 42 s ago"),
        ({"age": 300.0}, "not running, status updated 5 min ago; start it:"),
        ({"age": 30_000.0}, "updated 8 h ago; start it: systemctl start edge-node"),
        ({"age": None}, "updated at an unknown time; start it"),
    ],
)
def test_shows_the_age_of_the_status(fields, expected):
    """The file of a stopped daemon still says "connected"."""
    assert expected in status.format_status({**STATUS, **fields}).splitlines()[0]


def test_age_is_measured_from_the_write_time():
    """A status written by an older release has no age."""
    assert status.status_with_age({"pid": 0, "written_at": 100.0}, 142.0) == {
        "pid": 0,
        "written_at": 100.0,
        "age": 42.0,
        "running": False,
    }
    assert status.status_with_age({}, 142.0) == {"age": None, "running": False}


def test_shows_baking_and_failed_revisions_with_log_lines():
    bad = {"slot": "web/web.2", "version": 3, "reason": "unhealthy", "log": "a\nb"}
    tracker = [{"slot": "web/web.1", "version": 4, "healthy_for": 10.0}]
    lines = status.format_status({**STATUS, "trials": tracker, "bad": [bad]}).splitlines()
    at = lines.index("failed  web/web.2 revision 3: unhealthy")
    assert lines[at + 1 : at + 3] == ["        | a", "        | b"]
    healthy = "baking  web/web.1 revision 4: must stay healthy for 10 s"
    assert healthy in lines


PEER = {
    "name": "n2",
    "state": "alive",
    "path": "direct",
    "has_hub": True,
    "heard": 0.1,
    "reason": "",
}
SHOWN = {"slot": "web/web.1", "holder": "n2", "term": 2, "lease_left": None}


def text(peers=(), slots=(), **site):
    """Return the formatted status with these neighbours and slots."""
    retained = {"peers": [{**PEER, **each} for each in peers], **site}
    shown = [{**SHOWN, "waits": "", "homeless": "", **each} for each in slots]
    return status.format_status({**STATUS, "site_view": {**retained, "slots": shown}})


def test_shows_neighbours_with_path_and_reason():
    dead = {"name": "n3", "state": "dead", "path": "", "reason": "silent for 1.1 s"}
    lines = text(peers=[{"path": "peer", "has_hub": False}, dead])
    assert "peer    n2 alive, cut from hub (peer), last seen 0.1 s ago" in lines
    assert "peer    n3 dead, last seen 0.1 s ago: silent for 1.1 s" in lines


def test_shows_movable_slots_with_owner_term_and_lease():
    mine = {"holder": "n1", "lease_left": 6.2}
    lost = {"slot": "web/web.2", "holder": "", "homeless": "n2: no room"}
    lines = text(slots=[mine, lost], leaving=True)
    assert "leaving (moving replicas to other devices)" in lines
    assert "owner   web/web.1 on n1, term 2, lease for 6.2 s" in lines
    assert "owner   web/web.2 unassigned, term 2: n2: no room" in lines


def test_strips_control_codes_from_remote_text():
    peer = {"name": "n2", "state": "dead", "path": "", "heard": None, "has_hub": True}
    lines = text(peers=[{**peer, "reason": "gone\x1b[2K\nhub     connected"}])
    assert "peer    n2 dead: gone�[2K�hub     connected" in lines
    assert "\x1b" not in lines


def test_events_are_plain_dicts(tmp_path):
    journal.load(tmp_path / status.EVENTS_FILE).add("k", "s", "text", a.NOW)
    (event,) = status.read_events(tmp_path)
    assert (event["kind"], event["text"]) == ("k", "text")
