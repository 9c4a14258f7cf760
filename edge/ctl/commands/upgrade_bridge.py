"""Chooses the devices for `edgectl upgrade --bridge`, and shows its plan."""

from collections.abc import Collection, Sequence

from msgspec import Struct

from edge import manifest
from edge.api.nodes import NodeRow
from edge.ctl.output import progress_bar, terminal
from edge.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.ctl.upgrade import plan
from edge.ctl.upgrade.older_releases import bridge
from edge.ctl.upgrade.older_releases.bridge import Bridge
from edge.ctl.upgrade.session import UpgradeSession
from edge.image import releases
from edge.image.content import recipe
from edge.image.content.systems import System
from edge.rollout.shapes import Rollout
from edge.upgrades.older_releases.bridge import OLD_SCHEMA, BridgeOrder
from edge.util.text_utils import join_truncated


class BridgeOptions(Struct, frozen=True, kw_only=True):
    """The options of `edgectl upgrade --bridge`."""

    image: str
    nodes: Sequence[str]
    is_dry_run: bool
    is_yes: bool


def select_devices(
    nodes: Sequence[NodeRow], architecture: str, names: Collection[str]
) -> tuple[list[NodeRow], list[str]]:
    """Return the devices to try, first those on the bridge's trial, and why others must wait."""
    if unknown := sorted({*names} - {each.name for each in nodes}):
        raise not_found(f"cannot find a device {unknown[0]!r}; see `edgectl get nodes`")
    selected = []
    left_out = []
    for node in sorted(nodes, key=lambda each: (each.upgrade is None, each.name)):
        is_done = node.upgrade and (node.upgrade.target or not bridge.is_on_trial(node))
        if is_done or (names and node.name not in names):
            continue
        if node.facts and node.facts.architecture != architecture:
            if names:
                left_out.append(f"{node.name} is not {architecture}")
        elif not node.reporting:
            left_out.append(f"{node.name} is offline")
        elif node.schema < OLD_SCHEMA:
            left_out.append(f"{node.name} runs a release before 0.2.0")
        else:
            selected.append(node)
    return selected, left_out


def bridge_fleet(
    session: UpgradeSession, system: System, rollout: Rollout, options: BridgeOptions
) -> list[str]:
    """Return the devices that have committed the system; raise if one failed or was left out."""
    fleet = session.fleet
    try:
        manifest.reference(options.image)
    except ValueError as error:
        raise CommandExit(ExitCode.USAGE, f"--bridge-image: {error}") from error
    devices, left_out = select_devices(session.nodes, system.recipe.architecture, options.nodes)
    names = join_truncated(each.name for each in devices) or "no device"
    terminal.print_message(f"bridge to {system.name}: {names}")
    committed: list[str] = []
    if devices:
        terminal.print_message(f"  deploys {options.image} with root access to the hosts")
        terminal.print_message("  each device with an image reboots now; windows do not apply")
    for warning in recipe.find_warnings(system.recipe, system.options):
        terminal.print_message(f"warning: {warning}")
    if system.recipe.architecture == "arm64":
        for line in plan.format_limited_rollback({each.name: "possible" for each in devices}):
            terminal.print_message(line)
    if devices and not options.is_dry_run:
        terminal.confirm_or_abort("Start?", is_yes=options.is_yes)
        with progress_bar.show_progress(system.name) as report:
            built = releases.build_release(system, report)
        plan.check_hub_version(fleet.snapshot.hub_info(), [built.release])
        order = BridgeOrder(
            release=built.release,
            healthy_for=rollout.healthy_for,
            deadline=rollout.progress_deadline,
            floor=session.before.target if session.before else 0,
        )
        runner = Bridge(fleet=fleet, order=order, files=built.files)
        runner.run(devices, options.image, rollout.max_unavailable)
        committed = runner.committed
    elif not (options.is_dry_run or left_out):
        bridge.remove_jobs(fleet, ())  # those of an interrupted run
    if left_out:
        problem = f"cannot bridge every device: {join_truncated(left_out)}"
        raise CommandExit(ExitCode.ROLLOUT_FAILED, f"{problem}; run the command again later")
    return committed
