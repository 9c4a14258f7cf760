"""`edgectl site import` against a real hub in this process."""

import json
import stat
from pathlib import Path

import pytest

from edge import joinfile
from edge.documents import SiteRecord, Voucher
from edge.errors import Unreachable
from edge.status.site_settings import read_settings
from edge.tools.ctl.apply import site_changes
from edge.tools.ctl.commands import site_import
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.output import terminal
from edge.util import files
from tests.support import scripted_site

pytestmark = pytest.mark.slow
site = scripted_site.site
SHEET = """Site,Time zone,Opens,Lasts,Address,DNS,Failure timeout,Freezer,Greeting
c-1,europe/berlin,0 7 * * mon-sat,13h,192.168.1.250,TRUE,5s,-18,"Hello, world"
C-2,America/New York,,,,false,,-20,=1+1
"""
SITES = ("c-1", "c-2")
JOIN = "--join-files join"


def run_import(site, text=SHEET, options=""):
    Path("sites.csv").write_text(text)
    return site.run(f"site import sites.csv {options}")


def stored(site):
    return {name: read_settings(site.ledger, name) for name in site.ledger.newest(SiteRecord)}


def join_token(name):
    return joinfile.voucher(joinfile.parse(Path(f"join/{name}.toml").read_text()))


def tokens(site):
    return {each.id for each in site.ledger.vouchers.values() if each.site in SITES}


def test_sites_are_created_and_a_repeat_signs_nothing(site):
    assert run_import(site) == 0
    assert stored(site) == {
        "c-1": {
            "timezone": "Europe/Berlin",
            "opens": "0 7 * * 1-6",
            "lasts": "13h",
            "address": "192.168.1.250",
            "dns": "true",
            "failure_timeout": "5s",
            "values.freezer": "-18",
            "values.greeting": "Hello, world",
        },
        "c-2": {"timezone": "America/New_York", "values.freezer": "-20", "values.greeting": "=1+1"},
    }
    heads = dict(site.ledger.heads)
    assert run_import(site) == 0
    assert site.ledger.heads == heads


def test_a_dry_run_and_a_refused_plan_change_nothing(site, monkeypatch):
    assert run_import(site, options=f"--dry-run {JOIN} -o json") == 0
    assert [(e["site"], e["action"]) for e in json.loads(site.out)] == [
        (name, "create") for name in SITES
    ]
    monkeypatch.setattr(terminal, "is_interactive", lambda: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: "n")
    assert run_import(site, options=JOIN) != 0
    assert not stored(site)
    assert not Path("join").exists()
    assert run_import(site, options="--yes") == 0
    assert stored(site)


def test_every_wrong_row_is_named_and_nothing_changes(site):
    rows = ("Clinics", "site,timezone,note", 'a,UTC,"two\nlines"', "b,Mars", "", "c d", "e,,#N/A")
    assert run_import(site, "\n".join(rows), JOIN) == 1
    places = [line.partition(" (")[0] for line in site.err.splitlines()[:-1]]
    assert places == ["row 4, column B", "row 6, column A", "row 7, column C"]
    assert not stored(site)
    assert not Path("join").exists()


@pytest.mark.parametrize(
    ("column", "cell"),
    [
        ("DB password", "hunter2"),
        ("erp", "https://shop:hunter2@erp.example"),
        ("address", "https://shop:hunter2@erp.example"),
        ("certificate", f"hunter2 BEGIN PRIVATE KEY {'A' * 5000}"),
    ],
)
def test_a_credential_is_refused_and_not_printed(site, column, cell):
    assert run_import(site, f"site,{column}\na,{cell}\n") == 1
    assert "row 2, column B" in site.err
    assert "hunter2" not in site.err + site.out.decode()
    assert not stored(site)


@pytest.mark.parametrize("row", ["a;8,94901E+18", "Total;7"])
def test_a_rounded_number_and_a_row_of_totals_are_refused(site, row):
    assert run_import(site, f"site;sim\n{row}\n") == 1


def test_the_csv_of_get_sites_imports_back_unchanged(site):
    run_import(site)
    texts = ("'=1", "+49;-1", "two\nlines", " padded ", " ", "#N/A")
    with open_fleet() as fleet:
        values = {f"note{number}": text for number, text in enumerate(texts)}
        site_changes.change(fleet, "c-2", {**values, "values.address": "High Street"})
    heads = dict(site.ledger.heads)
    assert site.run("get sites --csv") == 0
    exported = site.out.decode()
    assert ",'=1+1" in exported
    assert ",-18" in exported
    assert run_import(site, exported, "--clear-empty") == 0
    assert site.ledger.heads == heads


