"""Loads a manifest or Compose file and turns it into a planned deploy."""

import os
import re
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from errno import EACCES, EFBIG, EINVAL
from functools import cache, partial
from itertools import islice
from pathlib import Path
from stat import S_ISREG
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from edge import envelope, folders, manifest, trust
from edge.api.nodes import NodeRow
from edge.ctl.build import hub_images, origins
from edge.ctl.compose import readings
from edge.ctl.compose.selection import DEFAULT_COMPOSE_OPTIONS, NODE_LABEL, ComposeOptions
from edge.ctl.deploy.fitting import (
    compose_fitting,
    downgrade,
    empty_volumes,
    host_labels,
    kept_volumes,
    swarm_fitting,
)
from edge.ctl.deploy.loading import deployed_reading, images, kubernetes, local_folders
from edge.ctl.deploy.loading.images import ManifestImages
from edge.ctl.deploy.planning import overrides, planner, unverified, wave_resolution
from edge.ctl.deploy.planning.planner import DeployRequest, PreparedDeploy
from edge.ctl.deploy.previews import job_timeouts, seed_plan
from edge.ctl.deploy.previews.plan import DeployPlan, without_compose_defaults
from edge.ctl.fleet import device_rows
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.fleet.snapshot import FleetStatus
from edge.ctl.home import contexts
from edge.ctl.home.protected_files import ProtectedFiles
from edge.ctl.output import terminal
from edge.ctl.secrets import eligibility, handover, rotation
from edge.documents import Node
from edge.errors import ManifestError, TrustError
from edge.folders import FolderContents
from edge.manifest import Manifest, builds, folder_archives
from edge.model import Workload
from edge.model.folders import FolderEntry
from edge.names import workload_of
from edge.secret_files import SECRET_FILES_FEATURE
from edge.text_utils import join_truncated
from edge.units import KIB, MIB

if TYPE_CHECKING:
    from edge.ctl.compose.project import ConversionResult

MAX_PROJECT_FILE_BYTES = MIB
"""Size limit for a manifest, a Compose file or a file they refer to. Parsers may allow less."""
FILE_TOO_LARGE_MESSAGE = f"the file is larger than {MAX_PROJECT_FILE_BYTES} bytes"
MAX_LISTED_FILES = 100
"""How many files of a bind-mounted folder are listed. A larger folder is not configuration."""
STDIN_NAME = "stdin"
SERVICES_KEY_PATTERN = re.compile(r"^services[ \t]*:", re.MULTILINE)
YAML_SUFFIXES = frozenset({".yaml", ".yml"})
SIGNING_BYTES_PER_WORKLOAD = 2 * KIB
"""Room for what signing adds to a manifest's workload, such as image digests."""
PathCallback = Callable[[Path], None]


def load_manifest(
    path: Path,
    options: ComposeOptions = DEFAULT_COMPOSE_OPTIONS,
    on_read: PathCallback | None = None,
) -> Manifest:
    """Load a manifest or Compose file; the path ``-`` means stdin.

    ``on_read`` is called with each other file or folder that is looked for.
    """
    text, file = _text(path)
    with _explain_kubernetes(text, file):
        parsed = _parse(text, file, options, on_read)
    return builds.with_build_flags(parsed, no_cache=options.no_cache, pull=options.pull)


def _parse(text: str, file: str, options: ComposeOptions, on_read: PathCallback | None) -> Manifest:
    if is_compose(file, text) or options.is_discovered:
        from edge.ctl.compose import loader  # imports the YAML parser: 50 ms

        return loader.load_compose(text, file, ProjectFolder(file, Path(), on_read), options)
    if options.more_files or options.env_files:
        raise ManifestError("several -f and --env-file are for Compose files only", file=file)
    if options.profiles or options.without:
        raise ManifestError("--profile and --without are for Compose files only", file=file)
    parsed = manifest.parse(text, file=file)
    if options.node:
        parsed = manifest.bound(parsed, options.node, text)
    project = ProjectFolder(file, on_read=on_read)
    room = envelope.PAYLOAD_MAX - SIGNING_BYTES_PER_WORKLOAD * len(parsed.workloads)
    parsed = manifest.with_files(manifest.with_mounts(parsed, project.read_mount), project.read)
    parsed = folder_archives.archive_large_folders(parsed, "mounts", room)
    parsed = manifest.with_seeds(parsed, project.read_folder)
    return folder_archives.archive_large_folders(parsed, "seeds", room)


