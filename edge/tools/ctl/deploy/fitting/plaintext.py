"""Keeps credentials out of new revisions, and recognises the revisions of 0.6.0 that have some.

That release signed a guessed secret in plain text if a device could not receive it encrypted.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.manifest.mounts import SECRET_VARIABLE_PREFIX
from edge.model import Workload, control_labels, substitution
from edge.model.control_labels import PUBLIC_LABEL
from edge.model.folders import FolderEntry, Mount
from edge.secrets import secret_files
from edge.tools.ctl.deploy.loading import signed_credentials
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.output import toml
from edge.tools.ctl.secrets import approval_prompt
from edge.tools.ctl.secrets.distribution import SecretChanges
from edge.util.notices import warning_line
from edge.util.text_utils import join_truncated
lazy from edge.tools.ctl.compose.secret_rules import PLAINTEXT_RISK


def find_problem(
    request: DeployRequest,
    running: Deployment | None,
    changes: SecretChanges,
    replicas: Iterable[ReplicaRow],
) -> str:
    """Return why the credentials of a file cannot go into a new revision, or ""."""
    if request.exposed and not request.is_file_unchanged:
        return _format_refusal(request, request.exposed, "encrypt each as its warning describes")
    if unsealed := _former_secrets(request, running):
        return _format_refusal(request, unsealed, "it has been a secret, so keep it one")
    users = {each.name for each in request.workloads if each.all_secrets}
    hosts = {row.node for row in replicas if row.workload in users}
    if unapproved := hosts & changes.unapproved_devices:
        names = join_truncated(sorted(unapproved))
        advice = approval_prompt.format_approval_advice(unapproved)
        return f"its replicas on {names} would stop, because secrets need an approval; {advice}"
    return ""


def _former_secrets(request: DeployRequest, running: Deployment | None) -> list[str]:
    """Return the plain variables and files that are secrets in the running revision.

    A Compose file can make a file plain only on purpose, by its ``public`` list or ``configs``.
    """
    names: set[str] = set()
    for workload in request.workloads:
        if old := running and running.workloads_by_name.get(workload.name):
            plain = replace(workload, files={}, mounts={}) if request.is_compose else workload
            names.update(_exposed_targets(old.secrets.values(), plain))
    return sorted(names.difference(request.public))


def _format_refusal(request: DeployRequest, names: Sequence[str], remedy: str) -> str:
    entries = toml.format_value(list(names))
    line = f"x-edge: {{ public: {entries} }}" if request.is_compose else f"public = {entries}"
    return (
        f"{join_truncated(names)} would be {PLAINTEXT_RISK}; {remedy}."
        f" If it is no credential, add `{line}` at the top of the file"
    )


def restore_plaintext(request: DeployRequest, deployed: Deployment) -> DeployRequest:
    """Return a Compose request with its credentials as release 0.6.0 signed them."""
    if not request.is_compose:
        return request
    workloads = []
    for workload in request.workloads:
        old = deployed.workloads_by_name.get(workload.name)
        if old is None or PUBLIC_LABEL in old.prefer:  # release 0.6.0 signed no such label
            workloads.append(workload)
        else:
            workloads.append(_as_in(old, workload, request))
    return replace(request, workloads=tuple(workloads))


def _as_in(old: Workload, workload: Workload, request: DeployRequest) -> Workload:
    workload = control_labels.without_labels(workload, PUBLIC_LABEL)
    guessed = {n: at for n, at in workload.secrets.items() if n in request.guessed_secrets}
    unsealed = {}
    for name, target in guessed.items():
        if target in old.secrets.values():
            continue
        if secret_files.is_seed_target(target):  # such a seed was left out
            workload = secret_files.without_seed(workload, target.partition(":")[0])
        else:
            unsealed[name] = request.given[name].decode()
    return with_plain_texts(workload, unsealed) if unsealed else workload


def with_plain_texts(workload: Workload, texts: Mapping[str, str]) -> Workload:
    """Return a workload with these secrets turned into plain-text variables and files."""
    env = dict(workload.env)
    files = dict(workload.files)
    secrets = dict(workload.secrets)
    mounts = dict(workload.mounts)
    for name, text in texts.items():
        target = secrets.pop(name)
        if target.startswith(SECRET_VARIABLE_PREFIX):
            env[target.removeprefix(SECRET_VARIABLE_PREFIX)] = text.replace("@{", "@@{")
        elif target in workload.permissions:
            mounts[target] = Mount(source=name, file=FolderEntry(path="file", text=text))
        else:
            files[target] = substitution.escape_placeholders(text)
    used = substitution.referenced_labels((*env.values(), *files.values()))
    labels = tuple(sorted({*workload.values, *used}))
    return replace(workload, env=env, files=files, mounts=mounts, secrets=secrets, values=labels)


def describe_plaintext(deployed: Deployment) -> Iterator[str]:
    """Yield a line for each workload that has credentials in plain text."""
    for workload in deployed.workloads:
        if PUBLIC_LABEL in workload.prefer:
            continue
        if names := sorted({each.name for each in signed_credentials.find_credentials(workload)}):
            yield (
                f"{workload.name}: {join_truncated(names)} must be encrypted, or listed under "
                "`public`; this revision is in plain text, so change each real credential"
            )


def exposure_warnings(workloads: Iterable[Workload], before: Deployment) -> Iterator[str]:
    """Warn of each secret that the previous revision, ``before``, had in plain text."""
    for workload in workloads:
        earlier = before.workloads_by_name.get(workload.name)
        if earlier is None:
            continue
        exposed = _exposed_targets(workload.secrets.values(), earlier)
        if workload.backup_helper and earlier.backup_helper:
            targets = workload.backup_helper.secrets.values()
            exposed += _exposed_targets(targets, earlier.backup_helper)
        if exposed:
            problem = f"earlier revisions have {', '.join(exposed)} in plain text"
            yield warning_line(f"{workload.name}: {problem}; change the credentials")


def _exposed_targets(targets: Collection[str], plain: Workload) -> list[str]:
    signed = {*plain.files, *(SECRET_VARIABLE_PREFIX + each for each in plain.env)}
    signed |= {target for target, mount in plain.mounts.items() if mount.file}
    return [each.removeprefix(SECRET_VARIABLE_PREFIX) for each in targets if each in signed]
