"""What is wrong, and what to do about it."""

import pytest
from msgspec import structs
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from edge.api.hub import Event
from edge.api.nodes import FactsRow, NodeRow, ReplicaRow
from edge.ctl import diagnostics
from edge.ctl.diagnostics import DoctorInput
from edge.ctl.failover.voter_status import VoterStatus
from edge.model import MIB
from edge.mqtt.events import MQTT5_REQUIRED_MESSAGE
from tests.support import builders as a


def node(**changes):
    """Return a device that is ready."""
    parts = {"name": "n1", "id": "d-1", "site": "home", "labels": {}, "state": "ready"}
    return NodeRow(**{**parts, **changes})


WELL = DoctorInput(
    now=a.NOW,
    operator="anna",
    key_ends_at=a.NOW + 300 * a.DAY,
    certificate_ends_at=a.NOW + 80 * a.DAY,
    hub_clock=a.NOW + 1,
    nodes=(node(),),
)


def replica(**changes):
    """Return a replica that is ill."""
    parts = {
        "deployment": "web",
        "workload": "web",
        "replica": "web.1",
        "revision": 1,
        "node": "n1",
        "site": "home",
        "state": "starting",
        "healthy": False,
        "reason": "500",
    }
    return ReplicaRow(**{**parts, **changes})


def trouble(**changes):
    """Return the findings that are not fine."""
    found = diagnostics.run_checks(structs.replace(WELL, **changes))
    return [each for each in found if each.level != "ok"]


def test_a_healthy_fleet_has_no_trouble():
    """Every check still says what it looked at."""
    assert trouble() == []
    assert {each.level for each in diagnostics.run_checks(WELL)} == {"ok"}


def test_a_hub_that_nobody_could_bring_back_is_a_warning():
    """An older release adopted it, and root has not signed its keys."""
    (found,) = trouble(are_hub_keys_backed_up=False)
    assert (found.level, found.subject) == ("warning", "hub")
    assert found.advice.startswith("edgectl hub adopt")


def test_a_firewall_that_cuts_containers_off_is_named_with_the_cure():
    """Everything looks healthy from the device itself."""
    (found,) = trouble(nodes=(node(firewall="ufw"),))
    assert (found.level, found.text[:8]) == ("problem", "n1: ufw ")
    assert found.advice.startswith("on it: ufw route allow from")


@pytest.mark.parametrize(
    ("count", "old", "said", "step"),
    [
        (251, 0, "1 of 251 devices", "another site: 250 devices"),
        (101, 1, "1 of 101 devices", "upgrade edge-node on n0: it supports 100"),
    ],
)
def test_a_site_that_is_too_large_is_named_with_what_to_do(count, old, said, step):
    """Work is lost with its device there, and nothing else tells before."""
    rows = [node(name=f"n{n}", schema=1 if n < old else 2) for n in range(count)]
    (found,) = trouble(nodes=tuple(rows))
    assert (found.level, found.subject) == ("warning", "sites")
    assert said in found.text
    assert step in found.advice
    assert trouble(nodes=tuple(rows[1:])) == []


@pytest.mark.parametrize(
    ("changes", "level", "subject"),
    [
        ({"key_ends_at": None}, "problem", "key"),
        ({"key_ends_at": a.NOW - 1}, "problem", "key"),
        ({"key_ends_at": a.NOW + a.DAY}, "warning", "key"),
        ({"certificate_ends_at": a.NOW + a.DAY}, "warning", "certificate"),
        ({"hub_clock": a.NOW - 3600}, "warning", "clock"),
        ({"hub_asks_for": "deployment/web"}, "warning", "hub"),
        ({"broker_problem": "cannot reach it"}, "problem", "broker"),
        ({"documents": ("the hub hides deployment/web",)}, "warning", "documents"),
        ({"nodes": (node(state="offline"),)}, "warning", "devices"),
        ({"nodes": (node(state="pending"),)}, "warning", "devices"),
        ({"nodes": (node(state="dead"),)}, "warning", "devices"),
        ({"nodes": (node(state="partitioned"),)}, "warning", "devices"),
        ({"nodes": (node(state="relayed"),)}, "warning", "devices"),
        ({"nodes": (node(alarm="two machines, one key"),)}, "problem", "devices"),
        ({"replicas": (replica(),)}, "problem", "replicas"),
        ({"missing_secrets": ("web/token",)}, "problem", "secrets"),
        ({"voters": (VoterStatus(site="home"),)}, "problem", "voters"),
        ({"lacking_secrets": {"web/token": ("n1",)}}, "problem", "secrets"),
        ({"counters": {"member: not-authorised": 3}}, "warning", "refusals"),
    ],
)
def test_each_trouble_is_named_with_what_to_do(changes, level, subject):
    """A finding without advice helps nobody at three in the morning."""
    (found,) = trouble(**changes)
    assert (found.level, found.subject) == (level, subject)
    assert found.advice


