"""Deploys Compose credentials in plain text if a device cannot receive them encrypted.

Earlier releases did not encrypt these values, so their workloads may be running on devices that are
too old or not approved for secrets. Such a workload keeps running, with a warning.
A value that was encrypted in the previous revision never falls back to plain text. Otherwise the
hub could expose a secret by misreporting what devices support.
"""

import dataclasses
from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge import placement, substitution
from edge.documents import Deployment
from edge.manifest.drafts import LocalFolder
from edge.manifest.mounts import SECRET_VARIABLE_PREFIX
from edge.model import Workload
from edge.model.folders import FolderEntry, Mount
from edge.names import Slot, workload_of
from edge.placement import Held, NodeView
from edge.secrets import secret_files, secret_values
from edge.util.notices import warning_line
from edge.util.text_utils import join_truncated


class DeployContent(Struct, frozen=True, kw_only=True):
    """The workloads and secret values of a deploy, before or after the plain-text fallback."""

    name: str
    workloads: tuple[Workload, ...]
    together: bool
    given: Mapping[str, bytes]
    optional_secrets: frozenset[str]
    local_folders: Mapping[str, LocalFolder] = {}


class SecretSupport(Struct, frozen=True, kw_only=True):
    """The fleet's devices, and which are too old or not approved to receive secrets."""

    nodes: tuple[NodeView, ...]
    current: Mapping[Slot, Held] = {}
    outdated: frozenset[str] = frozenset()
    """Devices whose edge-node is too old to mount a single secret file into a folder."""
    unapproved: frozenset[str] = frozenset()
    """Devices that are not approved to receive secrets, and that this command cannot approve."""


def fall_back_to_plaintext_secrets(
    content: DeployContent, before: Deployment | None, targets: SecretSupport
) -> tuple[DeployContent, tuple[str, ...]]:
    """Turn auto-detected secrets back into plain text where devices cannot receive them.

    Returns the resulting workloads and secrets, and warnings for the user.
    """
    earlier = before.workloads_by_name if before else {}
    content, warnings = _without_undeliverable_seeds(content, earlier, targets)
    optional = content.optional_secrets
    movable = {w.name: _new_secrets(w, optional, earlier.get(w.name)) for w in content.workloads}
    plain = tuple(_unsealed(e, movable[e.name], content) for e in content.workloads)
    hosts = _hosts(replace(content, workloads=plain), targets)
    workloads = []
    for sealed, unsealed in zip(content.workloads, plain, strict=True):
        names = movable[sealed.name]
        chosen = sealed
        if names and (obstacle := _obstacle(hosts[sealed.name], targets)):
            chosen = unsealed
            exposed = "in plain text, readable by every operator and in hub backups"
            listed = _listed(sealed, names)
            warnings.append(f"{sealed.name}: signing {listed} {exposed}: {obstacle}")
        workloads.append(chosen)
        warnings += _risks(chosen, optional, earlier.get(sealed.name), targets)
    result = replace(content, workloads=tuple(workloads))
    return result, tuple(f"warning: {each}" for each in warnings)


def _without_undeliverable_seeds(
    content: DeployContent, earlier: Mapping[str, Workload], targets: SecretSupport
) -> tuple[DeployContent, list[str]]:
    """Drop each seed whose new secrets a device cannot receive; they never become plain text."""
    optional = content.optional_secrets
    workloads = content.workloads
    seeded = {
        n for e in workloads for n, at in e.secrets.items() if secret_files.is_seed_target(at)
    }
    if not seeded:
        return content, []
    bare = (_without_secrets(each, optional) for each in workloads)
    hosts = _hosts(replace(content, workloads=tuple(bare)), targets)
    obstacles = {
        each.secrets[name].partition(":")[0]: obstacle
        for each in workloads
        for name in _new_secrets(each, optional & seeded, earlier.get(each.name))
        if (obstacle := _obstacle(hosts[each.name], targets))
    }
    local = dict(content.local_folders)
    for volume, obstacle in obstacles.items():
        if volume in local and local[volume].is_required:
            paths = {at for each in workloads for at in each.secrets.values()}
            files = sorted(e.partition(":")[2] for e in paths if e.startswith(f"{volume}:"))
            problem = f"it has files that look secret ({join_truncated(files)}), and {obstacle}"
            advice = (
                "If they hold no credentials, list them under `public` in the top-level `x-edge`"
            )
            local[volume] = dataclasses.replace(local[volume], problem=f"{problem}. {advice}")
        workloads = tuple(secret_files.without_seed(each, volume) for each in workloads)
    warnings = [
        f"cannot seed volume {v}, which has secret files: {e}" for v, e in obstacles.items()
    ]
    content = replace(
        content, workloads=workloads, optional_secrets=optional - seeded, local_folders=local
    )
    return content, warnings


