"""Loads a manifest or Compose file and turns it into a planned deploy."""

import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from errno import EACCES, EFBIG, EINVAL
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from edge import manifest, secret_files, trust
from edge.compose.picking import ALL, NODE_LABEL, Picked
from edge.ctl.deploy import drafting, images, rollout_limits
from edge.ctl.deploy.drafting import Content, Draft
from edge.ctl.deploy.images import Images
from edge.ctl.deploy.plan import Plan
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.home import contexts
from edge.ctl.output import terminal
from edge.ctl.secrets import holders
from edge.ctl.secrets.holders import Rows
from edge.documents import Node
from edge.errors import ManifestError, TrustError
from edge.manifest import Manifest
from edge.model import Workload

if TYPE_CHECKING:
    from edge.compose.project import Converted

SIZE_MAX = 1024 * 1024
"""The largest file that is read; the parsers have lower limits of their own."""
TOO_LARGE = f"it is larger than {SIZE_MAX} bytes"
SEEN_MAX = 100
"""A mounted folder with this many files is not configuration, so listing stops."""
STDIN = "stdin"
SERVICES = re.compile(r"^services[ \t]*:", re.MULTILINE)
YAML = frozenset({".yaml", ".yml"})


def read(path: Path, options: Picked = ALL) -> Manifest:
    """Load a manifest or Compose file; the path ``-`` means stdin."""
    text, file = _text(path)
    if is_compose(file, text):
        from edge.ctl.compose import reading  # imports the YAML parser: 50 ms

        return reading.read(text, file, Beside(file, Path()), options)
    if options.profiles or options.without:
        problem = "cannot select services in a manifest: --profile and --without"
        raise ManifestError(f"{problem} are for Compose files", file=file)
    parsed = manifest.parse(text, file=file)
    if options.node:
        parsed = manifest.bound(parsed, options.node, text)
    return manifest.with_files(parsed, Beside(file).read)


def converted(path: Path, options: Picked) -> "Converted":
    """Convert a Compose file, and return the manifest with its notices."""
    from edge.ctl.compose import reading

    text, file = _text(path)
    return reading.convert(text, file, Beside(file, Path()), options)


def is_compose(file: str, text: str) -> bool:
    """Return whether a file is a Compose file, by its suffix or else its content."""
    name = Path(file)
    if name.suffix in YAML or name.suffix == ".toml":
        return name.suffix in YAML
    return SERVICES.search(text) is not None


def _text(path: Path) -> tuple[str, str]:
    """Return the text of a file or of stdin, and its name for errors."""
    if str(path) == "-":
        content = sys.stdin.buffer.read(SIZE_MAX + 1)
        if len(content) > SIZE_MAX:
            raise ManifestError(f"cannot read it: {TOO_LARGE}", file=STDIN)
        return contexts.text(content, STDIN, ManifestError), STDIN
    return contexts.read(path, SIZE_MAX, ManifestError), str(path)


class Beside:
    """Reads files in the folder of a manifest or Compose file, and nowhere else."""

    def __init__(self, file: str, start: Path | None = None) -> None:
        """Resolve paths relative to ``start``, by default the folder of ``file``."""
        self._folder = Path(file).parent
        self._start = start or self._folder

    def read(self, name: str) -> bytes:
        """Return a whole file; raise `OSError`, with `EFBIG` if it is too large."""
        with self._resolve(name).open("rb") as file:
            content = file.read(SIZE_MAX + 1)
        if len(content) > SIZE_MAX:
            raise OSError(EFBIG, f"{TOO_LARGE}; shorten it, or put it into an image")
        return content

    def sizes(self, name: str) -> Mapping[str, int] | None:
        """Return the files in a folder with their sizes, at most `MAX_LISTED_FILES`."""
        path = self._resolve(name)
        if not path.exists():
            return None
        if path.is_file():
            return {"": path.stat().st_size}
        files = (each for each in path.rglob("*") if each.is_file())
        return {
            str(each.relative_to(path)): each.stat().st_size
            for each in islice(files, SEEN_MAX)
        }

    def _resolve(self, name: str) -> Path:
        try:
            path = (self._start / name).resolve()
        except (
            ValueError,
            RuntimeError,
        ) as error:  # a NUL character, or a symlink loop
            raise OSError(EINVAL, "invalid path") from error
        if not path.is_relative_to(self._folder.resolve()):
            raise PermissionError(EACCES, "it is not in the folder of the manifest")
        return path