def test_a_device_without_a_working_podman_says_what_it_lacks():
    """It cannot run anything, and nobody is to look for the reason."""
    row = node(state="not ready", reason="install the package podman")
    (found,) = trouble(nodes=(row,))
    assert found.level == "problem"
    assert found.text == "n1 is not ready: install the package podman"


def test_a_missing_secret_comes_with_the_command_to_type():
    """Copied, not looked up."""
    (found,) = trouble(missing_secrets=("web/token",))
    assert found.advice == "edgectl secret set web/token --from-file FILE"


def test_a_full_disk_is_named():
    """Its containers fail when they write, and each for a reason of its own."""
    facts = FactsRow(architecture="arm64", memory=1, cpus=1, disk=3 * MIB)
    assert trouble(nodes=(node(facts=facts),)) == []  # it does not know its disk
    facts = replace(facts, disk_total=10_000 * MIB)
    (found,) = trouble(nodes=(node(facts=facts), node(name="n2")))
    assert found.text == "n1: its disk is full (3 MiB free), so it cannot pull images"
    assert "podman system df" in found.advice


def test_many_ill_replicas_are_counted():
    """A wall of text would hide the rest."""
    found = trouble(replicas=tuple(replica(replica=f"web.{n}") for n in range(9)))
    assert len(found) == diagnostics.LISTED_MAX + 1
    assert found[-1].text == "and 4 more that are not healthy"


def test_many_offline_devices_are_counted():
    """Five names, then a number."""
    nodes = tuple(node(name=f"n{n}", state="offline") for n in range(1, 8))
    (found,) = trouble(nodes=nodes)
    assert found.text == "n1, n2, n3, n4, n5 and 2 more offline"


def test_devices_that_an_operator_set_aside_come_with_the_way_back():
    """A cordon that was forgotten looks like a full fleet."""
    nodes = tuple(node(name=name, state="cordoned") for name in ("n1", "n2"))
    (found,) = trouble(nodes=nodes)
    assert found.text == "n1, n2 cordoned"
    assert found.advice.startswith("edgectl node uncordon n1 n2, when")


def test_who_was_revoked_is_missed_by_nobody():
    """Or a fleet would never be whole again."""
    gone = node(name="n2", state="revoked")
    found = diagnostics.run_checks(structs.replace(WELL, nodes=(node(), gone)))
    assert "1 of 1 are ready" in [each.text for each in found]


def test_a_hub_that_no_device_joined_is_no_healthy_fleet():
    """So it looks when a hub was begun anew, and its devices trust the old one."""
    (found,) = trouble(nodes=())
    assert found.text == "no device has joined this hub"


def test_events_that_were_too_many_are_no_refusals():
    """Their device did nothing wrong; the list of events says what is missing."""
    assert trouble(counters={"event: too-many": 390}) == []


def test_a_revoked_device_that_still_calls_is_no_trouble():
    """It does so until somebody switches it off, and is refused."""
    late = Event(id=2, at=a.NOW, kind="refused", subject="report", text="revoked: n3")
    assert trouble(counters={"report: revoked": 9}, events=(late,)) == []
    first = Event(id=1, at=a.NOW, kind="refused", subject="member", text="forged")
    counters = {"report: revoked": 9, "member: unsigned": 1}
    (found,) = trouble(counters=counters, events=(first, late))
    assert found.text == "1 since the hub started (member: unsigned), the last: forged"


