"""A snapshot requests each part of the fleet's state once, when it is first needed."""

import pytest

from edge.api.nodes import NodeRow
from edge.errors import TrustError
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import FleetStatus
from edge.tools.ctl.home import trust_store
from edge.tools.ctl.home.contexts import Context
from tests.support import builders as a

BOB = a.signing_key("bob")
WITH_BOB = a.trusted(2, operators=(a.operator(), a.operator("bob")))


class RecordingHub:
    """Serves one deployment, and records the requests."""

    def __init__(self):
        self.requests = []
        self.key_lists = ()
        self.revision = a.signed(a.deployment())

    def get_trusted_key_updates(self, _version):
        self.requests.append("trust")
        return self.key_lists

    def list_signed_documents(self, prefix):
        self.requests.append(prefix)
        return [self.revision] if "deployment/web".startswith(prefix) else []

    def check_version(self):
        pass

    def get_restricted_keys(self):
        return ()

    def nodes(self):
        self.requests.append("nodes")
        return ()

    def submit_signed_documents(self, _sealed):
        return ()


@pytest.fixture
def fleet(tmp_path):
    context = Context(fleet=a.FLEET, anchor=a.empty_ledger().anchor)
    store = trust_store.load(tmp_path, a.FLEET, context.anchor)
    store.verify_and_store_document(a.signed(a.trusted()), a.NOW)
    return FixedClockFleet(
        name="shop", context=context, folder=tmp_path, store=store, _hub=RecordingHub()
    )


class FixedClockFleet(Fleet):
    """A fleet at the time for which the builders sign."""

    def now(self):
        return a.NOW


def test_each_part_is_requested_once(fleet):
    for _ in range(2):
        assert fleet.snapshot.deployments() == {"web": fleet.snapshot.require_deployment("web")}
        assert fleet.snapshot.nodes() == ()
    assert fleet.hub.requests == ["trust", "deployment/", "stop/", "nodes"]


def test_a_device_with_a_new_operators_token_is_found(fleet):
    device = a.Device("n1")
    listings = {"voucher/": [a.signed(a.voucher(), BOB)], "member/": [a.signed(a.member(device))]}
    fleet.hub.key_lists = (a.signed(WITH_BOB),)
    fleet.hub.list_signed_documents = lambda prefix: listings.get(prefix, [])
    fleet.snapshot.fetch_enrolment("n1")
    assert fleet.ledger.member_named("n1")


def test_a_replacement_is_found_under_a_remembered_name(fleet):
    old, new = a.Device("old"), a.Device("n1")
    fleet.ledger.names["n1"] = old.id
    listings = {
        "voucher/": [a.signed(a.voucher(replaces="n1"))],
        "revocation": [a.signed(a.revocation(devices=(old.id,)))],
        "member/": [a.signed(a.member(new))],
    }
    fleet.hub.list_signed_documents = lambda prefix: listings.get(prefix, [])
    fleet.snapshot.fetch_enrolment("n1")
    assert fleet.ledger.member_named("n1").member.device == new.id


def test_a_refresh_shows_a_newer_revision(fleet):
    fleet.snapshot.deployments()
    fleet.hub.revision = a.signed(a.deployment("web", 2))
    assert fleet.snapshot.deployment("web").version == 1
    fleet.snapshot.refresh()
    assert fleet.snapshot.deployment("web").version == 2


def test_rows_are_requested_again_after_a_submission(fleet):
    fleet.snapshot.nodes()
    fleet.submit_signed_documents([a.deployment()], [fleet.hub.revision])
    fleet.snapshot.nodes()
    assert fleet.hub.requests == ["nodes", "nodes"]


def test_documents_are_verified_with_the_newest_keys(fleet):
    fleet.hub.key_lists = (a.signed(WITH_BOB),)
    fleet.hub.revision = a.signed(a.deployment(), BOB)
    assert fleet.snapshot.deployment("web")


def test_forged_keys_fail_every_read(fleet):
    fleet.hub.key_lists = (a.signed(WITH_BOB, BOB),)
    for _ in range(2):
        with pytest.raises(TrustError):
            fleet.snapshot.deployments()


def test_a_rejected_document_is_reported_once_even_if_it_was_loaded_quietly(fleet, capsys):
    fleet.hub.revision = a.signed(a.deployment(), BOB)
    fleet.snapshot.documents("deployment/web", warn=False)
    assert not capsys.readouterr().err
    assert fleet.snapshot.deployment("web") is None
    assert fleet.snapshot.problems[0] in capsys.readouterr().err
    assert fleet.snapshot.deployments() == {}
    assert not capsys.readouterr().err


def test_the_scheduler_views_follow_new_documents_and_rows(fleet):
    device = a.Device("n1")
    row = NodeRow(name="n1", id=device.id, site="elsewhere", labels={}, state="ready")
    rows = FleetStatus(nodes=(row,), replicas=())
    assert fleet.snapshot.scheduler_views(rows)[0].site == "elsewhere"
    for data in a.enrolled(device):
        fleet.store.verify_and_store_document(data, a.NOW)
    assert fleet.snapshot.scheduler_views(rows)[0].site == "home"
    assert fleet.snapshot.scheduler_views(FleetStatus(nodes=(), replicas=())) == ()