def _without_secrets(workload: Workload, names: Collection[str]) -> Workload:
    return replace(workload, secrets={k: v for k, v in workload.secrets.items() if k not in names})


def _new_secrets(workload: Workload, optional: Collection[str], old: Workload | None) -> list[str]:
    sealed = set(old.secrets.values()) if old else set()
    secrets = workload.secrets.items()
    return [name for name, target in secrets if name in optional and target not in sealed]


def _unsealed(workload: Workload, names: Collection[str], content: DeployContent) -> Workload:
    """Return a workload with the named secrets turned into plain-text variables and files."""
    env = dict(workload.env)
    files = dict(workload.files)
    secrets = {**workload.secrets}
    mounts = dict(workload.mounts)
    for name in names:
        target = secrets.pop(name)
        text = content.given[name].decode()
        if target.startswith(SECRET_VARIABLE_PREFIX):
            env[target.removeprefix(SECRET_VARIABLE_PREFIX)] = text.replace("@{", "@@{")
        elif target in workload.permissions:
            mounts[target] = Mount(source=name, file=FolderEntry(path="file", text=text))
        else:
            files[target] = substitution.escape_placeholders(text)
    used = substitution.referenced_labels((*env.values(), *files.values()))
    labels = tuple(sorted({*workload.values, *used}))
    return replace(workload, env=env, files=files, mounts=mounts, secrets=secrets, values=labels)


def _hosts(plain: DeployContent, targets: SecretSupport) -> dict[str, set[str]]:
    """Return the devices that each workload would run on if it had no encrypted secrets."""

    def with_secrets(node: NodeView) -> NodeView:
        secrets = secret_values.needed_values(plain.name, plain.workloads, node.site, node.name)
        return replace(node, sealed=node.sealed | secrets, ready=True)

    nodes = [n if n.name in targets.unapproved else with_secrets(n) for n in targets.nodes]
    placed: dict[str, set[str]] = {}
    for slot, node in placement.assign([plain], nodes, targets.current).places.items():
        placed.setdefault(workload_of(slot), set()).add(node)
    return {
        each.name: placed[each.name]
        if each.name in placed and each.failover == "none" and not each.scale
        else _eligible(each, targets)
        for each in plain.workloads
    }


def _eligible(workload: Workload, targets: SecretSupport) -> set[str]:
    nodes = targets.nodes
    return {n.name for n in nodes if not placement.eligible(workload, site=n.site, labels=n.labels)}


def _obstacle(hosts: set[str], targets: SecretSupport) -> str:
    """Return why these devices cannot receive encrypted secrets and how to fix it, or ""."""
    if outdated := join_truncated(sorted(hosts & targets.outdated)):
        problem = f"encrypted secrets need a newer edge-node on {outdated}, and a current hub"
        return f"{problem}; upgrade, then deploy again"
    if unapproved := join_truncated(sorted(hosts & targets.unapproved)):
        problem = f"no operator approved {unapproved} to receive secrets"
        return f"{problem}; run `edgectl node approve`, then deploy again"
    return ""


def _risks(
    workload: Workload, optional: Collection[str], earlier: Workload | None, targets: SecretSupport
) -> Iterator[str]:
    """Warn if encrypted credentials may fail on old devices, or were once in plain text."""
    names = [name for name in workload.secrets if name in optional]
    outdated = join_truncated(sorted(_eligible(workload, targets) & targets.outdated))
    if names and outdated:
        problem = f"{_listed(workload, names)} may not work if it runs on {outdated}"
        yield f"{workload.name}: {problem}; upgrade edge-node there, and edge-hub"
    yield from _exposure_warnings(workload, names, earlier)


def exposed_backup_warnings(workloads: Iterable[Workload], before: Deployment) -> Iterator[str]:
    """Warn of each backup secret that the previous revision, ``before``, had in plain text."""
    for helper in filter(None, (each.backup_helper for each in workloads)):
        earlier = before.workloads_by_name.get(helper.name)
        warnings = _exposure_warnings(helper, helper.secrets, earlier and earlier.backup_helper)
        yield from map(warning_line, warnings)


def _exposure_warnings(
    workload: Workload, names: Iterable[str], earlier: Workload | None
) -> Iterator[str]:
    signed = {*earlier.files, *(SECRET_VARIABLE_PREFIX + e for e in earlier.env)} if earlier else ()
    if exposed := [name for name in names if workload.secrets[name] in signed]:
        problem = f"earlier revisions have {_listed(workload, exposed)} in plain text"
        yield f"{workload.name}: {problem}; change the credentials"


def _listed(workload: Workload, names: Collection[str]) -> str:
    return ", ".join(workload.secrets[name].removeprefix(SECRET_VARIABLE_PREFIX) for name in names)
