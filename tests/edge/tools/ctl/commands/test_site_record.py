"""The record of a site, through edgectl and a real hub in this process."""

import csv
import io
import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.documents import Scope, SiteNetwork, SiteRecord
from edge.tools.ctl.apply import folder, site_changes
from edge.tools.ctl.deploy.previews import manifest_warnings
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from hub.api.hub_routes import ApiInfo
from hub.dashboard.service import DashboardService
from tests.support import builders, offline_hub, scripted_site

pytestmark = pytest.mark.slow
site = scripted_site.site
ADDRESS = "192.168.1.250"


def record(site, name="north"):
    return site.ledger.newest(SiteRecord).get(name)


def listed(site):
    assert site.run("get sites -o json") == 0
    return {each["name"]: each for each in json.loads(site.out)}


def remove(name):
    with open_fleet() as fleet:
        site_changes.submit(fleet, site_changes.plan_removal(fleet, name))


def set_operators(site, *operators, version=2):
    trusted = offline_hub.trust_for(site.hub.writer.identity, version, operators=operators)
    assert not site.hub.submit(trusted)


@pytest.fixture
def fleet_file(site, monkeypatch):
    file = Path("fleet.toml")

    def read(path, _options):
        settings = folder.fleet_file.parse_fleet_file(file.read_text())
        return folder.ManifestFolder(manifests=(), fleet=settings, path=str(path))

    monkeypatch.setattr(folder, "read_unpinned_folder", read)
    return file


def test_set_creates_changes_and_unsets_and_a_repeat_signs_nothing(site):
    command = f"site set north timezone=Asia/Tokyo phone=007 address={ADDRESS} dns=on"
    assert site.run(command) == 0
    before = dict(site.ledger.heads)
    assert site.run(command) == 0
    assert site.ledger.heads == before
    assert site.run("site set north values.address=Main --unset phone") == 0
    north = listed(site)["north"]
    assert north["settings"] == {"timezone": "Asia/Tokyo", "address": ADDRESS, "dns": "true"}
    assert (north["state"], north["values"]) == ("no devices", {"address": "Main"})


@pytest.mark.parametrize(
    "mistake",
    [
        "db_password=hunter2-x91",
        "url=postgres://app:hunter2-x91@db/app",
        "timezone=Berlin",
        "lasts=13h",
        "dns=maybe",
        "failure_timeout=nan",
        "failure-timeout=5s",
        "site=south",
        "Phone=1",
        "phone",
        "values.fax=2",
        f"long={'x' * 5000}",
        " ".join(f"key{number}=1" for number in range(64)),
    ],
    ids=lambda text: text[:20],
)
def test_a_mistake_signs_nothing_and_shows_no_credential(site, mistake):
    before = dict(site.ledger.heads)
    assert site.run(f"site set north address={ADDRESS} fax=1 {mistake}") in {1, 2}
    assert site.ledger.heads == before
    assert "hunter2" not in site.err


def test_a_site_without_a_device_takes_every_setting_without_a_warning(site):
    site.deploy(builders.workload(every="site", sites=("home", "north")))
    assert site.run("site set north") == 0
    for command in (
        f"site address north {ADDRESS}",
        "site dns north --on",
        "site failure-timeout north 5s",
        "site timezone north Europe/Berlin",
        "maintenance north 1h",
        "rollout hold shop --site north --to 1 --yes",
        "describe site north",
    ):
        assert site.run(command) == 0, command
        assert "warning" not in site.err, command
    assert listed(site)["north"]["holds"] == {"shop": 1}
    assert site.run("site dns nroth --on") == ExitCode.NOT_FOUND
    assert "north" in site.err


def test_totals_follow_the_signed_zone_and_else_the_one_that_the_hub_stored(site):
    def put(zone):
        body = json.dumps({"zone": zone}).encode()
        path = "/v1/sites/home/time-zone"
        return site.hub.ask("PUT", path, body, authorization=site.hub.bearer()).status

    assert put("Asia/Tokyo") == 200
    assert site.run("site set home phone=1") == 0
    assert site.hub.writer.series.zone("home") == "Asia/Tokyo"
    with open_fleet() as fleet:
        site_changes.change(fleet, "home", {"opens": "0 7 * * mon-sat", "lasts": "13h"})
    assert record(site, "home").hours.zone == "Asia/Tokyo"
    assert site.run("site timezone home Europe/Berlin") == 0
    assert record(site, "home").hours.zone == site.hub.writer.series.zone("home") == "Europe/Berlin"
    assert put("Asia/Tokyo") == 409


