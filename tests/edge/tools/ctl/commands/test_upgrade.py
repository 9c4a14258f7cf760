"""`edgectl upgrade` against a real hub in this process, with devices that only send reports."""

import hashlib
import itertools
import json
import shutil
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge import sealing
from edge.api.upgrades import UpgradeProgress
from edge.documents import schemas
from edge.documents.upgrades import ReleaseBlob, UpgradeStatus
from edge.tools.ctl import main
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.home import contexts, keys
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.upgrade import release_store, sources
from edge.tools.ctl.upgrade.release_store import LocalRelease
from edge.tools.image import releases as images
from edge.upgrades.releases import FEATURE, release_id
from tests.support import blob_hub, builders, offline_hub, upgrade_guide
from tests.support.debs import write_deb

pytestmark = pytest.mark.long
DEVICES = {name: builders.Device(name) for name in ("n1", "n2", "old")}


class Operator:
    """Runs edgectl, and reports for the devices."""

    def __init__(self, hub, folder, capsys):
        self.hub, self.folder, self.capsys = hub, folder, capsys
        self.sequence = itertools.count(1)

    def use_key(self, name):
        seeds = builders.signing_key(name).seed + builders.seed(f"open {name}")
        key = keys.generate("operator", name, None)
        key = replace(key, public=builders.signing_key(name).public, body=sealing.to_text(seeds))
        keys.write(contexts.context_folder("test") / "operator.key", key)

    def run(self, *words):
        self.capsys.readouterr()
        code = main.run(lambda: main.cli.main([*map(str, words)], "edgectl", standalone_mode=False))
        self.out, self.err = self.capsys.readouterr()
        print(self.out, self.err)  # noqa: T201 - for a failing test
        return code

    def start(self, code=b"new", *words, **fields):
        deb = write_deb(self.folder / "node.deb", code, **fields)
        return self.run("upgrade", "--package", deb, "--timeout", "1ms", *words)

    def report(self, name, *extra, **status):
        async def deliver():
            features = schemas.encode_capabilities(11, "0.2.9", [FEATURE, *extra] if status else [])
            kind = {"system": "package", "architecture": "amd64"}
            upgrade = UpgradeStatus(**{**kind, **status}) if status else None
            seq = next(self.sequence)
            offline_hub.report(
                self.hub.writer, DEVICES[name], seq, schemas=features, upgrade=upgrade
            )
            await self.hub.writer.run_scheduler()

        self.hub.run(deliver())

    def finish(self, name, state="committed", **more):
        running = release_id(self.signed.releases[0]) if state == "committed" else ""
        self.report(
            name, target=self.signed.target, state=state, attempts=1, release=running, **more
        )

    def complete(self, code):
        assert self.start(code) == 7
        self.finish("n1")
        self.finish("n2")

    @property
    def signed(self):
        return self.hub.writer.state.ledger.upgrade

    @property
    def canary(self):
        return self.signed.rollout.waves[0].nodes[0]

    @property
    def other(self):
        return "n1" if self.canary == "n2" else "n2"


