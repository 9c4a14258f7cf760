"""Warns of a new backup repository or login that the devices cannot use."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment, Document, Secret
from edge.model import Backup, conditions
from edge.placement import backups
from edge.secrets import secret_values
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.remote import backup_calls, fanout
from edge.tools.ctl.remote.backup_calls import BackedUpReplica
from edge.util.text_utils import join_truncated, pluralise

CHECK_TIMEOUT = 90.0
"""Seconds; a device waits a minute for a server that does not answer."""
LATER = "`edgectl status` reports a backup that fails"


def check_repositories(
    fleet: Fleet,
    deployment: Deployment,
    before: Deployment | None,
    rows: Sequence[ReplicaRow],
    submitted: Iterable[Document] = (),
) -> Iterator[str]:
    """Have devices test a changed backup repository or login, and yield the lines to print.

    The change may come from the revision or from the ``submitted`` secrets. Only the first few
    devices are asked, to keep the command short.
    """
    earlier = before.workloads if before else ()
    known = [each.backup for each in earlier if each.backup]
    sent = _versions_by_recipient(submitted)
    untested = []
    for replica in backup_calls.find_replicas([deployment], [row for row in rows if row.node]):
        versions = sent.get(fleet.ledger.names.get(replica.row.node, ""), {})
        secrets = _used_by_backups(deployment, replica.row.workload, versions)
        if not (secrets or _has_new_settings(deployment, replica.row, known)):
            continue
        # After an edit, a reported problem may still be that of the earlier settings.
        if not known and (problem := _reported_problem(replica.row)):
            yield _warning(replica, problem)
        else:
            untested.append(replace(replica, new_secrets=secrets))
    can_call = not fleet.restricted_key and fleet.is_key_unlocked
    online = [each for each in untested if can_call and each.row.state != "unknown"]
    asked = online[: fanout.CONCURRENCY]
    if asked:
        yield f"testing the backup repository of {join_truncated(each.title for each in asked)}"
    for outcome in backup_calls.call_devices(fleet, asked, "volume-test-backup", CHECK_TIMEOUT):
        if outcome.response:
            yield _warning(outcome.replica, outcome.response)
        elif outcome.error:
            problem = f"cannot test the backup repository of {outcome.replica.title}"
            yield f"warning: {problem}: {outcome.error}; {LATER}"
        else:
            yield f"{outcome.replica.title}: its backup repository is ready"
    if skipped := len(untested) - len(asked):
        yield f"note: the backup repository of {pluralise(skipped, 'replica')} is untested; {LATER}"


def _has_new_settings(deployment: Deployment, row: ReplicaRow, known: Iterable[Backup]) -> bool:
    backup = deployment.workloads_by_name[row.workload].backup
    earlier = (backups.access_settings(each, row.site, row.node) for each in known)
    return backup is not None and backups.access_settings(backup, row.site, row.node) not in earlier


def _versions_by_recipient(documents: Iterable[Document]) -> dict[str, dict[str, int]]:
    versions: dict[str, dict[str, int]] = {}
    for secret in (each for each in documents if isinstance(each, Secret)):
        versions.setdefault(secret.recipient, {})[secret.name] = secret.version
    return versions


def _used_by_backups(
    deployment: Deployment, workload: str, versions: dict[str, int]
) -> dict[str, int]:
    helper = deployment.workloads_by_name[workload].backup_helper
    used = {f"{deployment.name}/{name}" for name in helper.secrets} if helper else set()
    return {k: v for k, v in versions.items() if secret_values.secret_of(k) in used}


def _reported_problem(row: ReplicaRow) -> str:
    condition = conditions.find(row, conditions.BACKUP)
    return condition.values.get("problem", "") if condition else ""


def _warning(replica: BackedUpReplica, problem: str) -> str:
    return f"warning: {replica.title} is not backed up: {problem}"
