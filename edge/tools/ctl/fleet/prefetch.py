"""Prefetches a command's first hub requests while edgectl is still importing.

Imports take most of a short command's time, so the requests use the cached session
meanwhile. The responses are used only if the opened fleet has the same hub and CA
(`edge.tools.ctl.fleet.fleet.Fleet.prefetch_hub_responses`).
"""

import time
from collections.abc import Callable
from functools import cache

from msgspec import Struct

from edge import tls
from edge.errors import EdgeError
from edge.tools.ctl.home import contexts, credentials
from edge.tools.ctl.hub import http_client, paths, session
from edge.tools.ctl.hub.http_client import PrefetchThread
from edge.tools.ctl.hub.session import CachedSession
from edge.util import decoding

LISTING_PATHS = {
    "get nodes": (paths.NODES_PATH,),
    "ps": (paths.HUB_INFO_PATH, paths.replicas_path()),
    "status": (paths.NODES_PATH, paths.replicas_path(), paths.DEPLOYMENTS_PATH),
}


class PrefetchedRequests(Struct, frozen=True, kw_only=True):
    """Hub requests that were sent early, and the cached login session that they used."""

    session: CachedSession
    thread: PrefetchThread


@cache
def prefetch_deploy_requests(context: str | None) -> PrefetchedRequests | None:
    """Start a deploy's first hub requests in the background; None without a cached hub login.

    The requests also announce the deploy, so that devices can prepare. Runs once for each context.
    Errors are reported later, when the fleet is opened.
    """
    return _start(context, paths.deploy_prefetch_paths, {"Tutti-Deploying": "yes"})


@cache
def prefetch_plan_requests(context: str | None) -> PrefetchedRequests | None:
    """Start the same requests as for a deploy, without announcing one."""
    return _start(context, paths.deploy_prefetch_paths, {})


@cache
def prefetch_listing(command: str, context: str | None) -> PrefetchedRequests | None:
    """Start the requests of a command in `LISTING_PATHS`; None without a cached hub login.

    In a large fleet they take as long as edgectl's start-up, so the two overlap.
    """
    return _start(context, lambda _trust_version: LISTING_PATHS[command], {})


def take_listing(command: str, context: str | None) -> PrefetchedRequests | None:
    """Return `prefetch_listing` and forget it, because a lab runs many commands in one process."""
    prefetched = prefetch_listing(command, context)
    prefetch_listing.cache_clear()
    return prefetched


def _start(
    context: str | None, list_paths: Callable[[int], tuple[str, ...]], headers: dict[str, str]
) -> PrefetchedRequests | None:
    if (cached := _connection(context)) is None:
        return None
    saved, connection = cached
    headers = {"Authorization": f"Bearer {saved.token}", **headers}
    thread = PrefetchThread(connection, list_paths(saved.trust), headers, _next_page)
    return PrefetchedRequests(session=saved, thread=thread)


class _Page(Struct, frozen=True):
    next: str = ""


def _next_page(reply: http_client.HttpReply) -> str:
    page = decoding.try_decode(reply.body, _Page)  # the reader of the response reports an error
    return paths.next_nodes_page_path(page.next) if page and page.next else ""


def _connection(context: str | None) -> tuple[CachedSession, http_client.HubConnection] | None:
    try:
        if context is None and credentials.from_environment():
            return None
        name, _ = contexts.get(context)
        saved = session.read(contexts.context_folder(name) / session.SESSION_FILE, time.time())
        if saved is None or not saved.ca:
            return None
        tls_context = tls.client_context(saved.ca.encode())
        address = http_client.parse_address(saved.hub)
    except EdgeError:
        return None

    def check_certificate(certificate: object) -> None:
        assert isinstance(certificate, dict)  # noqa: S101 - what ssl returns
        tls.check_validity(certificate, time.time(), saved.floor)

    return saved, http_client.HubConnection(address, tls_context, check_certificate)