def test_the_listing_shows_what_runs_and_its_csv_has_no_formula(site):
    site.deploy(builders.workload())
    assert site.run("site set north note==1+1") == 0
    home = listed(site)["home"]
    assert (home["state"], home["revisions"]) == ("online", {"shop": [1]})
    assert site.run("get sites --csv") == 0
    home, north = csv.DictReader(io.StringIO(site.out.decode()))
    assert (home["status.devices"], home["status.revisions"]) == ("n1, n2, n3", "shop:1")
    assert north["values.note"] == "'=1+1"
    for command in ("get sites", "get sites -o wide", "describe site home", "describe site north"):
        assert site.run(command) == 0


@pytest.mark.parametrize("has_failed_before", [False, True])
def test_a_concurrent_change_is_not_overwritten(site, has_failed_before):
    assert site.run("site set north phone=1") == 0
    with open_fleet() as fleet:
        if has_failed_before:  # its next version then skips the other operator's
            fleet.store.reserve_document_versions(replace(record(site), version=2))
        planned = site_changes.plan(fleet, {"east": {}, "north": {"phone": "2"}}, can_create=True)
        assert not site.hub.submit(replace(record(site), version=2, values={"fax": "3"}))
        with pytest.raises(CommandExit) as raised:
            site_changes.submit(fleet, planned)
    assert raised.value.code == ExitCode.OVERTAKEN
    assert (record(site).values, record(site, "east")) == ({"fax": "3"}, None)


def test_a_record_that_the_hub_has_lost_is_replaced_only_on_request(site, monkeypatch):
    assert site.run("site set home phone=1") == 0
    list_documents = HubClient.list_signed_documents
    monkeypatch.setattr(
        HubClient,
        "list_signed_documents",
        lambda hub, prefix: () if prefix.startswith("record") else list_documents(hub, prefix),
    )
    assert site.run("site set home fax=2") == 1
    assert record(site, "home").values == {"phone": "1"}
    assert site.run("site set home --reset") == 0
    assert record(site, "home").values == {}


def test_a_removed_site_is_gone_until_it_is_created_by_name(site, fleet_file):
    assert not site.hub.submit(builders.voucher("north", site="north"))
    fleet_file.write_text(f'site.north = {{ address = "{ADDRESS}", values.phone = "1" }}')
    assert site.run("apply .") == 0
    remove("north")
    assert not site.ledger.newest(SiteNetwork)["north"].address
    assert listed(site).keys() == {"home"}
    assert site.run("describe site north") == ExitCode.NOT_FOUND
    assert site.run("apply .") == 1
    fleet_file.write_text('site."*".values.phone = "1"')
    assert site.run("apply .") == 0
    assert record(site).is_removed
    assert site.run("site set north") == 0
    assert listed(site)["north"]["values"] == {}


def test_a_site_outlives_its_revoked_devices_until_it_is_removed(site):
    revoked = tuple(each.id for each in scripted_site.DEVICES.values())
    assert not site.hub.submit(builders.revocation(devices=revoked))
    assert listed(site)["home"]["state"] == "no devices"
    assert site.run("get nodes -o json") == 0
    assert len(json.loads(site.out)) == 3
    remove("home")
    assert not listed(site)
    assert site.run("get nodes -o json") == 0
    assert not json.loads(site.out)


def test_a_new_join_token_brings_a_removed_site_back(site):
    assert site.run("site set north phone=1") == 0
    remove("north")
    token = builders.voucher("north", site="north", issued_at=record(site).issued_at + 1)
    assert not site.hub.submit(token)
    assert listed(site)["north"]["values"] == {}


def test_fleet_toml_takes_the_same_keys(site, fleet_file):
    fleet_file.write_text("""
        site."*" = { timezone = "Europe/Berlin", values.currency = "EUR" }
        [site.north]
        opens = "0 7 * * mon-sat"
        lasts = "780m"
        dns = true
        failure_timeout = 5
        values = { currency = "CHF", rate = 1.10 }
    """)
    assert site.run("diff . --exit-code") == 2
    assert record(site) is None
    assert site.run("apply .") == 0
    assert site.run("apply . --exit-code") == 0
    sites = listed(site)
    assert sites["home"]["values"] == {"currency": "EUR"}
    assert sites["north"]["values"] == {"currency": "CHF", "rate": "1.10"}
    assert sites["north"]["settings"] == {
        "timezone": "Europe/Berlin",
        "opens": "0 7 * * 1-6",
        "lasts": "13h",
        "dns": "true",
        "failure_timeout": "5s",
    }
    for line in ('phone = "1"', 'values.api_token = "x91-hunter2"', 'timezone = "Mars"'):
        fleet_file.write_text(f"[site.north]\n{line}")
        assert site.run("apply .") == 1
        assert "fleet.toml:2" in site.err


