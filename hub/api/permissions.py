"""The access levels of API routes, and which of them each kind of restricted key is granted."""

from enum import Enum, auto

from edge.documents import RestrictedKey, SiteRecord
from edge.documents.operator_signed import ALL_SITES
from edge.names import deployment_of
from edge.trust import Ledger, authority, grants
from edge.trust.sites import select_in_scope


class Access(Enum):
    """Who may call a route."""

    PUBLIC = auto()
    METRICS_TOKEN = auto()
    """A monitoring integration; the handler checks its token."""
    OPERATOR = auto()
    """Only full operators. They also have all of the following levels."""
    CALL = auto()
    """Support keys. The hub cannot read a remote call, so its device decides what is allowed."""
    VIEW = auto()
    """Read-only operators, which include support keys."""
    VIEW_DEPLOYMENT = auto()
    """Read-only operators, and the deploy keys that the requested deployment names."""
    UPLOAD = auto()
    """The deploy keys of a workload that sets ``deploy_key_uploads``."""
    ANY_SESSION = auto()
    """Every key; the handler returns only what `may_read_document` allows."""

    @property
    def needs_session(self) -> bool:
        return self not in {Access.PUBLIC, Access.METRICS_TOKEN}


READ_ONLY_ACCESS = frozenset({Access.VIEW, Access.VIEW_DEPLOYMENT, Access.ANY_SESSION})


def route_problem(key: RestrictedKey, access: Access, deployment: str, ledger: Ledger) -> str:
    """Return why a key may not use a route, or ""; ``deployment`` is the name in the request."""
    if key.is_support and access not in READ_ONLY_ACCESS:
        return "" if access is Access.CALL else f"{key.title} may not do this; ask an operator"
    if key.role == "read-only":
        return "" if access in READ_ONLY_ACCESS else f"{key.title} may only view the fleet"
    if access is Access.VIEW_DEPLOYMENT and deployment:
        problem = f"no workload of {deployment[:63]!r} names {key.title} in `deploy_keys`"
        return "" if _is_named_by(key, deployment, ledger) else problem
    if access is Access.UPLOAD:
        workloads = (each for d in ledger.deployments.values() for each in d.workloads)
        targets = grants.release_targets(workloads)
        may_upload = any(e.deploy_key_uploads and key.name in e.deploy_keys for e in targets)
        return "" if may_upload else f"no workload of {key.title} sets `deploy_key_uploads = true`"
    problem = f"{key.title} may only release and watch the deployments that name it"
    return "" if access is Access.ANY_SESSION else problem


def may_read_document(key: RestrictedKey | None, ledger: Ledger, stream: str) -> bool:
    """Return whether a caller may read a signed document; ``key`` is None for a full operator."""
    if key is None or key.role == "read-only":
        return True
    kind, _, name = stream.partition("/")
    if kind == "stop":  # a release waits for as many replicas as `edgectl scale` has set
        name, _, site = name.partition("/")
        return site == ALL_SITES and _is_named_by(key, name, ledger)
    return kind in {"deployment", "control"} and _is_named_by(key, name, ledger)


def hidden_records(operator: str, prefix: str, ledger: Ledger) -> set[str]:
    """Return the names of the site records outside a scope, if a listing could contain any."""
    if not "record/".startswith(prefix[: len("record/")]):
        return set()
    sites = ledger.newest(SiteRecord).keys()
    return {f"record/{site}" for site in sites - select_in_scope(ledger, operator, sites)}


def owns_deployment(operator: str, deployment: str, ledger: Ledger) -> bool:
    """Return whether a full operator's scope includes a deployment, even a deleted one."""
    scope = ledger.operators[operator].scope
    head = ledger.head(f"deployment/{deployment}")
    return authority.is_fleet_wide_scope(scope) or (head is not None and head.scope == scope.name)


def may_read_series(key: str, source: str, node: str, ledger: Ledger) -> bool:
    """Return whether an operator's scope includes the deployment or the device of a series."""
    return may_read_device(key, node, ledger) or owns_deployment(key, deployment_of(source), ledger)


def may_read_device(key: str, node: str, ledger: Ledger) -> bool:
    """Return whether an operator's scope includes a device; a read-only operator has no scope."""
    if key not in ledger.operators:
        return True
    scope = ledger.operators[key].scope
    if authority.is_fleet_wide_scope(scope):
        return True
    device = ledger.word_on(ledger.names.get(node, ""))
    return device is not None and authority.scope_covers_device(scope, device.site, device.labels)


def _is_named_by(key: RestrictedKey, deployment: str, ledger: Ledger) -> bool:
    newest = ledger.deployments.get(deployment)
    return newest is not None and grants.names_key(newest, key.name)
