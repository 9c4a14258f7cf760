"""Paths of the hub's API that commands prefetch."""

from urllib.parse import quote

DEPLOYMENTS_PATH = "/v1/deployments"
HUB_INFO_PATH = "/v1/hub"
NODES_PATH = "/v1/nodes?limit=1000"


def deploy_prefetch_paths(trust_version: int) -> tuple[str, ...]:
    """Return the hub API paths that `edgectl deploy` and `edgectl plan` fetch in advance."""
    documents = map(signed_documents_api_path, ("deployment/", "stop/"))
    return *documents, trusted_keys_api_path(trust_version), NODES_PATH, replicas_path()


def remote_command_prefetch_paths(name: str) -> tuple[str, ...]:
    """Return the hub API paths needed before exec, logs or cp on a deployment's replicas."""
    devices = signed_documents_api_path("voucher/"), signed_documents_api_path("revocation")
    return replicas_path(name.partition("/")[0]), *devices


def next_nodes_page_path(name: str) -> str:
    """Return the path of the page of devices that follows ``name``."""
    return f"{NODES_PATH}&after={quote(name, safe='')}"


def trusted_keys_api_path(version: int) -> str:
    """Return the API path for the signed lists of trusted keys newer than ``version``."""
    return f"/v1/trust?since={version}"


def signed_documents_api_path(prefix: str, after: str = "") -> str:
    """Return the API path that lists the signed documents whose names start with ``prefix``."""
    return f"/v1/documents?prefix={quote(prefix, safe='')}&after={quote(after, safe='')}"


def replicas_path(deployment: str = "") -> str:
    """Return the API path that lists all replicas, or those of one deployment."""
    query = f"?deployment={quote(deployment, safe='')}" if deployment else ""
    return f"/v1/replicas{query}"


def rollout_path(deployment: str) -> str:
    return f"/v1/rollouts/{quote(deployment, safe='')}"
