"""The hub's HTTPS calls, as docs/protocol.md lists them.

What comes back is the hub's word: documents are bytes for `edge.ctl.view` to judge,
everything else is for showing. A session is opened when the hub asks for one, kept in
the context's folder until it ends, and renewed once when the hub no longer knows it.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import TypeVar
from urllib.parse import quote

import msgspec

from edge import documents, envelope, files
from edge.api.access import CertificateRow, Certificates, RevokedIntegrations
from edge.api.alerts import Alerts
from edge.api.broker import CHECKED_WITHIN, BrokerCheck, BrokerChecks
from edge.api.calls import Inbound, Outbound
from edge.api.cost import Costs
from edge.api.deployments import DeploymentRow, Deployments, Revision, Status
from edge.api.hub import (
    Challenge,
    Counters,
    Error,
    Event,
    Events,
    HubRow,
    Hubs,
    HubWord,
    Packages,
    Result,
    Results,
    Token,
)
from edge.api.links import LinkMade, LinkRow, Links, LinkWish
from edge.api.nodes import NodeRow, Nodes, ReplicaRow, Replicas, VoucherRow, Vouchers
from edge.api.telemetry import Figures, FiguresRow
from edge.ctl.hub import session
from edge.ctl.hub.answers import Stage
from edge.ctl.hub.paths import (
    NODES,
    documents_path,
    nodes_after,
    replicas_path,
    trust_path,
)
from edge.ctl.hub.session import Session
from edge.ctl.hub.web import Connection, Reply
from edge.documents import Session as SessionDocument
from edge.errors import ConfigError, RequestError, TrustError, Unreachable, WireError
from edge.sealing import Signer

OK, NOT_MODIFIED, UNAUTHORISED, NOT_FOUND = 200, 304, 401, 404
DONE = frozenset({"accepted", "known"})
SESSION_MARGIN = 30.0  # seconds; a token about to end is not begun with
BUNDLE_BUDGET = envelope.BUNDLE_MAX - 1024  # bytes; the rest is the frame
EVENTS_KEPT = 100
ANYTHING: Mapping[str, str] = MappingProxyType({})
SILENCE = 60.0
"""Seconds without a word of a live page until the hub counts as gone; it says something
every few."""
PAGES_MAX = 10_000  # a hub that never ends a list is not believed

Shape = TypeVar("Shape")


class Asker(msgspec.Struct, frozen=True, kw_only=True):
    """Who asks: fleet, key on demand, clock, and where the session is kept."""

    fleet: str
    hubs: frozenset[str]
    """Keys of the hubs that root signed in; no other is answered."""
    signer: Callable[[], Signer]
    now: Callable[[], float]
    session: Path
    ca: str = ""
    floor: float = 0.0
    trust: int = 0
    """These three are kept with a session (`edge.ctl.hub.session.Session`)."""
    read: Callable[[Stage], Stage] = lambda stage: stage
    """Opens what in a stage is sealed to this operator."""


class Hub:
    """The hub at one address, asked by one operator, or by anyone (``asker`` None)."""

    def __init__(self, connection: Connection, asker: Asker | None = None) -> None:
        """Open nothing yet."""
        self._connection = connection
        self._anyone_or = asker
        self._token = ""

    @property
    def address(self) -> str:
        """Return where the hub is."""
        return str(self._connection.at)

    def ask_ahead(self, *paths: str) -> None:
        """Connect in the background, and ask for what is needed soon.

        That is only asked where a session is kept: a new one may need a passphrase.
        """
        token = self._kept() if paths else ""
        headers = {"Authorization": f"Bearer {token}"}
        self._connection.ask_ahead(paths if token else (), headers)

    @property
    def _asker(self) -> Asker:
        if self._anyone_or is None:
            raise ConfigError(f"cannot ask {self.address}: that needs an operator")
        return self._anyone_or

    def word(self) -> HubWord:
        """Return what the hub says of itself."""
        return _read(self._connection.get("/v1/hub"), HubWord)

    def hubs(self) -> tuple[HubRow, ...]:
        """Return who leads and who follows; an older hub is alone."""
        reply = self._asked("/v1/hubs")
        return () if reply.status == NOT_FOUND else _read(reply, Hubs).hubs

    def packages(self) -> tuple[str, ...]:
        """Return the packages of devices it hands out; an older hub has none."""
        reply = self._connection.get("/v1/packages")
        return () if reply.status == NOT_FOUND else _read(reply, Packages).packages

    def clock(self) -> float | None:
        """Return the hub's clock, to the second, None when it does not say."""
        from email.utils import parsedate_to_datetime

        said = self._connection.get("/v1/hub").headers.get("date", "")
        try:
            return parsedate_to_datetime(said).timestamp()
        except ValueError:
            return None

    def trust_since(self, version: int) -> tuple[bytes, ...]:
        """Return trust documents newer than ``version``, oldest first."""
        reply = self._connection.get(trust_path(version))
        return envelope.unbundle(_good(reply).body)

    def post(
        self, sealed: Iterable[bytes], code: str = "", keys: str = ""
    ) -> tuple[Result, ...]:
        """Hand documents in, in order; raise `RequestError` at the first refusal.

        ``code`` is the one-time code that adopts a hub; ``keys`` are those of a lost
        one, which it then becomes.
        """
        said = {"Tutti-Adoption": code, "Tutti-Hub-Keys": keys}
        headers = {name: value for name, value in said.items() if value}
        results: list[Result] = []
        for part in _parts(sealed):
            body = envelope.bundle(part)
            try:
                reply = self._connection.post("/v1/documents", body, headers)
            except Unreachable:
                if headers or not self._connection.has_others:
                    raise
                # To the next leader; what the last one stored is "known" to it.
                reply = self._connection.post("/v1/documents", body)
            results += _results(reply)
        return tuple(results)

    def documents(self, prefix: str) -> Iterator[bytes]:
        """Yield the newest document of each stream with a prefix, page by page."""
        after = ""
        for _ in range(PAGES_MAX):
            reply = self._get(documents_path(prefix, after))
            yield from envelope.unbundle(reply.body)
            after = reply.headers.get("tutti-next", "")
            if not after:
                return
        raise WireError(f"cannot read the documents {prefix!r}: the list has no end")

    def nodes(self) -> tuple[NodeRow, ...]:
        """Return all devices as the hub sees them."""
        return self.nodes_since("", 0.0)[0] or ()

    def nodes_since(
        self, etag: str, wait: float
    ) -> tuple[tuple[NodeRow, ...] | None, str]:
        """Return all devices and an ETag, None if nothing changed on the first page.

        In a fleet with more of them, some device of that page reports at any time.
        """
        page, etag = self._polled(NODES, Nodes, etag, wait)
        if page is None:
            return None, etag
        found = [*page.nodes]
        for _ in range(PAGES_MAX):
            if not page.next:
                return tuple(found), etag
            page = _read(self._get(nodes_after(page.next)), Nodes)
            found += page.nodes
        raise WireError("cannot read the devices: the list has no end")

    def replicas(self, deployment: str = "") -> tuple[ReplicaRow, ...]:
        """Return all replicas, or one deployment's, as the hub sees them."""
        return self.replicas_since(deployment, "", 0.0)[0] or ()

    def replicas_since(
        self, deployment: str, etag: str, wait: float
    ) -> tuple[tuple[ReplicaRow, ...] | None, str]:
        """Return replicas and their ETag, None if nothing changed."""
        path = replicas_path(deployment)
        found, etag = self._polled(path, Replicas, etag, wait)
        return (found.replicas if found else None), etag

    def deployments_since(
        self, etag: str, wait: float
    ) -> tuple[tuple[DeploymentRow, ...] | None, str]:
        """Return deployments in a line each and their ETag, None if nothing changed."""
        found, etag = self._polled("/v1/deployments", Deployments, etag, wait)
        return (found.deployments if found else None), etag

    def status(
        self, deployment: str, etag: str = "", wait: float = 0.0
    ) -> tuple[Status | None, str]:
        """Return how a deployment stands and its ETag, None if nothing changed."""
        path = f"/v1/deployments/{quote(deployment, safe='')}"
        return self._polled(path, Status, etag, wait)

    def stage(
        self, deployment: str, etag: str = "", wait: float = 0.0
    ) -> tuple[Stage | None, str]:
        """Return where a rollout stands and its ETag, None if nothing changed."""
        path = f"/v1/rollouts/{quote(deployment, safe='')}"
        found, etag = self._polled(path, Stage, etag, wait)
        return (self.opened(found) if found else None), etag

    def sealed_stage(self, deployment: str) -> Stage | None:
        """Return the state of a rollout without unsealing any container's output."""
        path = f"/v1/rollouts/{quote(deployment, safe='')}"
        return self._polled(path, Stage, "", 0.0)[0]

    def opened(self, stage: Stage) -> Stage:
        """Return a stage with the last lines that this operator may read."""
        return self._asker.read(stage)

    def revisions(self, deployment: str) -> tuple[Revision, ...]:
        """Return the versions of a deployment that the hub keeps, oldest first."""
        path = f"/v1/deployments/{quote(deployment, safe='')}/revisions"
        return _read(self._get(path), tuple[Revision, ...])

    def revision(self, deployment: str, version: int) -> bytes:
        """Return the envelope of one version."""
        path = f"/v1/deployments/{quote(deployment, safe='')}/revisions/{version}"
        return self._get(path).body

    def events(
        self, after: str = "", wait: float = 0.0, about: Mapping[str, str] = ANYTHING
    ) -> Events:
        """Return what was decided and refused since ``after``, oldest first.

        ``about`` has site, node, deployment, since; an older hub passes over them.
        """
        asked = {"after": after, **({"wait": f"{wait:g}"} if wait else {}), **about}
        query = "&".join(f"{key}={quote(it, safe='')}" for key, it in asked.items())
        return _read(self._get(f"/v1/events?{query}", wait=wait), Events)

    def last_events(self) -> tuple[Event, ...]:
        """Return the newest events, at least a few if there are, oldest first."""
        found: tuple[Event, ...] = ()
        for _ in range(PAGES_MAX):
            newer = self.events(str(found[-1].id) if found else "").events
            if not newer:
                break
            found = (*found, *newer)[-EVENTS_KEPT:]
        return found

    def alerts_since(self, etag: str, wait: float) -> tuple[Alerts | None, str]:
        """Return what is wrong and its ETag, None if nothing changed."""
        try:
            return self._polled("/v1/alerts", Alerts, etag, wait)
        except RequestError as error:
            if error.status != NOT_FOUND:
                raise
            raise _too_old("alerts") from error

    def vouchers(self) -> tuple[VoucherRow, ...]:
        """Return every join token the hub has, believed here or not."""
        return _read(self._get("/v1/vouchers"), Vouchers).vouchers

    def figures(self, keys: Iterable[str]) -> tuple[FiguresRow, ...]:
        """Return what all devices measured last, of the figures that are named."""
        found: list[FiguresRow] = []
        query = f"limit=1000&keys={quote(','.join(keys), safe='')}"
        after = ""
        for _ in range(PAGES_MAX):
            asked = f"/v1/telemetry?{query}&after={quote(after, safe='')}"
            reply = self._asked(asked)
            if reply.status == NOT_FOUND:
                raise _too_old("figures")
            page = _read(reply, Figures)
            found += page.nodes
            after = page.next
            if not after:
                return tuple(found)
        raise WireError("cannot read the figures: the list has no end")

    def costs(self) -> Costs:
        """Return what each device costs."""
        return _read(self._get("/v1/costs"), Costs)

    def counters(self) -> dict[str, int]:
        """Return how often what was refused, by ``<kind>: <reason>``."""
        return _read(self._get("/v1/counters"), Counters).counters

    def check_broker(self) -> tuple[BrokerCheck, ...]:
        """Have the hub try its broker, which takes seconds."""
        self.counters()  # which renews the session
        path, signed = "/v1/broker/checks", self._signed({})
        reply = self._connection.send("POST", path, None, signed, CHECKED_WITHIN)
        if reply.status == NOT_FOUND:
            raise _too_old("checks of the broker")
        return _read(reply, BrokerChecks).checks

    def page(self, path: str, tag: str = "") -> Reply:
        """Return a page of the dashboard, or a file that belongs to it.

        It is not sent again while it is the one with the ETag ``tag``.
        """
        reply = self._asked(path, {"If-None-Match": tag} if tag else {})
        is_page = reply.headers.get("content-type", "").startswith("text/html")
        return reply if is_page or reply.status == NOT_MODIFIED else _good(reply)

    def live(self, path: str) -> Iterator[bytes]:
        """Return what changes on a page, as the hub tells it, without an end."""
        self._token = self._token or self._kept() or self._opened()
        reply, told = self._connection.stream(path, self._signed({}), silence=SILENCE)
        if reply.status == UNAUTHORISED:
            self._token = self._opened()
            signed = self._signed({})
            reply, told = self._connection.stream(path, signed, silence=SILENCE)
        _good(reply)
        return told

    def make_link(self, wish: LinkWish) -> LinkMade:
        """Make a link for a wall or a phone."""
        body = msgspec.json.encode(wish)
        return _read(self._send("POST", "/v1/links", body), LinkMade)

    def links(self) -> tuple[LinkRow, ...]:
        """Return the links that are good."""
        return _read(self._get("/v1/links"), Links).links

    def revoke_link(self, name: str) -> None:
        """End a link."""
        self._send("DELETE", f"/v1/links/{quote(name, safe='')}", None)

    def certificates(self) -> tuple[CertificateRow, ...]:
        """Return the read-only MQTT certificates that have not expired."""
        reply = self._asked("/v1/certificates")
        if reply.status == NOT_FOUND:
            raise _too_old("MQTT certificates")
        return _read(reply, Certificates).certificates

    def revoke_certificates(self, name: str) -> None:
        """Revoke every MQTT certificate of a name."""
        self.certificates()  # an older hub's 404 must not read as "no such name"
        self._send("DELETE", f"/v1/certificates/{quote(name, safe='')}", None)

    def revoked_integrations(self) -> tuple[str, ...]:
        """Return the enabled integrations whose token the hub refuses."""
        reply = self._asked("/v1/integrations/revoked")
        is_older_hub = reply.status == NOT_FOUND
        return () if is_older_hub else _read(reply, RevokedIntegrations).names

    def close(self) -> None:
        """Close the connection; the next question opens it again."""
        self._connection.close()

    def say(self, node: str, frames: Iterable[bytes]) -> None:
        """Pass on sealed parts of a call to a device."""
        body = msgspec.json.encode(Outbound(frames=tuple(frames)))
        path = f"/v1/nodes/{quote(node, safe='')}/calls"
        self._token = self._token or self._kept() or self._opened()
        reply = self._connection.post(path, body, self._signed(None))
        if reply.status == UNAUTHORISED:
            self._token = self._opened()
            reply = self._connection.post(path, body, self._signed(None))
        _good(reply)

    def hear(self, node: str, call: bytes, after: int, wait: float) -> Inbound:
        """Return what a device answered in a call, or will within ``wait`` seconds."""
        path = f"/v1/nodes/{quote(node, safe='')}/calls/{call.hex()}"
        query = f"after={after}&wait={wait:g}"
        return _read(self._get(f"{path}?{query}", wait=wait), Inbound)

    def _polled(
        self, path: str, shape: type[Shape], etag: str, wait: float
    ) -> tuple[Shape | None, str]:
        """Return an answer and its ETag; wait for another one than ``etag``'s."""
        headers = {"If-None-Match": etag} if etag else {}
        query = f"{'&' if '?' in path else '?'}wait={wait:g}" if wait else ""
        reply = self._get(f"{path}{query}", headers, wait)
        if reply.status == NOT_MODIFIED:
            return None, etag
        return _read(reply, shape), reply.headers.get("etag", "")

    def _get(
        self, path: str, headers: dict[str, str] | None = None, wait: float = 0.0
    ) -> Reply:
        """Ask with the session's token; raise `RequestError` for a refusal."""
        reply = self._asked(path, headers, wait)
        return reply if reply.status == NOT_MODIFIED else _good(reply)

    def _asked(
        self, path: str, headers: dict[str, str] | None = None, wait: float = 0.0
    ) -> Reply:
        """Ask with the session's token; open a new session once if it ended."""
        self._token = self._token or self._kept() or self._opened()
        reply = self._connection.get(path, self._signed(headers), wait=wait)
        if reply.status == UNAUTHORISED:
            self._token = self._opened()
            reply = self._connection.get(path, self._signed(headers), wait=wait)
        return reply

    def _send(self, method: str, path: str, body: bytes | None) -> Reply:
        """Change something that needs a session and no signature."""
        self._get("/v1/links")  # which renews the session: nothing is sent twice
        return _good(self._connection.send(method, path, body, self._signed({})))

    def _signed(self, headers: dict[str, str] | None) -> dict[str, str]:
        return {**(headers or {}), "Authorization": f"Bearer {self._token}"}

    def _kept(self) -> str:
        """Return the token of an earlier command, "" when it is over or not ours."""
        kept = session.read(self._asker.session, self._asker.now())
        return kept.token if kept and kept.hub == self.address else ""

    def _opened(self) -> str:
        """Answer the hub's challenge and keep the token."""
        challenge = _read(self._connection.get("/v1/challenge"), Challenge)
        if challenge.hub not in self._asker.hubs:
            problem = f"cannot log in at {self.address}: root signed in another hub"
            raise TrustError("wrong-hub", f"{problem}; see `edgectl hub adopt`")
        answer = SessionDocument(
            fleet=self._asker.fleet, nonce=challenge.nonce, hub=challenge.hub
        )
        sealed = documents.sign(answer, self._asker.signer())
        token = _read(self._connection.post("/v1/sessions", sealed), Token)
        ends_at = self._asker.now() + token.expires_in - SESSION_MARGIN
        kept = Session(
            hub=self.address,
            token=token.token,
            expires_at=ends_at,
            ca=self._asker.ca,
            floor=self._asker.floor,
            trust=self._asker.trust,
        )
        files.write(self._asker.session, msgspec.json.encode(kept))
        return token.token


