"""No command separates a replica from its data, unless it has ``--leave-data``."""

import json
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.api.deployments import Status
from edge.errors import ImageError
from edge.model import VolumeStatus
from edge.tools.ctl.fleet import prefetch
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.release.image_lookup import ReleaseImages
from edge.tools.ctl.waiting import watch
from tests.support import deploying_site, scripted_site
from tests.support.scripted_site import DB

pytestmark = pytest.mark.slow
bare_site = deploying_site.site
IMAGE = 'image = "registry.example/db:1"\n'
DATA = 'volumes = ["data:/data"]\n'
ANONYMOUS = "db-1-data-5f68d8c6-1"
ON_N2 = 'require = { at = "two" }\n'


@pytest.fixture
def site(bare_site, monkeypatch):
    """Return a site whose commands return as soon as they have signed."""
    monkeypatch.setattr(watch, "wait_for_revision", lambda *_, **__: Status(name="shop", version=0))
    scripted_site.skip_order_waits(monkeypatch)
    monkeypatch.setattr(watch, "wait_for_deletion", lambda *_: None)
    monkeypatch.setattr(prefetch, "prefetch_deploy_requests", lambda _: None)  # once per process
    assert bare_site.run("node approve n2") == 0
    bare_site.report("n2")
    assert bare_site.run("node label n1 at=one disk=ssd") == 0
    assert bare_site.run("node label n2 at=two") == 0
    Path("fleet").mkdir()
    return bare_site


@pytest.fixture
def has_image_volume(monkeypatch):
    monkeypatch.setattr(deploying_site.AnyImage, "declared_volume_paths", lambda *_: ("/data",))


def write(settings, name="db", top=""):
    text = f'name = "shop"\n{top}[workload.{name}]\n{IMAGE}{settings}'
    Path("fleet/shop.toml").write_text(text)


def deploy(site, settings, name="db", *, top="", options=""):
    write(settings, name, top)
    return site.run(f"deploy fleet/shop.toml --yes {options}")


def stored(volume="data", slot=DB, **more):
    return VolumeStatus(deployment="shop", volume=volume, slot=slot, **more)


def start_database(site, settings=DATA, volume=None):
    assert deploy(site, settings) == 0
    assert devices(site) == {DB: "n1"}
    site.report("n1", DB, volumes=(volume or stored(),))


def start_anonymous(site):
    start_database(site, "", stored(ANONYMOUS, from_image=True))


def devices(site):
    with open_fleet() as fleet:
        return {row.slot: row.node for row in fleet.snapshot.replicas() if row.wanted and row.node}


def assert_refused(site, code, revision=1):
    assert (code, site.revision.version) == (1, revision)
    assert "--leave-data" in site.err


EDITS = {
    "require": (DATA + ON_N2, "db"),
    "require-and-rename": (DATA + ON_N2, "pg"),
    "every": (f'{DATA}every = "at=two"\n', "db"),
    "volume": ('volumes = ["other:/data"]\n', "db"),
    "volume-and-rename": ('volumes = ["other:/data"]\n', "pg"),
    "path": ('volumes = ["data:/dta"]\n', "db"),
    "path-and-rename": ('volumes = ["data:/dta"]\nenv = { A = "1" }\n', "pg"),
    "no-volume": ("", "db"),
    "host-folder": ('volumes = ["/srv/db:/data"]\n', "db"),
}


@pytest.mark.parametrize("edit", EDITS)
@pytest.mark.parametrize("before", ["", "stop shop"])
def test_an_edit_that_leaves_the_data_needs_the_option(site, edit, before):
    start_database(site)
    if before:
        assert site.run(before) == 0
        site.report("n1", volumes=(stored(),))
    revision = site.revision.version
    assert_refused(site, deploy(site, *EDITS[edit]), revision)
    assert site.run("plan fleet/shop.toml -o json") == 0
    assert any("--leave-data" in each for each in json.loads(site.out)["warnings"])
    assert deploy(site, *EDITS[edit], options="--leave-data") == 0
    assert site.revision.version == revision + 1


@pytest.mark.parametrize("edit", ["require", "volume"])
def test_a_deleted_deployment_keeps_its_claim(site, edit):
    start_database(site)
    assert site.run("delete shop --yes") == 0
    site.report("n1", volumes=(stored(),))
    assert deploy(site, *EDITS[edit]) == 1
    assert "shop" not in site.ledger.deployments
    assert deploy(site, DATA, "pg") == 0
    assert devices(site) == {"shop/pg.1": "n1"}