def convert_compose(path: Path, options: ComposeOptions) -> "ConversionResult":
    """Convert a Compose file, and return the manifest with its notices."""
    from edge.ctl.compose import loader

    text, file = _text(path)
    with _explain_kubernetes(text, file):
        return loader.convert_and_validate(text, file, ProjectFolder(file, Path()), options)


@contextmanager
def _explain_kubernetes(text: str, file: str) -> Iterator[None]:
    """Replace a parse error in this block with a clearer one if the file is for Kubernetes."""
    try:
        yield
    except ManifestError as error:
        if kubernetes.is_kubernetes(text):
            raise kubernetes.refusal(file) from error
        raise


def check_size(parsed: Manifest) -> None:
    """Raise if the workloads and their files alone are too large to be signed."""
    size = len(msgspec.json.encode([each.template for each in parsed.workloads]))
    if size > envelope.PAYLOAD_MAX:
        problem = f"cannot deploy {size} bytes: a deployment holds at most {envelope.PAYLOAD_MAX}"
        raise ManifestError(f"{problem}; put large files into an image", file=parsed.file)


def is_compose(file: str, text: str) -> bool:
    """Return whether a file is a Compose file, by its suffix or else its content."""
    suffix = Path(file).suffix.lower()
    if suffix in YAML_SUFFIXES or suffix == ".toml":
        return suffix in YAML_SUFFIXES
    return SERVICES_KEY_PATTERN.search(text) is not None


def _text(path: Path) -> tuple[str, str]:
    """Return the text of a file or of stdin, and its name for errors."""
    if str(path) == "-":
        content = sys.stdin.buffer.read(MAX_PROJECT_FILE_BYTES + 1)
        if len(content) > MAX_PROJECT_FILE_BYTES:
            raise ManifestError(f"cannot read it: {FILE_TOO_LARGE_MESSAGE}", file=STDIN_NAME)
        return contexts.decode_text(content, STDIN_NAME, ManifestError), STDIN_NAME
    return contexts.read_text(path, MAX_PROJECT_FILE_BYTES, ManifestError), str(path)


class ProjectFolder:
    """Reads files in the folder of a manifest or Compose file, and nowhere else."""

    def __init__(
        self, file: str, start: Path | None = None, on_read: PathCallback | None = None
    ) -> None:
        """Resolve paths relative to ``start``, by default the folder of ``file``."""
        self._folder = Path(file).parent
        self._protected = ProtectedFiles()
        self._start = start or self._folder
        self._on_read = on_read
        self._contents: dict[Path, FolderContents | OSError] = {}
        """Each folder is read once, however many services mount it."""

    def read(self, name: str) -> bytes:
        """Return a whole file; raise `OSError`, with `EFBIG` if it is too large."""
        path = self._resolve(name)
        if path.exists() and not (path.is_file() or path.is_dir()):  # a pipe would block forever
            raise OSError(EINVAL, "it is a pipe, socket or device; use a regular file")
        with path.open("rb") as file:
            content = file.read(MAX_PROJECT_FILE_BYTES + 1)
        if len(content) > MAX_PROJECT_FILE_BYTES:
            raise OSError(EFBIG, f"{FILE_TOO_LARGE_MESSAGE}; shorten it, or put it into an image")
        return content

    def read_outside(self, name: str, patterns: Iterable[str]) -> bytes:
        """Like `read`, for a file in any folder whose real name matches one of ``patterns``."""
        anywhere = ProjectFolder("/", self._start, self._on_read)
        path = anywhere._resolve(name)
        if path.exists() and not any(map(path.match, patterns)):
            problem = "the file is not in the folder of the manifest"
            raise PermissionError(
                EACCES, f"{problem}; move it there, or name it {' or '.join(patterns)}"
            )
        return anywhere.read(name)

    def list_file_sizes(self, name: str) -> Mapping[str, int] | None:
        """Return the files in a folder with their sizes, at most `MAX_LISTED_FILES`."""
        path = self._resolve(name)
        try:
            status = path.stat()  # newer Pythons' `exists` hides symlink loops and other errors
        except (FileNotFoundError, NotADirectoryError):
            return None
        if S_ISREG(status.st_mode):
            return {"": status.st_size}
        files = islice(filter(Path.is_file, path.rglob("*")), MAX_LISTED_FILES)
        return {str(each.relative_to(path)): each.stat().st_size for each in files}

    def read_mount(self, name: str) -> FolderEntry | FolderContents:
        """Return a file with its mode, or a folder's contents; raise `OSError`."""
        path = self._resolve(name)
        if path.is_dir():
            return self.read_folder(name)
        content = self.read(name)
        return folders.file_entry("file", path.stat().st_mode & 0o777, content)

    def read_folder(self, name: str) -> FolderContents:
        """Return a folder's contents; raise `OSError`, with `EFBIG` if it is too large."""
        path = self._resolve(name)
        if path not in self._contents:
            try:
                self._contents[path] = local_folders.read_folder(path, self._folder.resolve())
            except OSError as error:
                self._contents[path] = error.with_traceback(None)  # its frames hold the files
        if isinstance(contents := self._contents[path], OSError):
            raise contents
        return contents

    def _resolve(self, name: str) -> Path:
        try:
            path = (self._start / name).resolve()
        except (ValueError, RuntimeError) as error:  # a NUL character, or a symlink loop
            raise OSError(EINVAL, "invalid path") from error
        if not path.is_relative_to(self._folder.resolve()):
            raise PermissionError(EACCES, "the file is not in the folder of the manifest")
        if path in self._protected:
            raise PermissionError(
                EACCES, "it holds credentials of edgectl or Git, and is never sent"
            )
        if self._on_read is not None:
            self._on_read(path)
        return path


