"""After a deploy, warns of a new backup repository or login that the devices cannot use."""

from collections.abc import Iterator, Sequence

from edge import backups, conditions
from edge.api.nodes import ReplicaRow
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.remote import backup_calls, fanout
from edge.ctl.remote.backup_calls import BackedUpReplica
from edge.documents import Deployment
from edge.util.text_utils import join_truncated, pluralise

CHECK_TIMEOUT = 90.0
"""Seconds; a device waits a minute for a server that does not answer."""
LATER = "`edgectl status` reports a backup that fails"


def check_repositories(
    fleet: Fleet, deployment: Deployment, before: Deployment | None, rows: Sequence[ReplicaRow]
) -> Iterator[str]:
    """Yield the lines to print. Only the first few devices are asked, to keep a deploy short."""
    earlier = before.workloads if before else ()
    known = [backups.access_settings(each.backup) for each in earlier if each.backup]
    changed = {
        each.name
        for each in deployment.workloads
        if each.backup and backups.access_settings(each.backup) not in known
    }
    rows = [row for row in rows if row.workload in changed and row.node]
    untested = []
    for replica in backup_calls.find_replicas([deployment], rows):
        # After an edit, a reported problem may still be that of the earlier settings.
        if not known and (problem := _reported_problem(replica.row)):
            yield _warning(replica, problem)
        else:
            untested.append(replica)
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


def _reported_problem(row: ReplicaRow) -> str:
    condition = conditions.find(row, conditions.BACKUP)
    return condition.values.get("problem", "") if condition else ""


def _warning(replica: BackedUpReplica, problem: str) -> str:
    return f"warning: {replica.title} is not backed up: {problem}"
