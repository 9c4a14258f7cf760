"""Service names, ports and permissions while a deployment runs in several revisions.

The revisions are merged into one `Deployment`. Only `edge.services.policy` uses it; no container is
created from it.

- A workload has the newest revision's ports and permissions, plus those of the revisions it runs.
- If two revisions give one service name to different workloads, the name resolves to the workload
  that has a reachable replica.
- No caller from another deployment is accepted unless the newest revision accepts it.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload
from edge.services import policy


def merge_revisions(
    newest: Deployment,
    older: Sequence[Deployment],
    running: Mapping[str, Collection[int]],
    present: Collection[str],
) -> Deployment:
    """Return the newest revision, with the ports and permissions that older replicas still need.

    ``running`` maps each workload to the numbers of the revisions that its replicas run.

    ``present`` names the workloads that have a reachable replica. It only decides which workload
    gets a service name that two of them claim. It grants no permission, so it may come from the
    hub.
    """
    revisions = [*sorted(older, key=lambda each: -each.version), newest]
    definitions: dict[str, list[Workload]] = {}
    aliases: dict[str, set[str]] = {}
    for revision in revisions:
        for workload in revision.workloads:
            aliases.setdefault(workload.name, set()).update(workload.aliases)
            if revision is newest or revision.version in running.get(workload.name, ()):
                definitions.setdefault(workload.name, []).append(workload)
    merged = [
        replace(
            _merge_workload(own),
            accepts=_accepted_callers(own[-1], newest),
            aliases=tuple(sorted(aliases[name])),
            networks=_networks(own, revisions),
        )
        for name, own in definitions.items()
    ]
    return replace(newest, workloads=_without_shadowing(merged, present))


def _merge_workload(definitions: Sequence[Workload]) -> Workload:
    """Merge one workload's definitions from several revisions into one with all their ports.

    The services that it may call and its extra host names are merged too. Where definitions
    conflict, the one that comes first in the list wins.
    """
    backwards = definitions[::-1]
    serves = {(e.port, e.protocol): e for each in backwards for e in each.serves}
    site_wide = [each for each in backwards if each.publish == "site"]
    ports = {(e.host, e.protocol): e for each in site_wide for e in each.ports}
    base = next(filter(policy.is_service, definitions), definitions[0])
    return replace(
        base,
        serves=tuple(serves.values()),
        ports=tuple(ports.values()) if site_wide else base.ports,
        publish="site" if site_wide else base.publish,
        reach="fleet" if any(each.reach == "fleet" for each in definitions) else base.reach,
        calls=tuple(dict.fromkeys(call for each in definitions for call in each.all_calls)),
        hosts={name: address for each in backwards for name, address in each.hosts.items()},
        internal=all(each.internal for each in definitions),
    )


def _accepted_callers(workload: Workload, newest: Deployment) -> tuple[str, ...]:
    accepted = {caller for each in newest.workloads for caller in each.accepts}
    return tuple(each for each in workload.accepts if each in accepted)


def _networks(definitions: Sequence[Workload], revisions: Iterable[Deployment]) -> tuple[str, ...]:
    """Return a workload's networks in all revisions, each prefixed with its revision number.

    With the prefix, two workloads share a network only if one revision puts both into it.
    """
    if not any(each.networks for each in definitions):
        return ()
    networks = set[str]()
    for revision in revisions:
        workload = revision.workloads_by_name.get(definitions[0].name, definitions[0])
        joined = workload.networks or ("", *(n for e in revision.workloads for n in e.networks))
        networks.update(f"{revision.version}/{each}" for each in joined)
    return tuple(sorted(networks))


def _without_shadowing(
    workloads: Sequence[Workload], present: Collection[str]
) -> tuple[Workload, ...]:
    """Return the workloads, changed so that an alias resolves to a workload that has replicas.

    If a workload is not in ``present``, it loses each alias that a present one also has. It is left
    out entirely if its own name is such an alias.
    """
    taken = {alias for each in workloads if each.name in present for alias in each.aliases}
    result = []
    for workload in workloads:
        if workload.name in present:
            result.append(workload)
        elif workload.name not in taken:
            free = tuple(each for each in workload.aliases if each not in taken)
            result.append(replace(workload, aliases=free))
    return tuple(result)
