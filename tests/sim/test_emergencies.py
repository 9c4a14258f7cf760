"""``--now`` frees one revision, or one version of a secret, from windows and busy replicas."""

import math
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge import documents, envelope
from edge.documents import Control
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import fleet
from edge.tools.sim.simulation import Simulation
from edge.trust import Ledger
from tests.sim import commands
from tests.sim.combined import edgectl
from tests.sim.combined.manifests import Table
from tests.sim.commands import deploy, run, write
from tests.sim.inspection_lines import finish
from tests.sim.sites import (
    QUICK,
    app,
    builds,
    builds_of,
    hold,
    label,
    newest,
    on,
    output_of,
    phase,
    sites,
    starts_at,
    submit,
    three_sites,
)
from tests.support import deploy_keys

world = commands.world
__all__ = ["world"]
long = pytest.mark.long
WAVES = QUICK | {"waves_by": "site", "waves": ["site=a", "site=b", "100%"]}
CLOSES_AT = 90.0
WEEKLY = WAVES | {"window": {"opens": "0 8 * * *", "lasts": "90s"}}
"""A simulation starts at 08:00 UTC."""
BUSY = {"busy": {"tcp": ":81", "at_most": "12h", "updates": True}}


def command(world: Simulation, line: str, timeout: int = 60) -> int:
    return run(world, f"{line} --yes --timeout {timeout}s")


def close_window_after_two_builds(world: Simulation, **settings: object) -> None:
    for build in (1, 2):
        assert deploy(world, {"web": app(build) | settings}, rollout=WEEKLY) == ExitCode.OK
    world.run(CLOSES_AT + 5)


def make_all_busy(world: Simulation) -> None:
    for node in world.nodes.values():
        node.containers.busy_until = math.inf


def everywhere(build: int) -> dict[str, str]:
    return dict.fromkeys("abc", str(build))


@three_sites
def test_undo_now_does_not_wait_for_the_next_window(world) -> None:
    close_window_after_two_builds(world)
    assert command(world, "rollout undo shop --now") == ExitCode.OK
    assert builds(world) == everywhere(1)


@long
@sites(a=2, b=2, c=2, d=1)
def test_undo_now_reaches_every_online_site_while_all_are_closed_and_busy(world) -> None:
    label(world, n1="camera", n2="store", n3="camera", n4="store", n5="camera", n6="store")
    label(world, n7="camera")
    rollout = WAVES | {
        "healthy_for": "8h",
        "progress_deadline": "9h",
        "max_unavailable": 1,
        "window": {"opens": "@{opens}", "lasts": "1m"},
    }
    values = {"opens": "0 2 * * 0", "site": {"b*": {"opens": "0 3 * * 6"}}}

    def workloads(build: int) -> Table:
        return {"db": app(build), "infer": on("camera", build, needs=["db"]) | BUSY}

    for build in (1, 2):
        assert deploy(world, workloads(build), rollout=QUICK) == ExitCode.OK
    assert deploy(world, workloads(2), rollout=rollout, values=values) == ExitCode.OK
    make_all_busy(world)
    world.nodes["n7"].cut_power()
    world.run_for(70)
    assert command(world, "rollout undo shop --to 1 --now", 45) == ExitCode.TIMED_OUT  # it bakes
    assert builds_of(world, "infer") == {"n1": "1", "n3": "1", "n5": "1"}
    assert set(builds_of(world, "db").values()) == {"1"}
    world.nodes["n7"].boot()
    assert builds_of(world.run_for(90), "infer")["n7"] == "1"


@long
@three_sites
@pytest.mark.parametrize("freeing", ["rollout undo shop --now", "rollout undo shop --to 1 --now"])
def test_now_finishes_an_undo_that_already_waits(world, freeing) -> None:
    close_window_after_two_builds(world, **BUSY)
    make_all_busy(world)
    assert command(world, "rollout undo shop", 10) == ExitCode.TIMED_OUT
    assert builds(world) == everywhere(2)
    assert command(world, freeing) == ExitCode.OK
    assert (builds(world), newest(world).version) == (everywhere(1), 3)


@long
@three_sites
def test_undo_now_does_not_guess_whether_a_repeated_revision_is_the_good_one(world) -> None:
    close_window_after_two_builds(world)
    submit(world, {"web": app(1)}, rollout=WEEKLY)
    assert command(world, "rollout undo shop --now") == ExitCode.FAILURE
    assert (builds(world.run_for(20)), newest(world).version) == (everywhere(2), 3)