@pytest.mark.parametrize(
    ("settings", "name"),
    [
        (DATA, "pg"),
        (f'{DATA}every = "*"\n', "db"),
        (f'{DATA}every = "site"\n', "db"),
        (f"{DATA}replicas = 2\n", "db"),
        (f'{DATA}require = {{ at = "one" }}\n', "db"),
        ('volumes = ["data:/data", "logs:/logs"]\n', "db"),
        (f'volumes = ["data:/data:cache"]\n{ON_N2}', "db"),
    ],
)
def test_an_edit_that_keeps_the_data_is_signed(site, settings, name):
    start_database(site)
    assert deploy(site, settings, name) == 0


@pytest.mark.parametrize("settings", ["", 'volumes = ["other:/data"]\n'])
def test_a_cache_may_be_left(site, settings):
    start_database(site, 'volumes = ["data:/data:cache"]\n')
    assert deploy(site, settings + ON_N2) == 0
    site.confirm_switches()
    assert devices(site) == {DB: "n2"}


@pytest.mark.parametrize(("size", "code"), [(100, 0), (0, 1)])
def test_a_volume_that_was_filled_by_hand_may_replace_another(site, size, code):
    site.listed = {"n1": [{"deployment": "shop", "volume": "other", "size": size}]}
    start_database(site)
    site.report("n1", DB, volumes=(stored(), stored("other", slot="")))
    assert deploy(site, *EDITS["volume"]) == code


def test_the_option_moves_the_replica_and_the_file_then_counts_as_unchanged(site):
    start_database(site)
    write(DATA + ON_N2)
    assert_refused(site, site.run("apply fleet --yes"))
    assert f"edgectl move {DB} --to n2" in site.err
    assert site.run("apply fleet --leave-data") == 0
    assert devices(site) == {DB: "n2"}
    site.report("n1", volumes=(stored(),))
    site.report("n2", DB, term=2)
    assert (site.run("apply fleet"), site.revision.version) == (0, 2)
    assert deploy(site, f'{DATA}{ON_N2}env = {{ A = "1" }}\n') == 0


def test_together_does_not_take_a_member_from_its_data(site):
    both = f'{DATA}[workload.files]\n{IMAGE}volumes = ["files:/files"]\n'
    assert deploy(site, both) == 0
    for slot, node in devices(site).items():
        site.report(node, slot, volumes=(stored("data" if slot == DB else "files", slot),))
    assert_refused(site, deploy(site, both, top="together = true\n"))
    assert "edgectl move" in site.err
    assert deploy(site, both, top="together = true\n", options="--leave-data") == 0
    site.confirm_switches()
    assert len(set(devices(site).values())) == 1


def test_an_undo_does_not_return_to_the_device_without_the_data(site):
    start_database(site, f'{DATA}require = {{ at = "one" }}\n')
    assert deploy(site, DATA + ON_N2, options="--leave-data") == 0
    site.report("n1", volumes=(stored(),))
    site.report("n2", DB, term=2)
    assert_refused(site, site.run("rollout undo shop --yes"), 2)
    assert site.run("rollout undo shop --leave-data") == 0
    assert devices(site) == {DB: "n1"}


def test_an_undo_does_not_unmount_a_volume(site):
    assert deploy(site, "") == 0
    start_database(site)
    assert_refused(site, site.run("rollout undo shop --yes"), 2)


@pytest.mark.parametrize("command", ["start shop", "scale shop 1"])
def test_a_start_does_not_follow_labels_that_changed_meanwhile(site, command, monkeypatch):
    start_database(site, f'{DATA}require = {{ disk = "ssd" }}\n')
    with monkeypatch.context() as old_device:
        scripted_site.sign_stops_as_revisions(old_device)
        assert site.run("stop shop") == 0
    for line in ("node label n2 disk=ssd", "node label n1 disk-"):
        site.report("n1", volumes=(stored(),))
        assert site.run(line) == 0
    assert_refused(site, site.run(f"{command} --yes"), 2)
    assert site.run(f"{command} --leave-data") == 0
    assert devices(site) == {DB: "n2"}


def test_a_label_does_not_evict_a_stopped_replica(site):
    start_database(site, f'{DATA}require = {{ disk = "ssd" }}\n')
    assert site.run("stop shop") == site.run("node label n2 disk=ssd") == 0
    assert_refused(site, site.run("node label n1 disk- --yes"))


