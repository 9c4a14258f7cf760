"""A command's first questions, on their way before edgectl has loaded.

Loading takes most of a short command. So the hub is asked meanwhile, as it was reached
the last time; what it answers counts only once the fleet is opened and finds the same
hub behind the same authority (`edge.ctl.fleet.fleet.Fleet.ask_ahead`).
"""

import time
from functools import cache

import msgspec
from msgspec import Struct

from edge import tls
from edge.ctl.home import contexts
from edge.ctl.hub import paths, session, web
from edge.ctl.hub.session import Session
from edge.ctl.hub.web import Ahead
from edge.errors import EdgeError


class Beginning(Struct, frozen=True, kw_only=True):
    """Questions that were asked."""

    session: Session
    ahead: Ahead


@cache
def begin_deploy(context: str | None) -> Beginning | None:
    """Ask what a deploy asks first, and have devices get ready; None without a session.

    Once for each context. What is wrong with it is told by whoever opens it.
    """
    if (found := _connection(context)) is None:
        return None
    kept, connection = found
    headers = {"Authorization": f"Bearer {kept.token}", "Tutti-Deploying": "yes"}
    ahead = Ahead(connection, paths.planning(kept.trust), headers)
    return Beginning(session=kept, ahead=ahead)


@cache
def begin_nodes(context: str | None) -> Beginning | None:
    """Ask for the devices, page by page: a large fleet takes as long as loading."""
    if (found := _connection(context)) is None:
        return None
    kept, connection = found
    headers = {"Authorization": f"Bearer {kept.token}"}
    ahead = Ahead(connection, (paths.NODES,), headers, _next_page)
    return Beginning(session=kept, ahead=ahead)


class _Page(Struct, frozen=True):
    next: str = ""


def _next_page(reply: web.Reply) -> str:
    try:
        name = msgspec.json.decode(reply.body, type=_Page).next
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return ""  # whoever reads the answer says so
    return paths.nodes_after(name) if name else ""


def _connection(context: str | None) -> tuple[Session, web.Connection] | None:
    try:
        name, _ = contexts.get(context)
        path = contexts.context_folder(name) / session.FILE
        kept = session.read(path, time.time())
        if kept is None or not kept.ca:
            return None
        judged_by = tls.client_context(kept.ca.encode())
        at = web.address(kept.hub)
    except EdgeError:
        return None

    def judge(certificate: object) -> None:
        assert isinstance(certificate, dict)  # noqa: S101 - what ssl returns
        tls.check_validity(certificate, time.time(), kept.floor)

    return kept, web.Connection(at, judged_by, judge)