def test_a_scoped_operator_reads_only_the_records_of_the_scope(site):
    DashboardService(site.hub.writer, site.hub.api, ApiInfo(url="", broker="", version="9"))
    assert site.run("site set north phone=north-phone") == 0
    assert site.run("site set home phone=home-phone") == 0
    set_operators(site, builders.operator(scope=Scope(name="team", sites=("home",))))
    assert listed(site).keys() == {"home"}
    assert "warning" not in site.err
    assert site.run("describe site north") != 0
    with open_fleet() as fleet:
        for prefix in ("", "rec", "record/", "record/north"):
            fleet.snapshot.fetch(prefix)
        assert "north" not in fleet.ledger.newest(SiteRecord)
        logged = {each.stream for each in fleet.hub.read_audit_log() if each.envelope}
        assert logged & {"record/home", "record/north"} == {"record/home"}
        assert b"home-phone" in fleet.hub.page("/sites/home").body
        assert b"north-phone" not in fleet.hub.page("/sites/north").body
    assert site.run("site set home phone=2") == 1
    assert site.run("site dns home --off") == 0
    assert site.run("site timezone home Asia/Tokyo") == 0
    assert site.hub.writer.series.zone("home") == "Asia/Tokyo"
    assert record(site, "home").version == 1


def test_the_records_of_a_former_operator_are_countersigned_not_erased(site):
    set_operators(site, builders.operator(), builders.operator("gone"))
    key = builders.signing_key("gone")
    assert not site.hub.submit(builders.site_record(site="north", values={"phone": "007"}), key)
    assert not site.hub.submit(builders.site_record(site="east", is_removed=True), key)
    set_operators(site, builders.operator(), version=3)
    assert site.run("site set north fax=1") == 1
    assert site.run("operator countersign gone --yes") == 0
    assert "007" in site.err + site.out.decode()
    sites = listed(site)
    assert (sites.keys(), sites["north"]["values"]) == ({"home", "north"}, {"phone": "007"})


def test_the_csv_of_the_listing_restores_every_site(site):
    texts = {"sum": "=1+1", "zip": "007", "name": 'Café "A"; b,c', "low": "-18", "at": "'@home"}
    settings = {"timezone": "Asia/Tokyo", "opens": "0 7 * * 1-6", "lasts": "90m", "dns": "true"}
    with open_fleet() as fleet:
        wanted = {"north": texts | settings | {"address": ADDRESS, "failure_timeout": "1.5s"}}
        site_changes.submit(fleet, site_changes.plan(fleet, wanted, can_create=True))
    before = listed(site)
    assert site.run("get sites --csv") == 0
    Path("sites.csv").write_bytes(site.out)
    assert site.run("site import sites.csv --yes") == 0
    assert record(site).version == 1
    remove("north")
    assert site.run("site import sites.csv --yes") == 1
    assert site.run("site set north") == 0
    assert site.run("site import sites.csv --yes") == 0
    assert listed(site) == before


def test_a_deploy_warns_only_of_sites_that_do_not_exist(site):
    site.deploy(builders.workload(every="site", sites=("home", "north", "nroth")))
    assert site.run("site set north") == 0
    with open_fleet() as fleet:
        nodes = fleet.snapshot.scheduler_views(fleet.snapshot.status())
        (warning,) = manifest_warnings._unknown_names(fleet, site.revision, nodes)  # noqa: SLF001
    assert "nroth" in warning
    assert "north" not in warning


def test_the_audit_log_has_a_record_only_for_clients_that_can_read_it(site):
    assert site.run("site set north phone=1") == 0
    assert site.run("audit -o json") == 0
    entries = map(json.loads, site.out.splitlines())
    assert [each["type"] for each in entries if each["action"] == "record"] == ["verified"]
    items = site.hub.ask("GET", "/v1/audit?schema=14", authorization=site.hub.bearer()).json[
        "items"
    ]
    assert not any(each.get("envelope") for each in items if each["stream"] == "record/north")