def _parts(sealed: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Yield documents in bundles that a hub reads."""
    part: list[bytes] = []
    size = 0
    for each in sealed:
        is_full = size + len(each) > BUNDLE_BUDGET
        if part and (is_full or len(part) == envelope.BUNDLE_COUNT_MAX):
            yield part
            part, size = [], 0
        part.append(each)
        size += len(each) + 1
    if part:
        yield part


def _results(reply: Reply) -> tuple[Result, ...]:
    """Return what became of each document; raise `RequestError` for a refusal."""
    try:
        results = msgspec.json.decode(reply.body, type=Results).results
    except (msgspec.MsgspecError, RecursionError):
        results = ()
    last = results[-1] if results else None
    if last is not None and last.result not in DONE:
        subject = last.stream or last.kind or "a document"
        problem = f"cannot hand in {subject}: {last.problem or last.reason}"
        raise RequestError(reply.status, last.reason, problem)
    _good(reply)
    return results


def _good(reply: Reply) -> Reply:
    if reply.status == OK:
        return reply
    try:
        failure = msgspec.json.decode(reply.body, type=Error).error
        reason, problem = failure.reason, failure.problem
    except (msgspec.MsgspecError, RecursionError):
        reason, problem = "refused", f"the hub answered {reply.status}"
    raise RequestError(reply.status, reason, f"cannot ask the hub: {problem}")


def _too_old(what: str) -> ConfigError:
    problem = f"cannot ask for {what}: this fleet's hub is too old for them"
    return ConfigError(f"{problem}; upgrade edge-hub first")


def _read(reply: Reply, shape: type[Shape]) -> Shape:
    try:
        return msgspec.json.decode(_good(reply).body, type=shape)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise WireError(f"cannot read the hub's answer: {error}") from error