@pytest.fixture
def operator(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("EDGE_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "hub").mkdir()
    with blob_hub.blob_hub(tmp_path / "hub", *DEVICES.values()) as hub:
        monkeypatch.setattr(time, "time", hub.clock)
        anchor, url = offline_hub.root_fingerprint(), f"https://127.0.0.1:{hub.port}"
        contexts.create_context("test", contexts.Context(builders.FLEET, anchor, url))
        contexts.use("test")
        with open_fleet() as fleet:
            fleet.record_in_trust_store(builders.signed(hub.writer.state.ledger.trust))
        made = Operator(hub, tmp_path, capsys)
        made.use_key("operator")
        made.report("n1", state="unaffected")
        made.report("n2", state="unaffected")
        made.report("old")
        yield made


def test_an_upgrade_is_uploaded_signed_and_watched_to_its_end(operator):
    assert operator.start() == 7
    image = release_id(operator.signed.releases[0])
    assert operator.hub.operator().query(images=[image]).images == (image,)
    operator.finish(operator.canary)
    assert operator.run("upgrade", "watch", "--timeout", "1ms") == 7
    assert operator.run("upgrade", "status") == 0
    assert len(operator.out.splitlines()) > 2
    assert operator.run("get", "nodes") == 0
    assert "0.2.9" in operator.out
    operator.finish(operator.other)
    assert operator.run("upgrade", "-o", "json", "watch") == 0
    assert json.loads(operator.out)["phase"] == "complete"
    assert "old" in operator.err
    assert operator.run("describe", "node", "n1") == 0
    assert image in operator.out


def test_a_dry_run_uploads_and_signs_nothing(operator):
    assert operator.start(b"new", "--dry-run", "-o", "json") == 0
    plan = json.loads(operator.out)
    assert (plan["releases"][0]["devices"], [*plan["left_out"]]) == (["n1", "n2"], ["old"])
    assert not operator.hub.operator().query(images=[plan["releases"][0]["release"]]).images
    assert operator.start(b"new", "--dry-run") == 0
    assert len(operator.out.splitlines()) > 2
    assert operator.signed is None


def test_equal_digests_sign_nothing(operator):
    operator.complete(b"new")
    assert (operator.start(b"new", "--timeout", "30s"), operator.signed.version) == (0, 1)


def test_a_release_that_all_its_devices_run_is_not_signed(operator):
    operator.start(b"new", "--dry-run", "-o", "json")
    running = json.loads(operator.out)["releases"][0]["release"]
    operator.report("n1", release=running)
    operator.report("n2", architecture="arm64")
    assert (operator.start(b"new"), operator.signed) == (0, None)
    assert operator.start(b"other", Architecture="arm64") == 7
    assert (operator.start(b"new", "--timeout", "30s"), operator.signed.version) == (0, 1)


def test_the_commands_and_files_of_the_guide_work(operator, monkeypatch):
    monkeypatch.chdir(operator.folder)
    for each in ("amd64", "arm64"):
        write_deb(operator.folder / f"tutti-node_0.7.0_{each}.deb", Architecture=each)
    command = upgrade_guide.commands("upgrade-packaged-devices")[-1]
    assert operator.run(*command, "--timeout", "1ms") == 7
    assert operator.run(*upgrade_guide.commands("after-a-rollback")[0]) == 0
    operator.report("n1", architecture="arm64")
    text = upgrade_guide.block("the-upgrade-file", "toml")
    (operator.folder / "upgrade.toml").write_text(text.replace("site=lab", "site=home"))
    assert operator.run("upgrade", "upgrade.toml", "--yes", "--timeout", "1ms") == 7
    assert operator.signed.rollout.window.zone == "Europe/Berlin"


def test_a_watch_ends_when_a_newer_upgrade_is_signed(operator, monkeypatch):
    operator.start()
    newer = UpgradeProgress(target=2, version=2, phase="complete")
    monkeypatch.setattr(HubClient, "get_upgrade_progress", lambda *_: (newer, ""))
    assert operator.run("upgrade", "watch") == 8


def test_doctor_only_warns_about_a_failure_that_an_abort_has_acknowledged(operator):
    operator.start()
    operator.finish(operator.canary, "failed", reason="no route")
    operator.run("upgrade", "abort", "--yes")
    operator.run("doctor", "-o", "json")
    levels = {each["level"] for each in json.loads(operator.out) if each["subject"] == "upgrade"}
    assert levels == {"warning"}


def test_a_failed_canary_fails_the_command_and_the_same_release_can_be_retried(operator):
    operator.start()
    operator.finish(operator.canary, "failed", reason="no route")
    assert operator.run("upgrade", "watch") == 6
    assert "no route" in operator.err
    assert operator.run("upgrade", "resume") == 1
    operator.run("get", "nodes")
    assert "no route" in operator.out
    operator.run("doctor", "-o", "json")
    assert {e["level"] for e in json.loads(operator.out) if e["subject"] == "upgrade"} == {
        "problem"
    }
    operator.start()
    assert (operator.signed.target, operator.signed.fallback) == (2, ())


def test_a_skipped_failure_never_exits_with_0(operator):
    operator.start()
    operator.finish(operator.canary)
    operator.finish(operator.other, "failed")
    assert operator.run("upgrade", "watch") == 6
    assert operator.run("upgrade", "resume") == 0
    assert operator.signed.skipped == (operator.other,)
    assert operator.run("upgrade", "watch") == 6


def test_a_second_upgrade_during_the_first_needs_confirmation(operator):
    operator.start(b"first")
    assert (operator.start(b"second"), operator.signed.target) == (1, 1)
    assert (operator.start(b"second", "--yes"), operator.signed.target) == (7, 2)
    assert operator.signed.fallback == ()


def test_pause_resume_and_promote_keep_the_target(operator):
    operator.start()
    assert operator.run("upgrade", "resume") == 1
    assert operator.run("upgrade", "pause") == 0
    assert operator.run("upgrade", "watch") == 6
    assert operator.run("upgrade", "resume") == operator.run("upgrade", "promote") == 0
    signed = operator.signed
    assert (signed.version, signed.target, signed.action, signed.wave > 0) == (4, 1, "run", True)


def test_undo_signs_the_previous_release_as_a_new_upgrade(operator):
    operator.complete(b"first")
    first = operator.signed.releases
    operator.complete(b"second")
    assert operator.run("upgrade", "undo", "--timeout", "1ms") == 7
    assert (operator.signed.target, operator.signed.releases) == (3, first)


@pytest.mark.parametrize("earlier", [b"", b"first"], ids=["installed", "upgraded"])
@pytest.mark.parametrize("content", [{"workloads": ("*",)}, {"replicas": {"web": 2}}])
def test_undo_to_release_0_6_waits_for_the_end_of_a_stop_or_scale(operator, earlier, content):
    if earlier:
        assert operator.start(earlier, **{"Tutti-Schema": "14"}) == 7
        operator.finish("n1")
        operator.finish("n2")
    operator.complete(b"second")
    signed = operator.signed
    order = builders.site_stop(**{"site": "", "workloads": (), **content})
    assert not operator.hub.submit(builders.deployment())
    assert not operator.hub.submit(order)
    assert (operator.run("upgrade", "undo", "--timeout", "1ms"), operator.signed) == (1, signed)
    assert not operator.hub.submit(builders.site_stop(2, site="", workloads=()))
    assert operator.run("upgrade", "undo", "--timeout", "1ms") == 7


def test_undo_of_the_first_upgrade_aborts_and_names_a_device_that_cannot_go_back(operator):
    operator.complete(b"first")
    assert operator.run("upgrade", "undo", "--timeout", "1ms") == 7
    assert (operator.signed.target, operator.signed.action) == (1, "abort")
    operator.finish("n1", "reverted", is_revert=True)
    operator.finish("n2", "blocked", is_revert=True, reason="slot b is damaged")
    assert operator.run("upgrade", "watch") == 6
    assert "n2: slot b is damaged" in operator.err.splitlines()[-1]
    assert operator.run("upgrade", "resume") == 0
    assert (operator.signed.action, operator.signed.skipped) == ("abort", ("n2",))


def test_an_abort_succeeds_once_no_device_runs_the_release(operator):
    operator.start()
    assert operator.run("upgrade", "abort") == 0
    assert (operator.start(), operator.signed.target) == (7, 3)


@pytest.mark.parametrize(
    "fields", [{"Architecture": "arm64"}, {"Version": "99.0"}, {"Tutti-Schema": "99"}]
)
def test_a_release_for_no_device_or_newer_than_the_hub_is_not_signed(operator, fields):
    assert (operator.start(**fields), operator.signed) == (1, None)


def test_an_operator_with_a_scope_is_refused(operator):
    operator.use_key("red")
    assert (operator.start(), operator.signed) == (4, None)


@pytest.mark.parametrize("command", ["undo", "start"])
def test_nothing_of_a_removed_operators_upgrade_is_signed_again_unseen(operator, command):
    trust, thief = operator.hub.writer.state.ledger.trust, builders.operator("thief")
    operators = (*trust.operators, thief)
    assert not operator.hub.submit(replace(trust, version=trust.version + 1, operators=operators))
    operator.start()
    stolen = replace(operator.signed, version=2, action="pause", fallback=(builders.release(),))
    assert not operator.hub.submit(stolen, builders.signing_key("thief"))
    assert operator.run("upgrade", "watch") == 6  # this machine has now accepted it
    assert not operator.hub.submit(replace(trust, version=trust.version + 2))
    assert operator.run("upgrade", "resume") == 4
    if command == "undo":
        operator.run("upgrade", "undo", "--timeout", "1ms")
        assert (operator.signed.target, operator.signed.action) == (1, "abort")
    else:
        operator.start(b"new", "--yes")
        assert operator.signed.target == 3
    assert not operator.signed.fallback


def test_a_forged_previous_upgrade_is_not_signed_again(operator, monkeypatch):
    forged = builders.signed(builders.upgrade(5), builders.STRANGER)
    monkeypatch.setattr(HubClient, "list_signed_documents", lambda *_: iter([forged]))
    progress = UpgradeProgress(target=5, version=5, phase="running")
    monkeypatch.setattr(HubClient, "get_upgrade_progress", lambda *_: (progress, ""))
    assert (operator.run("upgrade", "pause"), operator.signed) == (3, None)


def test_without_arguments_the_hubs_package_must_have_edgectls_digest(operator, monkeypatch):
    monkeypatch.setattr(sources, "CHECKSUMS_PATH", operator.folder / "SHA256SUMS")
    assert operator.run("upgrade") == 1
    name = "tutti-node_0.3.0~dev0_amd64.deb"
    content = write_deb(operator.folder / name).read_bytes()
    sources.CHECKSUMS_PATH.write_text(f"{hashlib.sha256(content).hexdigest()}  {name}\n")
    assert operator.run("upgrade") == 1
    (operator.folder / "hub/packages").mkdir()
    monkeypatch.setattr(operator.hub.api.packages, "folders", (operator.folder / "hub/packages",))
    served = write_deb(operator.folder / "hub/packages" / name, b"other")
    assert (operator.run("upgrade"), operator.signed) == (4, None)
    served.write_bytes(content)
    dry_run, upgrade, _ = upgrade_guide.commands("upgrade-packaged-devices")
    assert (operator.run(*dry_run), operator.signed) == (0, None)
    assert (operator.run(*upgrade, "--timeout", "1ms"), operator.signed.target) == (7, 1)


def image(folder, content, **options):
    path = folder / hashlib.sha256(content).hexdigest()
    path.write_bytes(content)
    blob = ReleaseBlob(name="root", digest=f"sha256:{path.name}", size=len(content))
    release = builders.release(system="shop", blobs=(blob,), options=options)
    return LocalRelease(release, {"root": path})


def test_an_image_is_a_delta_against_the_card_and_skips_a_small_slot(operator, monkeypatch):
    card = image(operator.folder, blob_hub.noise(1, 1 << 20), ssh="true")
    new = image(operator.folder, blob_hub.noise(1, 1 << 20) + b"fix")
    card_id = release_id(card.release)
    monkeypatch.setattr(images, "build_release", lambda *_: new)
    monkeypatch.setattr(release_store, "find_cached_release", {card_id: card}.get)
    operator.report("n1", system="shop", release=card_id, capacity=2 << 20)
    operator.report("n2", system="shop", release=card_id, capacity=1 << 20)
    file = operator.folder / "upgrade.toml"
    file.write_text('[system.shop]\nrecipe = "debian-amd64"\n')
    assert operator.run("upgrade", file, "--dry-run", "-o", "json") == 0
    (plan,) = json.loads(operator.out)["releases"]
    assert (plan["devices"], plan["reboots"], len(plan["loses"])) == (["n1"], True, 1)
    assert plan["download_bytes"] < 10_000
    assert operator.run("upgrade", file, "--timeout", "1ms") == 7
    assert operator.hub.operator().query(images=[card_id]).images == (card_id,)
    assert operator.signed.skipped == ("n2",)


def build_debian(operator, monkeypatch, debian):
    built = image(operator.folder, debian.encode(), boot="systemd-boot", debian=debian)
    monkeypatch.setattr(images, "build_release", lambda *_: built)
    return built


@pytest.mark.parametrize("command", ["undo", "start"])
def test_a_command_fails_if_a_device_has_committed_a_later_debian_release(
    operator, monkeypatch, command
):
    file = operator.folder / "upgrade.toml"
    file.write_text('[system.shop]\nrecipe = "debian-amd64"\n')
    operator.report("n1", system="shop")
    for debian in ("12", "13"):
        built = build_debian(operator, monkeypatch, debian)
        assert operator.start(b"same", file) == 7
        status = {"target": operator.signed.target, "state": "committed", "attempts": 1}
        running = release_id(built.release)
        operator.report("n1", f"debian/{debian}", system="shop", release=running, **status)
        operator.finish("n2")
        assert operator.run("upgrade", "watch") == 0
    if command == "undo":
        assert operator.run("upgrade", "undo", "--timeout", "30s") == 6
    else:
        build_debian(operator, monkeypatch, "12")
        assert operator.start(b"same", file) == 6
        assert any("n1" in line and "`debian`" in line for line in operator.err.splitlines())
    assert "n1" in operator.err.splitlines()[-1]


@pytest.mark.parametrize(
    ("architecture", "boot", "features", "expected"),
    [
        ("amd64", "systemd-boot", ["boot-counter/initrd"], {"n1": "detected"}),
        ("arm64", "systemd-boot", [], {"n1": "possible"}),
        ("arm64", "systemd-boot", ["boot-counter/loader"], {}),
        ("amd64", "systemd-boot", [], {}),
        ("arm64", "tryboot", [], {}),
    ],
)
def test_the_plan_warns_of_firmware_that_cannot_count_boot_attempts(
    operator, monkeypatch, *, architecture, boot, features, expected
):
    built = image(operator.folder, b"new", boot=boot)
    new = LocalRelease(replace(built.release, architecture=architecture), built.files)
    monkeypatch.setattr(images, "build_release", lambda *_: new)
    operator.report("n1", *features, system="shop", architecture=architecture)
    file = operator.folder / "upgrade.toml"
    file.write_text(f'[system.shop]\nrecipe = "debian-{architecture}"\n')
    assert operator.run("upgrade", file, "--dry-run") == 0
    assert ("initrd" in operator.out + operator.err) == bool(expected)
    assert operator.run("upgrade", file, "--dry-run", "-o", "json") == 0
    assert json.loads(operator.out).get("limited_rollback", {}) == expected


@pytest.mark.parametrize(
    ("settings", "removed", "expected"),
    [
        ("", "no such line", set()),
        ("", "boot-counter", {"boot-counter"}),
        ("", "boot-watchdog", {"boot-watchdog", "boot-counter"}),
        ("firmware = true", "no such line", {"U-Boot"}),
    ],
)
def test_a_system_that_cannot_roll_back_a_boot_gets_a_warning(
    operator, monkeypatch, settings, removed, expected
):
    recipes = shutil.copytree(Path(__file__).parents[5] / "firmware-images", operator.folder / "r")
    hook = recipes / "common/hooks/essential"
    hook.write_text("\n".join(e for e in hook.read_text().splitlines() if removed not in e))
    built = image(operator.folder, b"new", boot="systemd-boot")
    new = LocalRelease(replace(built.release, architecture="arm64"), built.files)
    monkeypatch.setattr(images, "build_release", lambda *_: new)
    operator.report("n1", "boot-counter/loader", system="shop", architecture="arm64")
    file = operator.folder / "upgrade.toml"
    file.write_text(f'[system.shop]\nrecipe = "debian-arm64"\n{settings}')
    assert operator.run("upgrade", file, "--dry-run", "--recipes", recipes) == 0
    assert {e for e in ("boot-counter", "boot-watchdog", "U-Boot") if e in operator.err} == expected


def test_the_plan_warns_of_the_weaker_gate_of_an_earlier_release(operator, monkeypatch):
    built = image(operator.folder, b"new")
    monkeypatch.setattr(images, "build_release", lambda *_: built)
    for name in ("n1", "n2"):
        operator.report(name, system="shop")
    file = operator.folder / "upgrade.toml"
    file.write_text('[system.shop]\nrecipe = "debian-amd64"\n')
    assert operator.run("upgrade", file, "--dry-run") == 0
    assert "tunnel" in operator.out + operator.err