def prepare_from_file(
    fleet: Fleet,
    file: Path,
    options: ComposeOptions = DEFAULT_COMPOSE_OPTIONS,
    *,
    is_dry: bool,
    is_yes: bool = False,
) -> PreparedDeploy:
    """Load a manifest, resolve its images to digests, and preview the deploy."""
    options = deployed_reading.with_lookup(fleet, options)
    parsed = load_manifest(file, options)
    return prepare_from_manifest(fleet, parsed, options, is_dry=is_dry, is_yes=is_yes)


def prepare_from_manifest(  # noqa: PLR0913 - three are flags
    fleet: Fleet,
    parsed: Manifest,
    options: ComposeOptions,
    *,
    is_dry: bool = False,
    is_yes: bool = False,
    is_temporary: bool = False,
) -> PreparedDeploy:
    """Resolve a manifest's images and preview the deploy; hub and registries answer in parallel."""
    lookup = ManifestImages(fleet, parsed)
    templates = [each.template for each in parsed.workloads]
    rows = planner.fetch_fleet_state(fleet, parsed.name, templates)
    approvals: tuple[Node, ...] = ()
    if options.node:
        rows = replace(rows, labels={options.node: {NODE_LABEL: options.node}})
    can_approve = is_yes or is_dry or sys.stdin.isatty()
    workloads = lookup.resolve_workloads(rows.nodes, rows.labels)
    request = build_request(parsed, workloads, lookup.declared_volumes)
    request = replace(request, can_retry=True, uploader=lookup.uploader, image_lookup=lookup)
    request = replace(request, is_as_written=options.is_as_written or is_temporary)
    if is_temporary and not downgrade.is_forced(os.environ):
        is_readable = not _outdated_machines(fleet, request, rows)
        request = replace(request, is_temporary=is_readable)
    rows = with_constraint_labels(fleet, rows, [request], can_approve=can_approve)
    if rows.labels:
        from edge.ctl.secrets import approval_prompt  # rarely needed

        approvals = approval_prompt.device_label_updates(fleet, rows, is_yes=is_yes or is_dry)
    draft = prepare_from_request(fleet, request, rows, is_dry=is_dry, is_yes=is_yes)
    draft.secret_changes.documents[:0] = approvals
    return draft


def with_constraint_labels(
    fleet: Fleet, rows: FleetStatus, requests: Sequence[DeployRequest], *, can_approve: bool
) -> FleetStatus:
    """Request a label for each device that a ``node.hostname`` constraint in force names."""
    proposed = host_labels.with_host_labels(fleet, rows, requests, can_approve=can_approve)
    if proposed.labels == rows.labels:
        return rows
    fitted = (_fit_compose_to_fleet(fleet, each, proposed)[0] for each in requests)
    workloads = (workload for request in fitted for workload in request.workloads)
    return host_labels.without_unused_labels(proposed, rows, workloads)