def test_a_scale_does_not_follow_labels_that_changed_meanwhile(site):
    start_database(site, f'{DATA}require = {{ disk = "ssd" }}\n')
    assert deploy(site, f'{DATA}require = {{ disk = "ssd" }}\nreplicas = 0\n') == 0
    for line in ("node label n2 disk=ssd", "node label n1 disk-"):
        site.report("n1", volumes=(stored(),))
        assert site.run(line) == 0
    assert_refused(site, site.run("scale shop 1 --yes"), 2)
    assert site.run("scale shop 1 --leave-data") == 0
    assert (devices(site), site.revision.version) == ({DB: "n2"}, 2)


def test_a_start_waits_for_a_cordoned_device(site):
    start_database(site)
    for line in ("node cordon n1", "stop shop", "start shop"):
        site.run(line)
        site.report("n1", volumes=(stored(),))
    assert "n2" not in devices(site).values()


@pytest.mark.parametrize("command", ["node label n1 disk=hdd", "apply fleet"])
def test_a_label_does_not_evict_a_replica(site, command):
    start_database(site, f'{DATA}require = {{ disk = "ssd" }}\n')
    assert site.run("node label n2 disk=ssd") == 0
    Path("fleet/fleet.toml").write_text('[node.n1]\nlabels = { disk = "hdd" }\n')
    assert_refused(site, site.run(f"{command} --yes"))
    assert f"edgectl move {DB} --to n2" in site.err
    assert site.settings().labels["disk"] == "ssd"
    assert site.run(f"{command} --leave-data") == 0
    assert devices(site) == {DB: "n2"}


def test_a_label_and_its_constraint_may_change_together(site):
    start_database(site, f'{DATA}require = {{ disk = "ssd" }}\n')
    Path("fleet/fleet.toml").write_text('[node.n1]\nlabels = { disk = "hdd" }\n')
    write(f'{DATA}require = {{ disk = "hdd" }}\n')
    assert site.run("apply fleet") == 0


def test_reattach_does_not_leave_newer_data(site):
    start_database(site)
    assert deploy(site, DATA + ON_N2, options="--leave-data") == 0
    site.report("n1", volumes=(stored(),))
    site.report("n2", DB, term=2)
    assert deploy(site, DATA) == 0
    site.report("n2", DB, term=2)
    site.listed = {"n1": [{"deployment": "shop", "volume": "data"}]}
    assert_refused(site, site.run("volumes reattach shop/data@n1 --yes"), 3)
    assert site.run("volumes reattach shop/data@n1 --leave-data") == 0
    assert devices(site) == {DB: "n1"}


@pytest.mark.usefixtures("has_image_volume")
@pytest.mark.parametrize(("settings", "name"), [("", "pg"), (DATA, "db"), ('every = "*"\n', "db")])
def test_an_anonymous_volume_is_kept_by_the_printed_line(site, settings, name):
    start_anonymous(site)
    assert_refused(site, deploy(site, settings, name))
    line = re.search(r"volumes = \[.*?\]", site.err)[0]
    assert line == f'volumes = ["{ANONYMOUS}:/data"]'
    assert deploy(site, settings.replace(DATA, "") + line, name) == 0
    site.confirm_switches()
    assert "n1" in devices(site).values()


@pytest.mark.usefixtures("has_image_volume")
@pytest.mark.parametrize(
    "settings", ['env = { A = "1" }\n', 'tmpfs = ["/data"]\n', 'volumes = ["c:/data:cache"]\n']
)
def test_an_anonymous_volume_may_be_kept_or_declared_disposable(site, settings):
    start_anonymous(site)
    assert deploy(site, settings) == 0


@pytest.mark.usefixtures("has_image_volume")
@pytest.mark.parametrize(
    "settings", ['order = "start-first"\n', "[rollout]\nmax_unavailable = 0\n"]
)
def test_updates_do_not_overlap_on_an_anonymous_volume(site, settings):
    start_anonymous(site)
    health = 'health = { tcp = ":80" }\nenv = { A = "1" }\n'
    assert_refused(site, deploy(site, health + settings))
    assert deploy(site, f'{health}tmpfs = ["/data"]\n{settings}') == 0


@pytest.mark.usefixtures("has_image_volume")
def test_an_overlap_from_an_earlier_release_is_kept_and_listed_by_doctor(site):
    settings = 'health = { tcp = ":80" }\norder = "start-first"\n'
    assert deploy(site, settings, options="--leave-data") == 0
    site.report("n1", DB, volumes=(stored(ANONYMOUS, from_image=True),))
    assert (deploy(site, settings), site.revision.version) == (0, 1)
    site.run("doctor -o json")
    assert any("VOLUME" in str(e) for e in json.loads(site.out) if e["subject"] == "defaults")


