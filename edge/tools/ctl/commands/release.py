"""`edgectl release`: rolls out new images for a deployment, without its manifest."""

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import click
from msgspec.structs import replace

from edge.documents import Deployment
from edge.errors import ConfigError, RequestError
from edge.model import Image, Workload
from edge.names import deployment_of
from edge.placement import slot_kinds
from edge.tools.ctl.build import hub_images, origins
from edge.tools.ctl.commands.plan import exit_if_changed
from edge.tools.ctl.deploy.revisions import overrides
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import (
    DURATION_PARAM,
    GlobalOptions,
    allow_unplaced_option,
    deployment_argument,
    global_options,
    note_option,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.release import image_lookup, signing
from edge.tools.ctl.release.image_lookup import ReleaseImages
from edge.tools.ctl.remote import targets
from edge.tools.ctl.rollout import old_revisions
from edge.tools.ctl.rollout.current_revision import CurrentRevision, fetch_current
from edge.tools.ctl.waiting import watch
from edge.tools.ctl.waiting.deploy import deploy_steps
from edge.trust import grants, release_rules
from edge.util.text_utils import join_truncated


@click.command()
@deployment_argument
@click.argument("tag", required=False)
@click.option(
    "--upload",
    "uploads",
    multiple=True,
    metavar="IMAGE",
    help="Upload this image of the local Podman or Docker; repeat it for each architecture. "
    "With --mount, it may be a folder.",
)
@click.option("--mount", metavar="PATH", help="Release the image that is mounted at this path.")
@note_option
@click.option("--check", is_flag=True, help="Sign nothing; exit with 2 if there is a new image.")
@click.option(
    "--timeout",
    type=DURATION_PARAM,
    help="How long to wait (default: 120s or more, or until a staged rollout ends).",
)
@allow_unplaced_option
@global_options
def release(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    name: str,
    tag: str | None,
    *,
    uploads: tuple[str, ...],
    mount: str | None,
    note: str,
    check: bool,
    timeout: float | None,
    allow_unplaced: bool,
) -> None:
    """Roll out another image of NAME's repository, and watch the rollout.

    NAME is a workload (shop/web) or a deployment (shop) with `deploy_keys`. TAG is a tag, a digest
    or a full image name. Without TAG, the current tags are looked up again.

    In a pipeline, set EDGE_DEPLOY_KEY. Exit codes are those of `edgectl deploy`, and 4 if the key
    may not do this.
    """
    if uploads and tag is None:
        raise click.UsageError("--upload needs a TAG for the image, such as the commit")
    with open_fleet(opts.context) as fleet:
        current = _fetch_deployment(fleet, deployment_of(name))
        workloads = _select_workloads(fleet, current.newest, name, mount)
        lookup = ReleaseImages(fleet)
        images = _new_images(current, _find_images(lookup, current, workloads, tag, uploads), tag)
        if tag is None:
            _check_not_rolled_back(fleet, current.newest, images)
        lookup.check_volumes(current.effective, images)
        base = current.newest if fleet.restricted_key else current.effective
        lookup.check_image_defaults(base, images)
        revision = current.newest
        replicas = []
        if images and not check:
            revision = _submit(fleet, current, lookup, images, note)
        if not check and (images or not current.is_rolled_back):
            steps = deploy_steps(fleet.ledger.scaled(revision), allow_unplaced=allow_unplaced)
            status = watch.wait_for_revision(fleet, steps, timeout)
            replicas = [tables.replica_to_json(row) for row in status.replicas]
    if opts.is_json:
        changed = {workload: image.pinned for workload, image in images.items()}
        result = {"name": revision.name, "version": revision.version, "images": changed}
        opts.print_json({**result, "replicas": replicas})
    exit_if_changed(exit_code=check, is_changed=bool(images))


def _fetch_deployment(fleet: Fleet, name: str) -> CurrentRevision:
    fleet.snapshot.trusted_keys()
    rows = fleet.hub.revisions(name)  # the hub explains why this key may not read it
    try:
        newest = fleet.snapshot.require_deployment(name)
    except CommandExit as error:
        is_listed = any(each.is_newest and not each.deleted for each in rows)
        if error.code != ExitCode.NOT_FOUND or not is_listed:
            raise
        problem = f"cannot release {name}: its newest revision is no longer valid"
        advice = release_rules.RENEWAL_ADVICE
        raise CommandExit(ExitCode.NOT_ALLOWED, f"{problem}; {advice}") from error
    return fetch_current(fleet, newest)


def _select_workloads(
    fleet: Fleet, newest: Deployment, target: str, mount: str | None
) -> list[Workload]:
    """Return the workloads whose image `edgectl release` is to replace; raise if there are none.

    ``target`` is a deployment or a workload. With ``mount``, a path in the container, the result
    stands for the images mounted there instead. Only those with ``deploy_keys`` count, and the
    deploy key that runs the command must be listed there.
    """
    key = fleet.restricted_key
    newest = fleet.ledger.scaled(newest)
    named = owners = targets.matching_workloads(newest, target)
    paths = join_truncated(sorted({path for each in owners for path in each.image_mounts}))
    if mount is not None:
        wanted = {grants.mount_target(each.name, posixpath.normpath(mount)) for each in owners}
        named = [each for each in grants.release_targets(owners) if each.name in wanted]
        if not named:
            advice = f"use one of {paths}" if paths else "its `mounts` have none"
            raise CommandExit(ExitCode.NOT_FOUND, f"{target} has no image at {mount}; {advice}")
        target = f"{mount} of {target}"
    allowed = [each for each in named if each.deploy_keys]
    if key and key.role == "deploy":
        allowed = [each for each in allowed if key.name in each.deploy_keys]
    if not allowed:
        keys = join_truncated(sorted({each for e in named for each in e.deploy_keys}))
        problem = f"only {keys} may release it" if keys else "its manifest has no `deploy_keys`"
        if paths and mount is None:
            problem += f"; for a mounted image ({paths}), pass --mount"
        raise CommandExit(ExitCode.NOT_ALLOWED, f"cannot release {target}: {problem}")
    names = {each.name.partition(":")[0] for each in allowed}
    names -= set(overrides.stopped_workloads(newest, fleet.ledger.fleet_order(newest.name)))
    if not any(slot_kinds.is_active(each) for each in owners if each.name in names):
        problem = f"cannot release {target}: it is stopped, so no replica could test the image"
        raise ConfigError(f"{problem}; an operator must start it first")
    return allowed


def _find_images(
    lookup: ReleaseImages,
    current: CurrentRevision,
    workloads: Sequence[Workload],
    tag: str | None,
    uploads: Sequence[str],
) -> dict[str, Image]:
    """Return the image that each workload should run."""
    if uploads and len({each.image.reference for each in workloads}) > 1:
        choices = join_truncated(f"{current.newest.name}/{each.name}" for each in workloads)
        raise ConfigError(
            f"cannot upload one image for several repositories; name one of {choices}"
        )
    running = grants.target_images(current.effective.workloads)
    images = {}
    for workload in workloads:
        is_built = hub_images.has_no_registry(workload.image)
        wanted = running.get(workload.name, workload.image).tag if tag is None else tag
        if tag is None and (is_built or not wanted):
            terminal.print_message(f"{workload.name}: skipped, as it has no tag in a registry")
            continue
        reference = image_lookup.parse_reference(workload, wanted)
        if uploads and not is_built:
            problem = f"cannot upload an image for {workload.name}, which uses {reference.name}"
            raise CommandExit(ExitCode.NOT_ALLOWED, f"{problem}; push it there, and omit --upload")
        if is_built and not uploads:
            raise ConfigError(
                f"{workload.name} has no registry; name its image with --upload IMAGE"
            )
        is_mount = workload.name not in current.newest.workloads_by_name
        if is_mount and len(uploads) == 1 and Path(uploads[0]).is_dir():
            image = lookup.from_folder(reference, Path(uploads[0]))
        elif is_mount and len(uploads) == 1 and uploads[0].startswith(("/", ".")):
            raise ConfigError(f"cannot upload {uploads[0]}: there is no such folder")
        elif uploads:
            image = lookup.from_engine(reference, uploads)
        else:
            image = lookup.from_registry(workload, reference)
        images[workload.name] = hub_images.for_mount(image) if is_mount else image
    return images


def _new_images(
    current: CurrentRevision, wanted: Mapping[str, Image], tag: str | None
) -> dict[str, Image]:
    """Print and return the images that need a new revision; raise if one cannot be released."""
    newest = current.newest
    running = grants.target_images(current.effective.workloads)
    granted = grants.grant_of(newest).images
    images = {}
    for workload in (e for e in grants.release_targets(newest.workloads) if e.name in wanted):
        old = running.get(workload.name, workload.image)
        new = wanted[workload.name]
        if new == old and (tag is None or new == workload.image):
            continue
        subject = f"{newest.name}/{workload.name}"
        changed = replace(workload, image=new)
        if problem := release_rules.image_problem(changed, granted[workload.name]):
            raise ConfigError(f"cannot release {subject}: {problem}")
        terminal.print_message(f"{subject}: {' → '.join(map(origins.describe_image, (old, new)))}")
        images[workload.name] = new
    if not images:
        terminal.print_message(f"{newest.name}: no new image")
    return images


def _check_not_rolled_back(fleet: Fleet, newest: Deployment, images: Mapping[str, Image]) -> None:
    """Raise if a scheduled release would repeat one that failed, or that an operator undid."""
    for workload in (e for e in grants.release_targets(newest.workloads) if e.name in images):
        subject = f"{newest.name}/{workload.name}"
        new = images[workload.name]
        history = _fetch_history(fleet, newest)
        if new == workload.image or origins.was_undone(history, workload.name, new):
            problem = f"{subject}: {origins.describe_image(new)} was rolled back before"
            arguments = f"{subject.replace(':', ' --mount ', 1)} {new.tag}"
            advice = f"push a fixed image, or retry with `edgectl release {arguments}`"
            raise CommandExit(ExitCode.ROLLOUT_FAILED, f"{problem}; {advice}")


def _fetch_history(fleet: Fleet, newest: Deployment) -> Iterator[Deployment]:
    rows = sorted(fleet.hub.revisions(newest.name), key=lambda row: -row.version)
    for revision, _ in old_revisions.fetch_signed_revisions(fleet, newest.name, rows):
        if not isinstance(revision, Deployment):
            return
        yield revision


def _submit(
    fleet: Fleet,
    current: CurrentRevision,
    lookup: ReleaseImages,
    images: Mapping[str, Image],
    note: str,
) -> Deployment:
    key = fleet.restricted_key
    if key is None or key.role != "deploy":
        fleet.require_full_operator()
        lookup.upload(current.effective, images)
        return signing.submit_as_operator(fleet, current, images, note)
    revision = replace(signing.build_release(fleet, key, current, images), note=note)
    lookup.upload(current.effective, images)
    try:
        fleet.submit(revision)
    except RequestError as error:
        fleet.snapshot.refresh()
        if (
            error.reason == "conflict"
            and fleet.snapshot.require_deployment(revision.name) != current.newest
        ):
            problem = f"cannot release {revision.name}: another revision came first"
            raise CommandExit(ExitCode.OVERTAKEN, f"{problem}; run the release again") from error
        raise
    terminal.print_message(
        f"{revision.name}: revision {revision.version} accepted from {key.title}"
    )
    return revision
