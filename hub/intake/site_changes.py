"""Decides whether changed site records need a scheduling decision, which walks the whole fleet.

The scheduler reads only these parts of a record:

- whether the site is removed;
- the values in containers, backups and update windows;
- whether the values in other settings, such as an alert's limit, are present and valid;
- during an update, the texts of those values too, because it compares the two revisions.

It does not read opening hours (`hub.fleet.closed_sites`).
"""

from collections.abc import Container, Iterable, Sequence

from edge.documents import Deployment, SiteRecord
from edge.model import Workload, substitution
from hub.store.state import HubState

type RecordChange = tuple[SiteRecord | None, SiteRecord]
"""A site's previous record, if it had one, and its new record."""


def affects_scheduling(state: HubState, changes: Sequence[RecordChange]) -> bool:
    """Return whether these changes may alter a scheduling decision."""
    if not changes:
        return False
    history = state.cache.history
    revisions = [e for name in history.by_deployment for e in history.deployments(name).values()]
    workloads = [e for revision in revisions for e in revision.workloads if e.site_values]
    text_keys = {key for revision in revisions for key in _text_keys(revision)}
    used_keys = text_keys.union(*map(substitution.site_keys, workloads))
    updating = _updating_sites(state)
    is_rolling = bool(state.targets.previous)
    for old, new in changes:
        if new.is_removed or (old and old.is_removed):
            return True
        before = _select_values(old, used_keys)
        after = _select_values(new, used_keys)
        if before == after:
            continue
        if old is None or before.keys() != after.keys() or is_rolling or new.site in updating:
            return True
        if _select_values(old, text_keys) != _select_values(new, text_keys):
            return True
        if _invalid_keys(old, workloads) != _invalid_keys(new, workloads):
            return True
    return False


def _text_keys(revision: Deployment) -> set[str]:
    """Return the keys whose texts the scheduler always reads."""
    window = revision.rollout.window if revision.rollout else None
    keys = set(substitution.keys_from_site(window.values if window else {}))
    for workload in revision.workloads:
        keys |= substitution.container_keys(workload)
        keys |= substitution.keys_from_site(workload.backup.value_tables if workload.backup else {})
    return keys


def _updating_sites(state: HubState) -> set[str]:
    """Return the sites that report a replica of another revision than the newest."""
    newest = {name: each.version for name, each in state.ledger.deployments.items()}
    return {
        state.ledger.site_of(device)
        for device, latest in state.reports.items()
        if any(each.version != newest.get(each.deployment) for each in latest.report.replicas)
    }


def _select_values(record: SiteRecord | None, keys: Container[str]) -> dict[str, tuple[str, int]]:
    """Return the text of each of these keys, and the version that last changed it."""
    if record is None:
        return {}
    texts = record.texts.items()
    return {key: (text, record.changed_in.get(key, 0)) for key, text in texts if key in keys}


def _invalid_keys(record: SiteRecord, workloads: Iterable[Workload]) -> list[str]:
    return [substitution.invalid_setting_key(e, record.site, record.texts) for e in workloads]