def drafted(
    opened: Fleet,
    file: Path,
    options: Picked = ALL,
    *,
    is_dry: bool,
    is_yes: bool = False,
) -> Draft:
    """Load, resolve and plan a manifest; registry and hub are queried in parallel."""
    parsed = read(file, options)
    lookup = Images(opened, parsed)
    templates = [each.template for each in parsed.workloads]
    rows = drafting.learn(opened, parsed.name, templates)
    approvals: tuple[Node, ...] = ()
    if options.node:
        from edge.ctl.secrets import newcomers  # rarely needed

        rows = replace(rows, labels={options.node: {NODE_LABEL: options.node}})
        approvals = newcomers.label_approvals(opened, rows, is_yes=is_yes or is_dry)
    request = content(parsed, lookup.workloads(rows.nodes), lookup.declared_volumes)
    draft = drafted_content(opened, request, rows, is_dry=is_dry, is_yes=is_yes)
    draft.handout.documents[:0] = approvals
    return draft


def drafted_content(
    opened: Fleet, request: Content, rows: Rows, *, is_dry: bool, is_yes: bool
) -> Draft:
    """Draft a deploy, with the secrets that come from a Compose file."""
    request = _apply_fallback(opened, request, rows, is_dry=is_dry, is_yes=is_yes)
    draft = drafting.draft(opened, request, rows, is_dry=is_dry, is_yes=is_yes)
    return replace(
        draft, changed_secrets=_changed_secrets(opened, request, is_dry=is_dry)
    )


def content(
    parsed: Manifest,
    workloads: tuple[Workload, ...],
    declared_volumes: images.VolumePaths,
    set_name: str = "",
) -> Content:
    """Return the deploy request for a manifest whose images are resolved."""
    return Content(
        name=parsed.name,
        workloads=workloads,
        declared_volumes=declared_volumes,
        stage=lambda deployment, devices, fallback: rollout_limits.staged(
            deployment, parsed, devices, fallback
        ),
        refused=lambda conflict: manifest.port_error(parsed, *conflict),
        together=parsed.together,
        default_failover=frozenset(
            each.name for each in parsed.workloads if each.has_default_failover
        ),
        set=set_name,
        given=parsed.given,
        optional_secrets=parsed.optional_secrets,
        is_compose=parsed.section != "workload",
    )


def _apply_fallback(
    opened: Fleet, request: Content, rows: Rows, *, is_dry: bool, is_yes: bool
) -> Content:
    """Return the request without the optional secrets that its devices cannot take.

    Prints a warning for each of them.
    """
    if not request.optional_secrets:
        return request
    from edge.ctl.deploy import plaintext  # only for some Compose files

    before, scope = (
        opened.ledger.deployments.get(request.name),
        opened.scope_of(request.name),
    )
    # The plan of a first deploy assumes approval, as it does for all other secrets.
    can_approve = is_yes or sys.stdin.isatty() or (is_dry and before is None)
    devices = holders.sort_devices(opened, rows, lambda _: False)
    approved = {
        name
        for name, device in devices.members.items()
        if devices.refusal(device, scope) is None
        and (can_approve or not devices.is_new(device, scope))
    }
    targets = plaintext.Targets(
        nodes=devices.sites.nodes,
        current=devices.sites.current,
        outdated=frozenset(
            row.name for row in rows.nodes if secret_files.FEATURE not in row.features
        ),
        unapproved=frozenset(row.name for row in rows.nodes) - approved,
    )
    sealed = plaintext.SealedContent(
        name=request.name,
        workloads=request.workloads,
        together=request.together,
        given=request.given,
        optional_secrets=request.optional_secrets,
    )
    chosen, warnings = plaintext.fall_back(sealed, before, targets)
    for warning in warnings:
        terminal.tell(warning)
    return replace(request, workloads=chosen.workloads)


def _changed_secrets(
    opened: Fleet, request: Content, *, is_dry: bool
) -> tuple[str, ...]:
    """Return the full names of the secrets that a Compose file gives a new value.

    A new value needs no new revision, so a plan does not show it. Comparing needs the
    operator's key, and a dry run does not ask for its passphrase.
    """
    used = {name for workload in request.workloads for name in workload.secrets}
    given = {
        f"{request.name}/{name}": request.given[name]
        for name in used & {*request.given}
    }
    sealed = sorted(given.keys() & opened.boxes.keys())
    if not sealed:
        return ()
    if is_dry and not opened.signs_unasked:
        problem = f"{request.name}: the values of its secrets were not compared"
        terminal.tell(f"warning: {problem}; run `edgectl key unlock` first")
        return ()
    changed = []
    for name in sealed:
        with suppress(TrustError):  # deploy sets a value that it cannot open again
            box, opener = opened.boxes[name], opened.operator.opener
            if trust.open_secret(box, opener, opened.ledger) == given[name]:
                continue
        changed.append(name)
    return tuple(changed)


def priced(opened: Fleet, draft: Draft) -> Plan:
    """Add download sizes from the registries to the plan, except on a first deploy."""
    if draft.before is None:
        return draft.plan
    from edge.ctl.deploy import pulls  # only `edgectl plan` needs it

    wanted = pulls.images(draft.plan, draft.ground)
    sizes = images.desk(opened).layers(wanted, {})
    return pulls.priced(draft.plan, draft.ground, sizes)
