"""Paths of the hub's API that are asked for before anybody needs the answer."""

from urllib.parse import quote

NODES = "/v1/nodes?limit=1000"


def planning(trust_version: int) -> tuple[str, ...]:
    """Return what a deploy or a plan asks first (`edge.ctl.deploy.drafting.learn`)."""
    documents = documents_path("deployment/")
    return documents, trust_path(trust_version), NODES, replicas_path()


def reaching(name: str) -> tuple[str, ...]:
    """Return what calls to where a deployment runs begin with (`edge.ctl.remote`)."""
    devices = documents_path("voucher/"), documents_path("revocation")
    return replicas_path(name.partition("/")[0]), *devices


def nodes_after(name: str) -> str:
    """Return where the list of devices goes on."""
    return f"{NODES}&after={quote(name, safe='')}"


def trust_path(version: int) -> str:
    """Return where trust documents newer than ``version`` are."""
    return f"/v1/trust?since={version}"


def documents_path(prefix: str, after: str = "") -> str:
    """Return where the newest documents of streams with a prefix are."""
    query = f"prefix={quote(prefix, safe='')}&after={quote(after, safe='')}"
    return f"/v1/documents?{query}"


def replicas_path(deployment: str = "") -> str:
    """Return where all replicas are, or one deployment's."""
    query = f"?deployment={quote(deployment, safe='')}" if deployment else ""
    return f"/v1/replicas{query}"
