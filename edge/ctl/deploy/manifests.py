"""From a manifest that somebody wrote to a deploy that is drafted."""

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
"""Largest file that is read, in bytes; the parsers have lower limits of their own."""
TOO_LARGE = f"it is larger than {SIZE_MAX} bytes"
SEEN_MAX = 100
"""Files of a folder that are looked at; so many are no configuration."""
STDIN = "stdin"
SERVICES = re.compile(r"^services[ \t]*:", re.MULTILINE)
YAML = frozenset({".yaml", ".yml"})
"""How names of Compose files end."""


def read(path: Path, picked: Picked = ALL) -> Manifest:
    """Return what a manifest or Compose file says; raise what reading it raises.

    ``-`` is what comes on stdin, as for most programs.
    """
    text, file = _text(path)
    if is_compose(file, text):
        from edge.ctl.compose import reading  # with a parser of YAML: 50 ms

        return reading.read(text, file, Beside(file, Path()), picked)
    if picked.profiles or picked.without:
        problem = "cannot pick from a manifest: --profile and --without"
        raise ManifestError(f"{problem} are for Compose files", file=file)
    written = manifest.parse(text, file=file)
    if picked.node:
        written = manifest.bound(written, picked.node, text)
    return manifest.with_files(written, Beside(file).read)


def converted(path: Path, picked: Picked) -> "Converted":
    """Return the manifest for a Compose file, and what is to be said of it."""
    from edge.ctl.compose import reading

    text, file = _text(path)
    return reading.convert(text, file, Beside(file, Path()), picked)


def is_compose(file: str, text: str) -> bool:
    """Return whether a file is no manifest but Compose's, by its name or its text."""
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
    """The folder of a manifest or Compose file, and nothing outside of it."""

    def __init__(self, file: str, start: Path | None = None) -> None:
        """Take a file's name; others are seen from its folder, or from ``start``."""
        self._folder = Path(file).parent
        self._start = start or self._folder

    def read(self, name: str) -> bytes:
        """Return a whole file; raise `OSError`, with `EFBIG` if it is too large."""
        with self._inside(name).open("rb") as file:
            content = file.read(SIZE_MAX + 1)
        if len(content) > SIZE_MAX:
            raise OSError(EFBIG, f"{TOO_LARGE}; shorten it, or put it into an image")
        return content

    def sizes(self, name: str) -> Mapping[str, int] | None:
        """Return the files in a folder with their sizes, at most `SEEN_MAX`."""
        whole = self._inside(name)
        if not whole.exists():
            return None
        if whole.is_file():
            return {"": whole.stat().st_size}
        found = (each for each in whole.rglob("*") if each.is_file())
        return {
            str(each.relative_to(whole)): each.stat().st_size
            for each in islice(found, SEEN_MAX)
        }

    def _inside(self, name: str) -> Path:
        try:
            whole = (self._start / name).resolve()
        except (ValueError, RuntimeError) as error:  # a NUL; links in a circle
            raise OSError(EINVAL, "no file can have this path") from error
        if not whole.is_relative_to(self._folder.resolve()):
            raise PermissionError(EACCES, "it is not in the folder of the manifest")
        return whole


def drafted(
    opened: Fleet,
    file: Path,
    picked: Picked = ALL,
    *,
    is_dry: bool,
    is_yes: bool = False,
) -> Draft:
    """Read, resolve and place a manifest; the registry and the hub work meanwhile."""
    written = read(file, picked)
    asked = Images(opened, written)
    templates = [each.template for each in written.workloads]
    rows = drafting.learn(opened, written.name, templates)
    words: tuple[Node, ...] = ()
    if picked.node:
        from edge.ctl.secrets import newcomers  # seldom

        rows = replace(rows, labels={picked.node: {NODE_LABEL: picked.node}})
        words = newcomers.label_approvals(opened, rows, is_yes=is_yes or is_dry)
    made = content(written, asked.workloads(rows.nodes), asked.declared_volumes)
    found = drafted_content(opened, made, rows, is_dry=is_dry, is_yes=is_yes)
    found.handout.documents[:0] = words
    return found


def drafted_content(
    opened: Fleet, made: Content, rows: Rows, *, is_dry: bool, is_yes: bool
) -> Draft:
    """Draft a deploy, with the secrets that come from a Compose file."""
    made = _deliverable(opened, made, rows, is_dry=is_dry, is_yes=is_yes)
    found = drafting.draft(opened, made, rows, is_dry=is_dry, is_yes=is_yes)
    return replace(found, changed_secrets=_changed_secrets(opened, made, is_dry=is_dry))


def content(
    written: Manifest,
    workloads: tuple[Workload, ...],
    declared_volumes: images.VolumePaths,
    of: str = "",
) -> Content:
    """Return what a manifest has run, with its images found; ``of`` is its set."""
    return Content(
        name=written.name,
        workloads=workloads,
        declared_volumes=declared_volumes,
        stage=lambda made, fleet, back: rollout_limits.staged(
            made, written, fleet, back
        ),
        refused=lambda found: manifest.port_error(written, *found),
        together=written.together,
        default_failover=frozenset(
            each.name for each in written.workloads if each.has_default_failover
        ),
        set=of,
        given=written.given,
        optional_secrets=written.optional_secrets,
        is_compose=written.section != "workload",
    )


def _deliverable(
    opened: Fleet, made: Content, rows: Rows, *, is_dry: bool, is_yes: bool
) -> Content:
    """Return the content without the optional secrets that its devices cannot take.

    Prints a warning for each of them.
    """
    if not made.optional_secrets:
        return made
    from edge.ctl.deploy import plaintext  # only for some Compose files

    before, scope = opened.ledger.deployments.get(made.name), opened.scope_of(made.name)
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
        name=made.name,
        workloads=made.workloads,
        together=made.together,
        given=made.given,
        optional_secrets=made.optional_secrets,
    )
    chosen, warnings = plaintext.fall_back(sealed, before, targets)
    for warning in warnings:
        terminal.tell(warning)
    return replace(made, workloads=chosen.workloads)


def _changed_secrets(opened: Fleet, made: Content, *, is_dry: bool) -> tuple[str, ...]:
    """Return the full names of the secrets that a Compose file gives a new value.

    A new value needs no new revision, so a plan does not show it. Comparing needs the
    operator's key, and a dry run does not ask for its passphrase.
    """
    used = {name for workload in made.workloads for name in workload.secrets}
    given = {f"{made.name}/{name}": made.given[name] for name in used & {*made.given}}
    sealed = sorted(given.keys() & opened.boxes.keys())
    if not sealed:
        return ()
    if is_dry and not opened.signs_unasked:
        problem = f"{made.name}: the values of its secrets were not compared"
        terminal.tell(f"{problem}; run `edgectl key unlock` first")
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
    """Ask the registries how much is to be fetched; a first version fetches all."""
    if draft.before is None:
        return draft.plan
    from edge.ctl.deploy import pulls  # which only a plan tells of

    wanted = pulls.images(draft.plan, draft.ground)
    sizes = images.desk(opened).layers(wanted, {})
    return pulls.priced(draft.plan, draft.ground, sizes)