@pytest.mark.usefixtures("has_image_volume")
def test_a_mistyped_path_does_not_hide_the_volume(site):
    start_database(site)
    assert_refused(site, deploy(site, 'volumes = ["data:/dta"]\n'))


@pytest.mark.usefixtures("has_image_volume")
def test_a_release_does_not_overlap_on_an_anonymous_volume(site):
    settings = 'health = { tcp = ":80" }\norder = "start-first"\n'
    assert deploy(site, settings, options="--leave-data") == 0
    images = {"db": replace(site.revision.workloads[0].image, tag="2")}
    with open_fleet() as fleet, pytest.raises(ImageError, match="/data"):
        ReleaseImages(fleet).check_volumes(site.revision, images)


def compose(site, text, folder="shop", image="db"):
    Path(folder).mkdir(parents=True, exist_ok=True)
    service = f"services:\n  db:\n    image: registry.example/{image}:1\n"
    Path(folder, "compose.yaml").write_text(service + text)
    return site.run(f"deploy {folder}/compose.yaml --yes")


@pytest.mark.parametrize(
    "text",
    [
        "    volumes: [data:/data]\nvolumes: {data: {external: true}}\n",
        "    volumes: [./data:/data]\n",
        "    volumes: [../data:/data]\n",
        "    volumes: [~/data:/data]\n",
    ],
)
def test_compose_data_that_is_not_sent_needs_its_volume(site, text):
    Path("shop/data").mkdir(parents=True)
    with Path("shop/data/large").open("wb") as file:
        file.truncate(65 * 2**20)
    assert compose(site, text) == 1
    assert "shop" not in site.ledger.deployments
    assert re.search(r"edgectl cp .*--archive \S+ volume/shop/data@n1:/", site.err)
    site.report("n2", volumes=(stored(slot=""),))
    assert compose(site, text) == 0
    assert devices(site) == {DB: "n2"}


@pytest.mark.parametrize(
    "text",
    [
        "  app:\n    image: registry.example/PROJECT:1\n",
        "    volumes: [data:/PROJECT]\nvolumes: {data: {}}\n",
    ],
)
def test_projects_that_share_an_image_do_not_replace_each_other(site, text):
    assert compose(site, text.replace("PROJECT", "wiki"), "wiki/shop") == 0
    assert compose(site, text.replace("PROJECT", "photos"), "photos/shop") == 1
    assert site.revision.version == 1


def test_a_folder_does_not_lend_its_name_to_another_project(site):
    assert compose(site, "", "wiki/shop", "wiki") == 0
    assert (compose(site, "", "photos/shop", "photos"), site.revision.version) == (1, 1)
    assert "name:" in site.err
    assert compose(site, "    command: [serve]\n", "copy/shop", "wiki") == 0
    assert compose(site, "name: shop\n", "photos/shop", "photos") == 0


@pytest.mark.parametrize("settings", [DATA, f'{DATA}every = "site"\n'])
def test_scale_does_not_multiply_a_single_writer(site, settings):
    assert deploy(site, settings) == 0
    assert site.run("scale shop/db 2 --yes --leave-data") == 1
    assert site.revision.version == 1
    assert all(each in site.err for each in ("replicas = 2", ":cache"))
    assert site.run("stop shop") == 0
    assert site.run("scale shop/db 2 --yes") == 1
    assert site.run("scale shop/db 1 --yes") == 0


def test_scale_does_not_multiply_a_writer_that_only_its_device_reports(site):
    start_anonymous(site)
    assert site.run("scale shop/db 2 --yes") == 1


@pytest.mark.parametrize(
    "settings",
    [f"{DATA}replicas = 2\n", 'volumes = ["data:/data:cache"]\n', 'volumes = ["data:/data:ro"]\n'],
)
def test_scale_multiplies_what_is_no_single_writer(site, settings):
    assert deploy(site, settings) == 0
    assert site.run("scale shop/db 3 --yes") == 0


def test_a_start_on_a_cordoned_device_names_the_remedy_that_keeps_the_data(site, monkeypatch):
    scripted_site.sign_stops_as_revisions(monkeypatch)
    start_database(site)
    assert site.run("node cordon n1") == site.run("stop shop") == 0
    site.report("n1", volumes=(stored(),))
    site.run("start shop")
    assert "edgectl node uncordon n1" in site.err
