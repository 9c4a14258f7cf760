"""Decides which routes deploy keys and read-only operators may use.

Both have an allowlist of handlers (see `hub.api.openapi.ROUTES`), so a new route is closed to them.
"""

from edge.documents import RestrictedKey
from edge.trust import Ledger, grants

DASHBOARD_HANDLER = "dashboard"
DOCUMENTS_HANDLER = "list_signed_documents"
"""Open to both roles, because it lists only what `may_read_document` allows."""
DEPLOYMENT_HANDLERS = frozenset(
    {
        "get_deployment_status",
        "get_deployment_revision",
        "get_rollout_status",
        "list_deployment_revisions",
        "list_replicas",
    }
)
UPLOAD_HANDLERS = frozenset({"blobs.query", "blobs.put_blob", "blobs.put_index", "blobs.get_index"})
READ_ONLY_HANDLERS = DEPLOYMENT_HANDLERS | {
    DASHBOARD_HANDLER,
    DOCUMENTS_HANDLER,
    "audit.list",
    "blobs.list_images",
    "certificates.list",
    "get_device_metrics",
    "get_mesh_connectivity",
    "get_rejection_counts",
    "get_traffic_and_flash_writes",
    "get_upgrade",
    "latest_metrics",
    "links.list",
    "list_alerts",
    "list_deployments",
    "list_devices",
    "list_events",
    "list_hubs",
    "list_join_tokens",
    "metrics.list_revoked",
}


def route_problem(key: RestrictedKey, handler: str, deployment: str, ledger: Ledger) -> str:
    """Return why a key may not use a route, or ""; ``deployment`` is the name in the request."""
    if key.role == "read-only":
        return "" if handler in READ_ONLY_HANDLERS else f"{key.title} may only view the fleet"
    if handler in DEPLOYMENT_HANDLERS and deployment:
        problem = f"no workload of {deployment[:63]!r} names {key.title} in `deploy_keys`"
        return "" if _is_named_by(key, deployment, ledger) else problem
    if handler in UPLOAD_HANDLERS:
        workloads = (each for d in ledger.deployments.values() for each in d.workloads)
        may_upload = any(e.deploy_key_uploads and key.name in e.deploy_keys for e in workloads)
        return "" if may_upload else f"no workload of {key.title} sets `deploy_key_uploads = true`"
    problem = f"{key.title} may only release and watch the deployments that name it"
    return "" if handler == DOCUMENTS_HANDLER else problem


def may_read_document(key: RestrictedKey | None, ledger: Ledger, stream: str) -> bool:
    """Return whether a caller may read a signed document; ``key`` is None for a full operator."""
    if key is None or key.role == "read-only":
        return True
    kind, _, name = stream.partition("/")
    return kind in {"deployment", "control"} and _is_named_by(key, name, ledger)


def _is_named_by(key: RestrictedKey, deployment: str, ledger: Ledger) -> bool:
    newest = ledger.deployments.get(deployment)
    return newest is not None and grants.names_key(newest, key.name)