@long
@three_sites
def test_deploy_now_frees_a_waiting_revision_and_the_next_one_waits_again(world) -> None:
    close_window_after_two_builds(world, **BUSY)
    make_all_busy(world)
    submit(world, {"web": app(3) | BUSY}, rollout=WEEKLY)
    assert command(world, "deploy shop.toml --now") == ExitCode.OK
    assert (builds(world), newest(world).version) == (everywhere(3), 3)
    submit(world, {"web": app(4) | BUSY}, rollout=WEEKLY)
    assert (builds(world.run_for(30)), phase(world)) == (everywhere(3), "waiting")


@long
@three_sites
def test_deploy_now_keeps_the_waves(world) -> None:
    close_window_after_two_builds(world)
    submit(world, {"web": app(3, "crash")}, rollout=WEEKLY)
    assert command(world, "deploy shop.toml --now") == ExitCode.ROLLOUT_FAILED
    assert {e.node for e in world.container_runs if e.workload.env["BUILD"] == "3"} == {"n1"}


@long
@three_sites
def test_now_keeps_a_pause_and_outlasts_it(world) -> None:
    close_window_after_two_builds(world)
    submit(world, {"web": app(3)}, rollout=WEEKLY)
    assert run(world, "rollout pause shop --yes") == ExitCode.OK
    assert command(world, "deploy shop.toml --now", 15) == ExitCode.TIMED_OUT
    assert builds(world) == everywhere(2)
    assert run(world, "rollout resume shop --yes") == ExitCode.OK
    assert builds(world.run_for(40)) == everywhere(3)


@long
@three_sites
def test_undo_now_keeps_holds_and_stops(world) -> None:
    rollout = WEEKLY | {"waves": ["site=a", "100%"]}
    for build in (1, 2):
        assert deploy(world, {"web": app(build)}, rollout=rollout) == ExitCode.OK
    assert hold(world, "b") == ExitCode.OK
    assert run(world, "stop shop --site c --yes") == ExitCode.OK
    world.run(CLOSES_AT + 5)
    assert command(world, "rollout undo shop --now") == ExitCode.OK
    assert builds(world.run_for(20)) == {"a": "1", "b": "2"}


@long
@sites(a=1)
@pytest.mark.parametrize("settings", [{}, {"rollout": QUICK}], ids=["at-once", "rollout"])
def test_now_restarts_a_busy_replica_once(world, settings) -> None:
    def web(build: int) -> Table:
        return {"web": app(build) | BUSY | {"secrets": {"token": "$TOKEN"}}}

    def set_token(value: str, options: str = "") -> int:
        Path("value").write_text(value)
        assert run(world, f"secret set shop/token --from-file value --yes {options}") == ExitCode.OK
        return starts_at(world.run_for(25), "a")

    set_token("first")
    assert deploy(world, web(1), **settings) == ExitCode.OK
    make_all_busy(world)
    assert [set_token("second"), set_token("third", "--now"), set_token("fourth")] == [1, 2, 2]
    submit(world, web(2), **settings)
    assert builds(world.run_for(20)) == {"a": "1"}
    assert command(world, "deploy shop.toml --now") == ExitCode.OK
    assert builds(world) == {"a": "2"}


@long
@three_sites
@pytest.mark.parametrize("kind", ["replayed", "other-content", "signed-by-hub"])
def test_device_keeps_its_window_whatever_control_the_hub_shows(world, monkeypatch, kind) -> None:
    close_window_after_two_builds(world)
    assert command(world, "rollout undo shop --now") == ExitCode.OK
    submit(world, {"web": app(3)}, rollout=WEEKLY)
    state = world.hub.state
    control: Control = state.ledger.controls["shop"]
    control = replace(control, version=control.version + 1, target=newest(world).version)
    if kind == "other-content":  # as if the hub had put a release in the place of the revision
        assert not world.hub.submit(documents.sign(control, fleet.signing_key("operator")))
    elif kind == "signed-by-hub":
        digest = state.ledger.heads["deployment/shop"].digest
        forged = replace(control, emergency=replace(control.emergency, revision=digest))
        signed = documents.sign(forged, fleet.signing_key("hub"))
        assert world.hub.submit(signed)
        world.nodes["n1"].daemon.agent.receive(envelope.bundle([signed]))
    honest = Ledger.is_emergency
    monkeypatch.setattr(
        Ledger, "is_emergency", lambda self, *key: not self.me or honest(self, *key)
    )
    assert run(world, "node label n1 wakes=hub") == ExitCode.OK
    assert builds(world.run_for(30)) == everywhere(1)
    assert state.rollout_states["shop"].step.versions["shop/web~a"] == newest(world).version