def prepare_from_request(
    fleet: Fleet, request: DeployRequest, rows: FleetStatus, *, is_dry: bool, is_yes: bool
) -> PreparedDeploy:
    """Prepare an unsigned deploy and its preview, including secrets from a Compose file."""
    request, undecided = _keep_releases_and_scope(fleet, request, is_dry=is_dry)
    can_query = not is_dry or fleet.is_key_unlocked
    request, fitted = _fit_compose_to_fleet(fleet, request, rows, can_query=can_query)
    request = _without_unsupported_archives(fleet, request, rows)
    if downgrade.is_forced(os.environ):
        request = downgrade_on_request(request)
    else:
        request = _downgrade_for_old_machines(fleet, request, rows)
    request = _apply_fallback(fleet, request, rows, is_dry=is_dry, is_yes=is_yes)
    request, reading_notes = _with_reading(fleet, request)
    draft = planner.prepare_deploy(fleet, request, rows, is_dry=is_dry, is_yes=is_yes)
    if not is_dry:  # a plan has the same text as a warning
        seed_plan.check_outgrown_mounts(draft.plan, draft.impact_input, request.local_folders)
    replaced = overrides.replaced_override_warnings(draft.before, draft.deployment)
    changed_secrets = _changed_secrets(fleet, request, is_dry=is_dry)
    progress = rotation.rotation_progress(request.name, rows.replicas)
    is_stopped = progress.failed and not changed_secrets
    stopped = [f"{progress.summary}; run {progress.advice}"] if is_stopped else []
    unable = hub_images.unsupported_device_warnings(request.workloads, rows.nodes, rows.labels)
    moved = handover.describe(fleet, draft.deployment, rows.replicas)
    limited = job_timeouts.outdated_device_warnings(request.workloads, draft.plan, rows.nodes)
    warnings = (*moved, *fitted, *replaced, *stopped, *unable, *limited, *draft.plan.warnings)
    if rejected := fleet.snapshot.unverified_deployment(request.name):
        warnings = (*unverified.replacement_warnings(rejected, draft.deployment), *warnings)
    plan = replace(_with_undeliverable(draft, rows.nodes), warnings=(*undecided, *warnings))
    if request.is_compose:
        plan = without_compose_defaults(plan, draft.before, draft.deployment)
        plan = replace(plan, notes=(*plan.notes, *reading_notes))
    plan = seed_plan.add_seed_notes(
        plan, draft.impact_input, request.local_folders, changed_secrets
    )
    return replace(draft, plan=plan, changed_secrets=changed_secrets)


def _with_reading(fleet: Fleet, request: DeployRequest) -> tuple[DeployRequest, tuple[str, ...]]:
    """Return a Compose request whose reading the next deploy recognises, and notes about it."""
    if not request.is_compose:
        return request, ()
    reading = request.reading or deployed_reading.newest_reading(fleet, request.name)
    notes = () if request.reading else readings.format_notes(reading, request.reading_differences)
    return replace(request, workloads=readings.with_reading(request.workloads, reading)), notes


def _keep_releases_and_scope(
    fleet: Fleet, request: DeployRequest, *, is_dry: bool
) -> tuple[DeployRequest, list[str]]:
    """Keep released images; raise if that or the scope would come from an unverified revision.

    A dry run returns the problems instead, so that the user can review the differences.
    """
    rejected = fleet.snapshot.unverified_deployment(request.name)
    problems = []
    if request.origins or (rejected and rejected.origins):
        from edge.ctl.deploy.fitting import released_images  # most manifests have no deploy keys

        request, problem = released_images.with_released_images(fleet, request)
        problems.append(problem)
    if rejected and fleet.requested_scope is None and not fleet.local_operator.scope.name:
        scope = fleet.deployment_permission_scope(request.name)
        problems.append(unverified.scope_problem(rejected, scope))
    problems = [each for each in problems if each]
    if problems and not is_dry:
        raise TrustError("not-authorised", f"cannot deploy {request.name}: {problems[0]}")
    return request, problems


def _with_undeliverable(draft: PreparedDeploy, nodes: Sequence[NodeRow]) -> DeployPlan:
    """Return the plan, in which a workload runs nowhere if no device can get its image."""
    plan = draft.plan
    deployed = draft.before.workloads if draft.before else ()
    placements = ((each.workload, each.node) for each in plan.changes if each.node)
    reasons = hub_images.undeliverable_workloads(
        draft.deployment.workloads, deployed, placements, nodes
    )
    unplaced = (*plan.unplaced, *dict.fromkeys(reasons.values()))
    return replace(plan, hopeless=(*plan.hopeless, *reasons), unplaced=unplaced)