def test_empty_cells_and_missing_columns_and_rows_remove_nothing(site):
    run_import(site)
    before = stored(site)
    assert run_import(site, "site,freezer,dns\nc-1,,\n") == 0
    assert stored(site) == before
    assert "B2, C2" in site.err
    assert run_import(site, "site,freezer,dns\nc-1,,\n", "--clear-empty") == 0
    del before["c-1"]["values.freezer"], before["c-1"]["dns"]
    assert stored(site) == before


def test_the_plan_of_many_sites_is_short_and_names_each_new_value(site):
    keys = [f"meter{number}" for number in range(3)]
    rows = [f"s{number},{number},{number},{number}" for number in range(200)]
    assert run_import(site, "\n".join([f"site,{','.join(keys)}", *rows])) == 0
    assert len(site.err.splitlines()) < 10
    assert all(f"@{{{key}}}" in site.err for key in keys)


def test_a_file_above_the_limit_is_refused(site):
    assert run_import(site, SHEET + "\n" * site_import.FILE_BYTES_MAX) != 0
    assert not stored(site)


def test_join_files_are_private_and_a_repeat_adds_no_token(site):
    assert run_import(site, SHEET + "home\n", JOIN) == 0
    assert sorted(each.name for each in Path("join").iterdir()) == ["c-1.toml", "c-2.toml"]
    assert stat.S_IMODE(Path("join/c-1.toml").stat().st_mode) == 0o600
    assert (join_token("c-2").site, join_token("c-2").uses) == ("c-2", 2)
    first = {join_token(name).id for name in SITES}
    assert run_import(site, options=JOIN) == 0
    assert tokens(site) == first


@pytest.mark.parametrize("step", ["file", "submission"])
def test_an_interrupted_import_is_finished_by_a_repeat(site, monkeypatch, step):
    create = files.create
    submit = Fleet.submit_signed_documents

    def create_first(path, content):
        if path.name == "c-2.toml" and step == "file":
            raise KeyboardInterrupt
        create(path, content)

    def submit_no_token(fleet, drafts, *rest):
        if isinstance(drafts[0], Voucher):
            raise Unreachable("the hub is down")
        return submit(fleet, drafts, *rest)

    with monkeypatch.context() as faults:
        faults.setattr(files, "create", create_first)
        faults.setattr(Fleet, "submit_signed_documents", submit_no_token)
        assert run_import(site, options=JOIN) != 0
    first = join_token("c-1")
    assert run_import(site, options=JOIN) == 0
    assert tokens(site) == {first.id, join_token("c-2").id}


def test_a_revoked_join_file_is_reported_and_replaced_once_deleted(site):
    run_import(site, options=JOIN)
    revoked = join_token("c-1").id
    assert site.run(f"token revoke {revoked} --yes") == 0
    run_import(site, options=JOIN)
    assert "warning" in site.err
    Path("join/c-1.toml").unlink()
    assert run_import(site, options=JOIN) == 0
    assert "warning" not in site.err
    assert join_token("c-1").id != revoked


@pytest.mark.parametrize("folder", ["join", "sites.csv/join"])
def test_an_unusable_folder_is_refused_before_anything_is_signed(site, folder):
    Path("join").mkdir()
    assert site.run("token create --site elsewhere --file join/c-2.toml") == 0
    assert run_import(site, options=f"--join-files {folder}") != 0
    assert not stored(site)


def test_secrets_cover_the_sites_that_have_only_a_record_or_a_token(site):
    run_import(site)
    assert site.run("token create --site later") == 0
    assert site.run("secret generate shop/pw --site *") == 0
    assert "warning" not in site.err
    assert site.ledger.secrets.keys() == {f"shop/pw~{e}" for e in (*SITES, "home", "later")}
    Path("certificates").mkdir()
    for name in SITES:
        Path(f"certificates/{name}.pem").write_text(name)
    assert site.run("secret set shop/tls --from-folder certificates") == 0
    assert site.ledger.secrets.keys() >= {f"shop/tls~{name}" for name in SITES}