@long
@three_sites
def test_deploy_key_can_neither_inherit_nor_sign_an_emergency(world) -> None:
    now = world.hub.now
    keys = deploy_keys.key_list(expires_at=now + deploy_keys.LIFETIME)
    keys = replace(keys, fleet=fleet.FLEET_NAME, issued_at=now, keys=keys.keys[:1])
    assert not world.hub.submit(documents.sign(keys, fleet.signing_key("root")))
    close_window_after_two_builds(world, deploy_keys=["ci"])
    assert command(world, "rollout undo shop --now") == ExitCode.OK
    ledger = world.hub.state.ledger
    before = newest(world)
    image = deploy_keys.image("app", "2", reference=before.workloads[0].image.reference)
    image = replace(image, platforms=fleet.fake_image(app(2)["image"]).platforms)
    parent = ledger.heads[before.stream].digest
    release = deploy_keys.release(
        before, images={"web": image}, parent=parent, fallback=before.version
    )
    assert not world.hub.submit(documents.sign(release, deploy_keys.CI))
    last = ledger.controls["shop"]
    emergency = replace(last.emergency, revision=ledger.heads[before.stream].digest)
    control = replace(last, version=last.version + 1, target=release.version, emergency=emergency)
    assert world.hub.submit(documents.sign(control, deploy_keys.CI))
    assert phase(world.run_for(20)) == "waiting"


def leave_b_waiting_for_db(world: Simulation, fault: str) -> None:
    """Revision 2 changes db, and waits at the busy site b. Revision 3 changes web."""
    rollout = QUICK | {"waves_by": "site", "waves": ["site=a", "100%"]}

    def release(db: int, web: Table) -> int:
        return deploy(
            world, {"db": app(db), "web": web | BUSY | {"needs": ["db"]}}, rollout=rollout
        )

    assert release(1, app(1)) == ExitCode.OK
    world.nodes["n2"].containers.busy_until = math.inf
    assert release(2, app(1)) == ExitCode.OK
    assert release(2, app(2, fault)) == (ExitCode.ROLLOUT_FAILED if fault else ExitCode.OK)
    world.run_for(20)


@long
@sites(a=1, b=1)
def test_undo_now_of_a_revision_that_runs_nowhere_forces_no_other_update(world) -> None:
    leave_b_waiting_for_db(world, "crash")
    starts = len(world.container_runs)
    assert command(world, "rollout undo shop --now") == ExitCode.FAILURE
    assert command(world, "rollout undo shop") == ExitCode.OK
    assert command(world, "rollout undo shop --now") == ExitCode.FAILURE
    assert len(world.run_for(30).container_runs) == starts
    assert command(world, "rollout undo shop --to 2 --now") == ExitCode.OK
    assert builds_of(world, "db") == {"n1": "2", "n2": "2"}


@long
@sites(a=1, b=1)
def test_plan_of_undo_now_names_the_replicas_that_restart(world) -> None:
    leave_b_waiting_for_db(world, "")
    starts = len(world.container_runs)
    process = edgectl.Process(world, "rollout undo shop --now --yes", lambda _: None)
    process.start()
    process.resume()
    plan = finish(world, process).partition("accepted")[0]
    restarted = {each.slot.removeprefix("shop/") for each in world.container_runs[starts:]}
    assert set(re.findall(r"~ changed +(\S+)", plan)) == restarted == {"web~a", "db~b"}
    assert "wave 2" not in plan


@long
@sites(a=1, b=1)
def test_secret_set_now_with_the_waiting_value_restarts_only_the_waiting_replicas(world) -> None:
    set_token = "secret set shop/token --from-file value"
    Path("value").write_text("old")
    assert run(world, set_token) == ExitCode.OK
    web = app(1) | BUSY | {"secrets": {"token": "$TOKEN"}}
    assert deploy(world, {"web": web}, rollout=QUICK) == ExitCode.OK
    world.nodes["n2"].containers.busy_until = math.inf
    Path("value").write_text("new")
    assert run(world, set_token) == ExitCode.OK
    assert [starts_at(world.run_for(20), site) for site in "ab"] == [2, 1]
    process = edgectl.Process(world, f"{set_token} --now --wait", lambda _: None)
    process.start()
    process.resume()
    output = finish(world, process)
    assert [starts_at(world, site) for site in "ab"] == [2, 2]
    (effect,) = (line for line in output.splitlines() if "restarting" in line)
    assert ("web~a" in effect, "web~b" in effect, "--now" in effect) == (False, True, False)


@long
@three_sites
@pytest.mark.parametrize("is_waiting", [False, True])
def test_the_plan_of_deploy_now_has_the_replicas_and_no_window(world, is_waiting) -> None:
    close_window_after_two_builds(world)
    write({"web": app(3)}, rollout=WEEKLY)
    if is_waiting:
        submit(world, {"web": app(3)}, rollout=WEEKLY)
    output = output_of(world, "deploy shop.toml --now --yes -o wide --timeout 60s")
    plan = output.partition("revision 3 ignores")[0]
    assert "starts only in" not in plan
    assert re.findall(r"wave \d \(.*\): (n\d)", plan) == ["n1", "n2", "n3"]
    assert builds(world) == everywhere(3)