def build_request(
    parsed: Manifest,
    workloads: tuple[Workload, ...],
    declared_volumes: images.VolumePathsByName,
    set_name: str = "",
) -> DeployRequest:
    """Return the deploy request for a manifest whose images are resolved."""
    return DeployRequest(
        name=parsed.name,
        workloads=workloads,
        declared_volumes=declared_volumes,
        apply_rollout=lambda deployment, devices, fallback: wave_resolution.with_rollout_settings(
            deployment, parsed, devices, fallback
        ),
        port_conflict_error=lambda conflict: manifest.port_error(parsed, *conflict),
        together=parsed.together,
        default_failover=frozenset(w.name for w in parsed.workloads if w.has_default_failover),
        set=set_name,
        origins=origins.manifest_origins(parsed, workloads),
        given=parsed.given,
        optional_secrets=parsed.optional_secrets,
        local_folders=parsed.local_folders,
        project_folder=os.path.dirname(parsed.file),  # noqa: PTH120 - "" for the current folder
        swarm=parsed.swarm,
        reading=parsed.reading,
        reading_differences=parsed.reading_differences,
        is_compose=parsed.section != "workload",
    )


def _fit_compose_to_fleet(
    fleet: Fleet, request: DeployRequest, rows: FleetStatus, *, can_query: bool = False
) -> tuple[DeployRequest, tuple[str, ...]]:
    """Return a Compose request without the defaults that the fleet cannot meet, and warnings."""
    if not request.is_compose:
        return request, ()
    known = fleet.ledger.deployments
    before = known.get(request.name)
    views = device_rows.scheduler_views(rows.nodes, fleet.ledger)
    devices: dict[str, set[str]] = {}
    for slot, node in device_rows.devices_by_replica(rows.replicas, request.name).items():
        devices.setdefault(workload_of(slot), set()).add(node)
    state = compose_fitting.FleetState(
        nodes=device_rows.with_extra_labels(views, rows.labels),
        scope=handover.scope_limits(fleet),
        before={each.name: each for each in before.workloads} if before else {},
        image_volumes=images.volumes_by_workload(
            fleet, request.workloads, request.declared_volumes
        ),
        devices=devices,
        site_ports=swarm_fitting.site_ports(e for e in known.values() if e is not before),
    )
    is_empty = cache(partial(empty_volumes.is_empty_everywhere, fleet, rows, request.name))
    workloads, kept = kept_volumes.keep_volumes(
        request.workloads, state.before.values(), is_empty if can_query else None
    )
    workloads, dropped = swarm_fitting.fit_placements(
        workloads, request.swarm, state, is_together=request.together
    )
    workloads, warnings = compose_fitting.fit_workloads(workloads, state)
    return replace(request, workloads=workloads), (*kept, *dropped, *warnings)


def downgrade_on_request(request: DeployRequest) -> DeployRequest:
    """Return a request that 0.2.0 can read, or raise. Prints what is lost."""
    if not request.is_compose:
        downgrade.check_readable(request.name, request.workloads)
        return request
    workloads, losses = downgrade.downgrade_workloads(request.workloads)
    downgrade.check_readable(request.name, workloads)
    if workloads != request.workloads:
        for line in downgrade.format_forced_warnings(request.name, losses):
            terminal.print_message(line)
    return replace(request, workloads=workloads)


def _downgrade_for_old_machines(
    fleet: Fleet, request: DeployRequest, rows: FleetStatus
) -> DeployRequest:
    """Return a Compose request that the hub and the deployment's devices can read.

    Prints what is lost, and which machines to upgrade.
    """
    has_built = any(
        hub_images.has_no_registry(e) for w in request.workloads for e in w.program_images
    )
    if has_built or not request.is_compose:  # no downgrade gets a built image to an old device
        return request
    if any(each.replicate for each in request.workloads):  # an old device could start it empty
        return request
    workloads, losses = downgrade.downgrade_workloads(request.workloads)
    if workloads == request.workloads:
        return request
    if not (machines := _outdated_machines(fleet, request, rows)):
        return request
    for line in downgrade.format_warnings(request.name, machines, losses):
        terminal.print_message(line)
    return replace(request, workloads=workloads)


