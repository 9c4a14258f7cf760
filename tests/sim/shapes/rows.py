"""The rows of the table: what Tutti promises for every shape of deployment."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.device import restic
from edge.tools.sim.device.runtime import ContainerRun
from node.backup.restore_choice import StartEmpty
from tests.sim.shapes import data_rows
from tests.sim.shapes.cell import Cell
from tests.sim.shapes.columns import BACKUP_SECRET, SECRET, SECRET_FILE, SHAPES, App


@dataclass(frozen=True)
class Refusal:
    """The command of a row that Tutti refuses, without changing anything."""

    command: str
    exit_code: ExitCode
    mentions: str
    """A key or option in the error, which distinguishes it from other errors."""


@dataclass(frozen=True)
class Row:
    check: Callable[[Cell], None]
    mutation: tuple[str, Callable[..., object]]
    """A function of the product, and a broken replacement with which the check must fail."""
    refusals: Mapping[str, Refusal] = field(default_factory=dict)
    """By the name of the shape."""
    needs_quorum: bool = False
    """Whether each site needs three devices."""


def lost_data_is_reported(cell: Cell) -> None:
    cell.deploy(App())
    cell.wait_for_all_containers()
    rows = cell.rows()
    cell.replace_device(cell.containers()[0].node)
    cell.wait_for_all_containers()
    emptied = cell.replicas_without(rows)
    (name,) = {f"shop/data@{each.node}" for each in cell.containers() if each.slot in emptied}
    assert [(e.kind.value.alert, e.subject.name) for e in cell.problems()] == [("data-lost", name)]
    cell.run("status", ExitCode.FAILURE)
    cell.run(f"volumes accept-loss {name}")
    cell.run("status")


def backup_is_restored(cell: Cell) -> None:
    Path("password").write_text("invented")
    cell.run(f"secret set shop/{BACKUP_SECRET} --from-file password --yes")
    cell.deploy(App(has_backup=True))
    cell.wait_for_all_containers()
    first = cell.containers()[0]
    rows = cell.rows()[first.slot]
    backups = cell.world.oracle.disks[restic.SERVER_DISK].copies

    def saved_rows() -> set[int]:
        return rows & {row for each in backups.values() for row in each.files["data"].rows}

    cell.wait_until(saved_rows)
    cell.wait(20)
    saved = saved_rows()
    cell.replace_device(first.node)
    cell.wait_for_all_containers()
    assert not cell.replicas_without({first.slot: saved})
    cell.run("status")


def drain_keeps_the_data(cell: Cell) -> None:
    """A per-device replica cannot move. It finds its data again after the drain."""
    cell.deploy(App())
    cell.wait_for_all_containers()
    rows = cell.rows()
    busy = {each.node: cell.site_of(each) for each in cell.containers()}
    node = min(busy, key=lambda name: list(busy.values()).count(busy[name]))  # has a free neighbour
    cell.run(f"node drain {node} --wait --timeout 2m")
    assert node not in {each.node for each in cell.containers()}
    if not cell.shape.is_per_device:
        assert not cell.replicas_without(rows)
    cell.run(f"node uncordon {node}")
    cell.wait_for_all_containers()
    assert not cell.replicas_without(rows)
    cell.run("status")


def hold_holds(cell: Cell) -> None:
    cell.deploy(App())
    sites = {site for site, _ in cell.builds()}
    held = min(sites)
    expected = {(site, 1 if site == held else 2) for site in sites}
    cell.run(f"rollout hold shop --site {held} --yes")
    cell.deploy(App(build=2))
    assert cell.builds() == expected
    cell.replace_device(next(e.node for e in cell.containers() if cell.site_of(e) == held))
    cell.wait_for_all_containers()
    assert cell.builds() == expected
    assert (held, 2) not in cell.builds(cell.world.container_runs)
    cell.run(f"rollout hold shop --site {held} --off --yes")
    assert cell.builds() == {(site, 2) for site in sites}


def stop_holds(cell: Cell) -> None:
    cell.deploy(App())
    cell.wait_for_all_containers()
    rows = cell.rows()
    node = cell.containers()[0].node
    revision = cell.world.hub.state.ledger.deployments["shop"].version
    cell.run("stop shop --yes")
    starts = len(cell.world.container_runs)
    cell.world.hub.restart()
    cell.world.nodes[node].reboot()
    cell.wait(60)
    assert not cell.containers()
    assert len(cell.world.container_runs) == starts
    cell.run("start shop --yes")
    assert cell.world.hub.state.ledger.deployments["shop"].version == revision
    assert not cell.replicas_without(rows)
    cell.run("status")


def stop_of_a_site_holds(cell: Cell) -> None:
    cell.deploy(App())
    cell.wait_for_all_containers()
    rows = cell.rows()
    cell.run("stop shop --site a --yes")
    starts = len(cell.world.container_runs)
    cell.deploy(App(build=2))
    cell.world.nodes["n1"].reboot()
    cell.wait(60)
    assert cell.builds() == {("b", 2)}
    assert {cell.site_of(each) for each in cell.world.container_runs[starts:]} == {"b"}
    cell.run("start shop --site a --yes")
    assert cell.builds() == {("a", 2), ("b", 2)}
    assert not cell.replicas_without(rows)
    cell.run("status")


def bad_revision_rolls_back(cell: Cell) -> None:
    cell.deploy(App(has_rollout=True))
    cell.wait_for_all_containers()
    rows = cell.rows()
    builds = cell.builds()
    cell.deploy(App(build=2, fault="crash", has_rollout=True), ExitCode.ROLLOUT_FAILED)
    cell.wait_for_all_containers()
    assert cell.builds() == builds
    assert not cell.replicas_without(rows)
    assert "rollout-failed" in {each.kind.value.alert for each in cell.problems()}
    cell.deploy(App(build=3, has_rollout=True))
    assert cell.builds() == {(site, 3) for site, _ in builds}
    cell.run("status")


def site_waits_for_its_window(cell: Cell) -> None:
    """The simulation starts at 08:00. The wait is longer than the progress deadline."""
    app = App(opens_at_a="3 8 * * *")
    cell.deploy(app)
    cell.wait_for_all_containers()
    rows = cell.rows()
    before = cell.containers()
    waiting = [each for each in before if cell.site_of(each) == "a"]
    assert waiting
    has_updates = len(waiting) < len(before)
    cell.deploy(replace(app, build=2), ExitCode.OK if has_updates else ExitCode.TIMED_OUT)
    cell.wait(170 - cell.world.kernel.now)
    assert all(each.is_running for each in waiting)
    assert cell.builds() == {(e, 1 if e == "a" else 2) for e in map(cell.site_of, before)}
    cell.run("status")
    cell.run("rollout watch shop --timeout 2m")
    assert {build for _, build in cell.builds()} == {2}
    assert not cell.replicas_without(rows)
    cell.run("status")


def firing_rule_rolls_back(cell: Cell) -> None:
    cell.deploy(App(rejects=2))
    cell.wait_for_all_containers()
    rows = cell.rows()
    builds = cell.builds()
    cell.deploy(App(build=2, rejects=97), ExitCode.ROLLOUT_FAILED)
    cell.wait_for_all_containers()
    assert cell.builds() == builds
    assert not cell.replicas_without(rows)
    assert len({e.node for e in cell.world.container_runs if e.workload.env["BUILD"] == "2"}) == 1
    cell.deploy(App(build=3, rejects=3))
    assert cell.builds() == {(site, 3) for site, _ in builds}
    cell.run("status")


def secret_rotates(cell: Cell) -> None:
    app = App(has_secret=True, has_rollout=True)
    set_secret = f"secret set shop/{SECRET} --from-file {SECRET_FILE} --yes"
    SECRET_FILE.write_text("first-value")
    if cell.file_format == "manifest":
        cell.run(set_secret)
    cell.deploy(app)
    cell.wait_for_all_containers()
    rows = cell.rows()
    SECRET_FILE.write_text("second-value")
    if cell.file_format == "manifest":
        cell.run(f"{set_secret} --timeout 2m")
    else:
        cell.deploy(app)
    assert {value for e in cell.containers() for value in e.secrets.values()} == {b"second-value"}
    assert not cell.replicas_without(rows)
    cell.run("status")


def mounted_image_updates(cell: Cell) -> None:
    """Only the model changes. The containers of the bad one fail their health check."""

    def model(container: ContainerRun) -> str:
        return container.workload.image_mounts["/model"].image.tag

    for node in cell.world.nodes.values():
        node.containers.find_fault = lambda run: "unhealthy" if model(run) == "bad" else ""
    cell.deploy(App(model="old", has_rollout=True))
    cell.wait_for_all_containers()
    rows = cell.rows()
    cell.deploy(App(model="new", has_rollout=True))
    assert set(map(model, cell.containers())) == {"new"}
    cell.deploy(App(model="bad", has_rollout=True), ExitCode.ROLLOUT_FAILED)
    cell.wait_for_all_containers()
    assert set(map(model, cell.containers())) == {"new"}
    assert not cell.replicas_without(rows)
    for each in cell.containers():
        (platform, *_) = each.workload.image_mounts["/model"].image.platforms
        assert platform.image_id in cell.world.nodes[each.node].containers.images
    cell.run("status", ExitCode.FAILURE)  # it reports the failed revision


def busy_delays_an_update(cell: Cell) -> None:
    """The wait outlasts the progress deadline."""
    cell.deploy(App(has_busy=True, has_rollout=True))
    cell.wait_for_all_containers()
    rows = cell.rows()
    before = cell.containers()
    for container in before:
        container.is_busy = True
    cell.deploy(App(build=2, has_busy=True, has_rollout=True), ExitCode.TIMED_OUT)
    assert cell.containers() == before
    cell.run("status")
    for container in before:
        container.is_busy = False
    cell.run("rollout watch shop --timeout 2m")
    assert cell.builds() == {(site, 2) for site, _ in cell.builds(before)}
    assert not cell.replicas_without(rows)
    cell.run("status")


def failover_keeps_every_write(cell: Cell) -> None:
    """The monitor of the simulation checks the acknowledged writes."""
    leaders = cell.world.leaders
    cell.deploy(App(has_leader=True))
    cell.wait(10)
    lost = leaders.leader("a", "shop/db")
    other = leaders.leader("b", "shop/db")
    written = len(leaders.acknowledged["a", "shop/db"])
    assert written
    lost.device.cut_power()
    cell.wait(15)
    assert len(leaders.acknowledged["a", "shop/db"]) > written + 1
    assert leaders.leader("b", "shop/db") is other
    lost.device.boot()
    cell.wait(40)
    cell.run("status")


NUMBERED_SHAPES = [name for name, shape in SHAPES.items() if not shape.every]
"""Their replicas belong to no site."""
ALL_CACHES = ("edge.model.control_labels.is_cache", lambda *_: True)

ROWS = {
    "lost-data": Row(
        lost_data_is_reported,
        mutation=("hub.fleet.lost_volumes.losses_by_device", lambda *_: {}),
    ),
    "backup": Row(
        backup_is_restored,
        mutation=("node.backup.restore_choice.choose_snapshot", lambda *_: StartEmpty()),
        refusals={"three": Refusal("deploy", ExitCode.FAILURE, "replicas = 1")},
    ),
    "drain": Row(
        drain_keeps_the_data,
        mutation=("edge.placement.data_moves.drain_moves_data", lambda *_: False),
    ),
    "power-cut": Row(data_rows.power_cut_keeps_the_data, mutation=ALL_CACHES),
    "split": Row(data_rows.split_keeps_the_data, mutation=ALL_CACHES),
    "sick-disk": Row(data_rows.sick_disk_keeps_the_data, mutation=ALL_CACHES),
    "rename": Row(
        data_rows.rename_keeps_the_data,
        mutation=("edge.placement.locality.VolumeIndex.locate_replica_data", lambda *_, **__: {}),
    ),
    "bad-revision": Row(
        data_rows.bad_revision_stops_at_its_first_device,
        mutation=("node.rollout.migrations.affected_workloads", lambda *_: ()),
    ),
    "hold": Row(
        hold_holds,
        mutation=("edge.trust.ledger.Ledger.holds", {}),
    ),
    "stop": Row(
        stop_holds,
        mutation=("edge.documents.SiteStop.stops", lambda *_: False),
    ),
    "site-stop": Row(
        stop_of_a_site_holds,
        mutation=("edge.documents.SiteStop.stops", lambda *_: False),
        refusals=dict.fromkeys(NUMBERED_SHAPES, Refusal("stop", ExitCode.FAILURE, "every")),
    ),
    "rollback": Row(
        bad_revision_rolls_back,
        mutation=("hub.rollouts.state_machine._apply_verdict", lambda inputs, _: inputs.memory),
    ),
    "window": Row(
        site_waits_for_its_window,
        mutation=("edge.rollout.windows.at_site", lambda window, _: window),
    ),
    "image-mount": Row(
        mounted_image_updates,
        mutation=("node.containers.container_spec.mounted_image_ids", lambda *_: {}),
    ),
    "fail-on": Row(
        firing_rule_rolls_back,
        mutation=("node.rollout.rule_watch.RuleWatch.find_failure", lambda _: ""),
    ),
    "busy": Row(
        busy_delays_an_update,
        mutation=("node.busy.rules.Guard.protects", lambda *_: False),
    ),
    "leader": Row(
        failover_keeps_every_write,
        mutation=("node.lease.copy_notes.note_to_keep", lambda *_: None),
        refusals={
            name: Refusal("deploy", ExitCode.FAILURE, "together" if shape.together else "every")
            for name, shape in SHAPES.items()
            if not shape.is_per_device
        },
        needs_quorum=True,
    ),
    "secret": Row(
        secret_rotates,
        mutation=("node.rollout.secret_rotation.SecretRotation._begin", lambda *_: None),
    ),
}
