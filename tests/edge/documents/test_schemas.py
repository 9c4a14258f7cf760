"""A document has the lowest schema number that can say it, and nobody half reads it.

A field that everybody knows stands here for a new one.
"""

from dataclasses import replace

import msgspec
import pytest

from edge import documents, envelope
from edge.documents import schemas
from edge.documents.schemas import FEATURE_SCHEMAS, SchemaFeature
from edge.errors import WireError
from edge.model import ReplicaStatus, Volume, Workload
from tests.support import builders as a
from tests.support.builders import Device

PLAIN = a.deployment()
NEWER = a.deployment(workloads=(a.workload(stop_after=3.0),))
NEWEST = schemas.newest_schema()
FEATURE = SchemaFeature(Workload, "stop_after")


@pytest.fixture
def later(monkeypatch):
    """A program that knows one field more than this one."""
    monkeypatch.setitem(FEATURE_SCHEMAS, FEATURE, 3)


def schema_of(document) -> str:
    """The end of its payload type."""
    return documents.type_of(document).rpartition(".")[2]


@pytest.mark.parametrize(("count", "schema"), [(100, "v1+json"), (101, "v2+json")])
def test_a_plan_for_a_hundred_devices_is_read_by_every_release(count, schema):
    """The first one refuses a longer list."""
    devices = (replace(a.Device("n1"), name=f"n{n}") for n in range(count))
    members = tuple(a.site_member(each) for each in devices)
    plan = a.plan(members=members)
    assert schema_of(plan) == schema
    assert a.opened(a.signed(plan))[0] == plan


def test_a_site_knows_as_many_devices_as_all_of_them_read():
    """One of the first release is enough."""
    assert schemas.max_plan_members([2, 3]) == 250
    assert schemas.max_plan_members([2, 1]) == 100


@pytest.mark.usefixtures("later")
def test_only_what_uses_a_new_field_needs_its_number():
    """So an old device reads all that it can."""
    assert schemas.required_schema(PLAIN) == (1, "")
    assert schemas.required_schema(NEWER) == (3, "stop_after")
    assert (schema_of(PLAIN), schema_of(NEWER)) == ("v1+json", "v3+json")
    signed = envelope.decode(a.signed(NEWER))
    assert documents.parse(signed.payload_type, signed.body) == NEWER


def test_a_new_value_of_an_old_field_needs_a_number_too():
    """Its text would fit, and mean something else."""
    assert schemas.required_schema(a.workload(every="*"))[0] == 1
    assert schemas.required_schema(a.workload(every="site")) == (8, 'every = "site"')
    assert schemas.required_schema(a.status("iot/broker~shop-7"))[0] == 8


def test_an_older_program_names_what_to_do(monkeypatch):
    """It refuses the whole order."""
    with monkeypatch.context() as later:
        later.setitem(FEATURE_SCHEMAS, FEATURE, NEWEST + 1)
        signed = envelope.decode(a.signed(NEWER))
    said = rf"schema {NEWEST + 1}: .* reads up to {NEWEST}; upgrade it"
    with pytest.raises(WireError, match=said):
        documents.parse(signed.payload_type, signed.body)


@pytest.mark.usefixtures("later")
def test_there_is_one_number_for_each_order():
    """Or one order would have two digests."""
    for document, number in ((PLAIN, 3), (NEWER, 1)):
        kind = documents.payload_type(type(document), number)
        with pytest.raises(WireError, match="canonical"):
            documents.parse(kind, documents.encode(document))


def test_what_the_first_release_says_it_reads_is_the_first_number():
    """It lists payload types."""
    assert schemas.reported_schema(("application/vnd.tutti.deployment.v1+json",)) == 1
    assert schemas.reported_schema(()) == 1
    assert schemas.reported_schema(schemas.encode_capabilities(2, "0.3.1")) == 2


def test_a_report_says_which_edge_node_speaks():
    """In words that every hub passes over, so that no report needs a new schema."""
    assert schemas.reported_release(schemas.encode_capabilities(2, "0.3.1")) == "0.3.1"
    assert schemas.reported_release(("application/vnd.tutti.deployment.v1+json", "2")) == ""


@pytest.mark.parametrize("payload", [b"", b"[]", b'{"schema":"x"}', b'{"schema":-7}'])
def test_a_hub_that_says_nothing_readable_reads_what_every_release_does(payload):
    """The first release publishes nothing at all."""
    assert schemas.decode_notice(payload) == schemas.Notice(schema=1, hub=1)


def test_a_hub_says_which_number_it_reads():
    """For all devices, and for itself. A later one may say more beside it."""
    here = schemas.newest_schema()
    assert schemas.decode_notice(schemas.encode_notice(2)) == schemas.Notice(schema=2, hub=here)
    older = schemas.decode_notice(b'{"schema":3,"name":"x"}')
    assert older == schemas.Notice(schema=3, hub=3)


def test_a_hub_hears_of_all_replicas_that_it_can_read():
    """Also while some device of the fleet could not: one left out runs nowhere."""
    web, broker = a.status("web/web.1"), a.status("iot/broker~shop-7")
    report = a.report(Device("n1"), replicas=(web, broker), passed_on=True)
    assert schemas.downgrade_report(report, schemas.Notice(schema=1, hub=8)) == report
    old = schemas.downgrade_report(report, schemas.Notice(schema=7, hub=7))
    assert old.replicas == (web,)
    usual = msgspec.structs.replace(report, replicas=(web,))
    assert not schemas.downgrade_report(usual, schemas.Notice(schema=1, hub=8)).passed_on


def test_a_report_leaves_out_what_the_hub_cannot_read(monkeypatch):
    """The hub would refuse all of it. A status without its state says nothing."""
    monkeypatch.setitem(FEATURE_SCHEMAS, SchemaFeature(ReplicaStatus, "restarts"), 2)
    monkeypatch.setitem(FEATURE_SCHEMAS, SchemaFeature(ReplicaStatus, "state", ("failed",)), 3)
    web, api = a.status("web/web.1"), a.status("api/api.1", state="failed")
    often = msgspec.structs.replace(web, restarts=4)
    report = a.report(Device("n1"), replicas=(often, api))
    assert schemas.downgrade(report, 3) == report
    assert schemas.downgrade(report, 2).replicas == (often,)
    assert schemas.downgrade(report, 1).replicas == (web,)
    assert schemas.required_schema(schemas.downgrade(report, 1))[0] == schemas.FIRST_SCHEMA


def test_a_field_that_is_empty_by_default_is_used_when_it_is_not(monkeypatch):
    """Also where the default is made anew for each."""
    monkeypatch.setitem(FEATURE_SCHEMAS, SchemaFeature(Workload, "env"), 2)
    said = a.workload(env={"N": "1"})
    assert schemas.required_schema(a.workload(env={}))[0] == 1
    assert schemas.required_schema(said)[0] == 2
    assert schemas.downgrade(said, 1).env == {}


def test_older_devices_get_no_secret_in_a_variable():
    """They would look for a file of that name."""
    file, variable = (a.workload(secrets={"a": target}) for target in ("/run/s/a", "$A"))
    assert schemas.required_schema(file) == (1, "")
    assert schemas.required_schema(variable) == (8, "secrets")


def test_the_size_of_a_volume_is_known_by_the_disk_it_comes_with():
    """Nobody writes `size` in a manifest."""
    data = Volume(source="data", target="/disks/data", size=1)
    assert schemas.required_schema(a.workload(volumes=(data,))) == (9, "disk")
