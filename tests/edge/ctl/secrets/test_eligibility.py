"""Which devices may hold secrets: approved ones, and newcomers a person knows."""

import msgspec
import pytest

from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.home import trust_store
from edge.ctl.home.contexts import Context
from edge.ctl.secrets import eligibility
from edge.ctl.secrets.eligibility import FleetStatus
from edge.documents import Scope
from edge.model import Facts
from tests.support import builders as a

N1, N2, N3 = (a.Device(name) for name in ("n1", "n2", "n3"))
SEVEN = a.signing_key("seven")


class Machine(Fleet):
    """The operator's machine, with a clock that stands still."""

    def now(self):
        return a.NOW


def row(device):
    """Return what the hub says of a device."""
    facts = Facts(architecture="amd64", memory=2**32, cpus=4, disk=2**40)
    return NodeRow(
        name=device.name, id=device.id, site="home", labels={}, state="ready", facts=facts
    )


def running(device, workload="web"):
    """Return a replica that the hub sees on a device."""
    return ReplicaRow(
        deployment="web",
        workload=workload,
        replica=f"{workload}.1",
        revision=1,
        node=device.name,
        site="home",
        state="running",
        healthy=True,
        slot=f"web/{workload}.1",
        wanted=1,
    )


@pytest.fixture
def fleet(tmp_path):
    """Return a function: what is known after documents, and who is asked."""

    def known(*more, says_yes=True, replicas=()):
        anchor = a.empty_ledger().anchor
        seen = trust_store.load(tmp_path, a.FLEET, anchor)
        devices = (N1, N2, N3)
        both = (a.operator(), a.operator("seven", scope=Scope(name="seven")))
        members = (a.signed(a.member(each)) for each in devices)
        trusted = a.signed(a.trusted(operators=both))
        for each in (trusted, a.signed(a.voucher()), *members, *more):
            trust_store.require_valid(seen.verify_and_record(each, a.NOW), "it")
        opened = Machine(
            name="shop",
            context=Context(fleet=a.FLEET, anchor=anchor),
            folder=tmp_path,
            store=seen,
            _public=a.OPERATOR.public,
        )
        asked = []

        def ask(shown):
            asked.append([each.name for each in shown])
            return says_yes

        rows = FleetStatus(nodes=tuple(map(row, devices)), replicas=tuple(replicas))
        return eligibility.load_eligibility(opened, rows, ask), asked

    return known


def everywhere(**changes):
    """Return a deployment that runs on every device and reads ``token``."""
    workload = a.workload("web", every="*", secrets={"token": "/t"}, **changes)
    return a.deployment(workloads=(workload,))


def names(found, deployment):
    """Return who gets the token."""
    return [device.name for device in found.recipients_of(deployment, "token")]


def test_a_person_is_asked_once_about_all_newcomers(fleet):
    """Whoever is approved already is not shown."""
    found, asked = fleet(a.signed(a.node(N1)))
    found.prompt_for_recipients(everywhere(), ["token"])
    found.prompt_for_recipients(everywhere(), ["token"])
    assert asked == [["n2", "n3"]]
    assert names(found, everywhere()) == ["n1", "n2", "n3"]


def test_a_large_fleet_is_looked_at_once(fleet, monkeypatch):
    """However many secrets there are: a look takes long, and shows the same."""
    found, _ = fleet(a.signed(a.node(N1)))
    monkeypatch.setattr(eligibility, "device_rows", None)
    assert names(found, everywhere()) == ["n1", "n2", "n3"]
    assert names(found, everywhere(sites=("away",))) == []


def test_after_a_no_newcomers_get_nothing(fleet):
    """And are named with the reason; the approved ones still get it."""
    found, _ = fleet(a.signed(a.node(N1)), says_yes=False)
    found.prompt_for_recipients(everywhere(), ["token"])
    holding = found.recipients_of(everywhere(), "token")
    assert [device.name for device in holding] == ["n1"]
    assert found.denied_devices(everywhere(), "token", holding) == {
        "n2": "it is not approved",
        "n3": "it is not approved",
    }


def one_copy(**changes):
    """Return a deployment of one replica that reads ``token``."""
    workload = a.workload("web", replicas=1, secrets={"token": "/t"}, **changes)
    return a.deployment(workloads=(workload,))


def test_who_was_to_run_the_first_copy_is_named_after_a_no(fleet):
    """Nothing runs yet, and nothing ever will before somebody is approved."""
    found, _ = fleet(says_yes=False)
    found.prompt_for_recipients(one_copy(takers=0), ["token"])
    left = found.denied_devices(one_copy(takers=0), "token", ())
    assert left == {"n1": eligibility.REASON_UNAPPROVED}


def test_a_no_is_no_loss_where_others_hold_the_secret(fleet):
    """A stranger that another device stands in for needs nothing."""
    found, _ = fleet(a.signed(a.node(N2)), a.signed(a.node(N3)), says_yes=False)
    one = one_copy(takers=1)
    found.prompt_for_recipients(one, ["token"])
    assert names(found, one) == ["n2", "n3"]
    assert found.denied_devices(one, "token", found.recipients_of(one, "token")) == {}


def test_who_runs_a_reader_gets_the_next_value(fleet):
    """Also one that placement would not choose today."""
    workload = a.workload("web", replicas=1, secrets={"token": "/t"}, takers=0)
    one = a.deployment(workloads=(workload,))
    approved = [a.signed(a.node(each)) for each in (N1, N2, N3)]
    found, _ = fleet(*approved, replicas=[running(N1), running(N3)])
    assert {"n1", "n3"} <= set(names(found, one))
    assert found.denied_devices(one, "token", found.recipients_of(one, "token")) == {}


def test_who_runs_a_reader_and_is_unknown_is_named(fleet):
    """Its token was signed by somebody who left: it keeps the old value."""
    lost = a.Device("n4")
    found, _ = fleet(a.signed(a.node(N1)), replicas=[running(N1), running(lost)])
    left = found.denied_devices(everywhere(), "token", found.recipients_of(everywhere(), "token"))
    assert left == {"n4": eligibility.REASON_NOT_MEMBER}
    assert found.denied_devices(a.deployment(workloads=()), "token", ()) == {}


def test_an_approval_by_another_scope_is_none(fleet):
    """It is asked for anew, on behalf of whoever seals."""
    found, asked = fleet(a.signed(a.node(N1, scope="seven"), SEVEN))
    found.prompt_for_recipients(everywhere(), ["token"])
    assert asked == [["n1", "n2", "n3"]]
    sevens = msgspec.structs.replace(everywhere(), scope="seven")
    assert not found.needs_approval(found.members["n1"], sevens.scope)


def test_nobody_is_asked_about_a_leak(fleet):
    """One device too many: no yes by the way, each has to be named."""
    found, asked = fleet(a.signed(a.voucher("v2", uses=1)))
    found.members["n1"] = msgspec.structs.replace(
        found.members["n1"],
        enrolled=msgspec.structs.replace(
            found.members["n1"].enrolled, member=a.member(N1, voucher="v2")
        ),
    )
    found.opened.ledger.uses["v2"] = {N1.id, N2.id}
    found.prompt_for_recipients(everywhere(), ["token"])
    assert asked == [["n2", "n3"]]
    assert "may have leaked" in found.ineligible_devices()["n1"]
    assert "run `edgectl node approve n1`" in found.ineligible_devices()["n1"]