def test_who_has_no_fleet_is_told_how_to_begin():
    """The sentence names it already; a list of no contexts helps nobody."""
    said = "there is no context yet; begin with `edgectl fleet init NAME`"
    assert diagnostics.extract_advice(said, "edgectl context list") == "edgectl fleet init NAME"


def test_a_replica_without_a_device_is_told_as_such():
    """There is no device to describe."""
    (found,) = trouble(replicas=(replica(node="", state="waiting"),))
    assert " on " not in found.text
    assert "excludes these devices" in found.advice


def test_what_a_device_advises_is_the_advice():
    """A login that is missing there is given here."""
    said = "cannot fetch web: log in with `edgectl registry login quay.io`"
    (found,) = trouble(replicas=(replica(reason=said),))
    assert found.advice == "edgectl registry login quay.io"


def test_a_login_that_a_registry_refuses_is_named():
    """Before the next device needs it."""
    (found,) = trouble(refused_logins={"quay.io": "it refuses our account"})
    assert found.advice == "edgectl registry login quay.io"


def test_the_last_refusal_is_quoted():
    """It is the quickest way to see what is going on."""
    event = Event(id=1, at=a.NOW, kind="refused", subject="member", text="forged")
    (found,) = trouble(counters={"member: unsigned": 2}, events=(event,))
    assert found.text == "2 since the hub started (member: unsigned), the last: forged"


def voters(**changes):
    """Return the troubles of a site whose voters are n1, n2 and n3."""
    parts = {"version": 1, "voters": ("n1", "n2", "n3"), "majority": 2, **changes}
    nodes = tuple(node(name=name) for name in ("n1", "n2"))
    return trouble(voters=(VoterStatus(site="home", **parts),), nodes=nodes)


def test_a_minority_of_silent_voters_is_no_trouble():
    """That is what the others are for."""
    assert voters() == []


def test_too_many_silent_voters_are_named():
    """No lease comes about without them."""
    (found,) = voters(voters=("n2", "n3", "n4"))
    assert found.text == "site home: n3, n4 unreachable, 2 needed for a lease"


def test_a_voter_that_is_gone_comes_with_the_command_that_removes_it():
    """By its id: nobody of that name is there."""
    (found,) = voters(voters=("n1", "n2", "d-9"), gone=("d-9",))
    assert found.advice == "edgectl site voters home --remove d-9"


def test_what_would_be_refused_today_is_named_before_its_next_version():
    """A few with their reason, the others by name."""
    (one,) = trouble(would_be_refused={"peek": "workload.peek.volumes asks for '/srv'"})
    assert (one.level, one.subject) == ("warning", "deployments")
    assert "asks for '/srv'" in one.text
    many = trouble(would_be_refused={f"d{n}": "no" for n in range(7)})
    assert "d5, d6" in many[-1].text


def test_what_the_hub_calls_wrong_is_passed_on():
    """With its command; a few of many, and where nobody would be told."""
    one = AlertRow(id="1", kind="device-gone", text="n1 is dead", advice="look", began_at=a.NOW)
    (found,) = trouble(alerts=(one,))
    assert found.text == "n1 is dead, since 2027-01-15 08:00:00"
    assert found.advice == "look"
    assert len(trouble(alerts=(one,) * 50)) == 6
    (quiet,) = trouble(maintenance={"home": a.NOW + 60})
    assert quiet.advice == "edgectl maintenance home --end"


def test_a_broker_without_mqtt_5_is_a_problem_until_the_hub_is_connected():
    """It answers TLS like any other: only the hub finds out."""
    old = Event(at=a.NOW, kind="disconnected", subject="broker", text=MQTT5_REQUIRED_MESSAGE)
    new = Event(at=a.NOW, kind="connected", subject="broker", text="publishing")
    for events, level in (((old,), "problem"), ((old, new), "ok")):
        found = diagnostics.run_checks(replace(WELL, events=events))
        assert [each.level for each in found if each.subject == "broker"] == [level]