def _without_unsupported_archives(
    fleet: Fleet, request: DeployRequest, rows: FleetStatus
) -> DeployRequest:
    """Return a Compose request without large folders, if some machine cannot transfer them."""
    if not (request.is_compose and any(each.folder_images for each in request.workloads)):
        return request
    from edge.ctl.deploy.fitting import archive_fallback  # rarely needed

    if downgrade.is_forced(os.environ):
        return archive_fallback.without_archives(request, f"{downgrade.FORCED_SETTING} is set")
    unable = {each.name for each in rows.nodes if each.schema and hub_images.lacks_packs(each)}
    if not (machines := _outdated_machines(fleet, request, rows, unable)):
        return request
    reason = f"Tutti on {join_truncated(machines)} is too old or lacks its zstd library"
    return archive_fallback.without_archives(request, reason)


def _outdated_machines(
    fleet: Fleet, request: DeployRequest, rows: FleetStatus, also: Collection[str] = ()
) -> list[str]:
    """Return the hub and the deployment's devices if they run 0.2.0, or are listed in ``also``."""
    known = device_rows.scheduler_views(rows.nodes, fleet.ledger)
    views = tuple(replace(each, schema=1) if each.name in also else each for each in known)
    placed = device_rows.devices_by_replica(rows.replicas, request.name)
    machines = downgrade.outdated_devices(
        request.workloads,
        device_rows.with_extra_labels(views, rows.labels),
        ((workload_of(slot), node) for slot, node in placed.items()),
        is_together=request.together,
    )
    is_hub_old = fleet.snapshot.hub_info().schema < downgrade.COMPOSE_SCHEMA
    return ["the hub", *machines] if is_hub_old else machines


def _apply_fallback(
    fleet: Fleet, request: DeployRequest, rows: FleetStatus, *, is_dry: bool, is_yes: bool
) -> DeployRequest:
    """Return the request with auto-detected secrets as plain text, where encryption is impossible.

    Prints a warning for each such secret.
    """
    if not request.optional_secrets:
        return request
    from edge.ctl.deploy.fitting import plaintext  # only for some Compose files

    before = fleet.ledger.deployments.get(request.name)
    scope = handover.target_scope_name(fleet, request.name)
    # The plan of a first deploy assumes approval, as it does for all other secrets.
    can_approve = is_yes or sys.stdin.isatty() or (is_dry and before is None)
    devices = eligibility.load_eligibility(fleet, rows, lambda _: False)
    approved = {
        name
        for name, device in devices.members.items()
        if devices.denial_reason(device, scope) is None
        and (can_approve or not devices.needs_approval(device, scope))
    }
    targets = plaintext.SecretSupport(
        nodes=devices.placement.nodes,
        current=devices.placement.current,
        outdated=frozenset(r.name for r in rows.nodes if SECRET_FILES_FEATURE not in r.features),
        unapproved=frozenset(row.name for row in rows.nodes) - approved,
    )
    sealed = plaintext.DeployContent(
        name=request.name,
        workloads=request.workloads,
        together=request.together,
        given=request.given,
        optional_secrets=request.optional_secrets,
        local_folders=request.local_folders,
    )
    chosen, warnings = plaintext.fall_back_to_plaintext_secrets(sealed, before, targets)
    for warning in warnings:
        terminal.print_message(warning)
    return replace(request, workloads=chosen.workloads, local_folders=chosen.local_folders)


def _changed_secrets(fleet: Fleet, request: DeployRequest, *, is_dry: bool) -> tuple[str, ...]:
    """Return the ``deployment/name`` of each secret whose value a Compose file changes.

    A new value needs no new revision, so the deploy preview would not show it. Comparing values
    needs the operator's key; a dry run skips it if the key is locked.
    """
    used = {name for workload in request.workloads for name in workload.secrets}
    given = {f"{request.name}/{name}": request.given[name] for name in used & {*request.given}}
    sealed = sorted(given.keys() & fleet.snapshot.boxes.keys())
    if not sealed:
        return ()
    if is_dry and not fleet.is_key_unlocked:
        problem = f"{request.name}: cannot check for changed secrets while your key is locked"
        terminal.print_message(f"warning: {problem}; run `edgectl key unlock` first")
        return ()
    changed = []
    for name in sealed:
        with suppress(TrustError):  # deploy sets a value that it cannot open again
            box = fleet.snapshot.boxes[name]
            opener = fleet.operator_key.opener
            if trust.open_secret(box, opener, fleet.ledger) == given[name]:
                continue
        changed.append(name)
    return tuple(changed)
