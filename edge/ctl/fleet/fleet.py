"""The fleet as this machine sees it: one context, its memory, its hub, its keys.

Everything a command needs, each part opened when first used: reading costs no key,
listing contexts costs no connection. Documents of the hub pass the same gate as on a
device; what does not is left out and said (`problems`).
"""

import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from ssl import SSLContext
from typing import Self

from msgspec import Struct, field, structs

from edge import documents, tls, trust
from edge.api.hub import Result
from edge.ctl.fleet import approval, last_lines
from edge.ctl.fleet.approval import Device
from edge.ctl.fleet.early import Beginning
from edge.ctl.home import agent, contexts, keys, last_seen
from edge.ctl.home.contexts import Context
from edge.ctl.home.keys import OperatorKey
from edge.ctl.home.last_seen import Memory
from edge.ctl.hub import api, session, web
from edge.ctl.hub.api import Hub
from edge.ctl.hub.session import Session
from edge.ctl.output import terminal
from edge.ctl.output.exits import Ended, Exit
from edge.documents import (
    Deployment,
    Document,
    Node,
    Operator,
    Secret,
    Tombstone,
    Trust,
    schemas,
)
from edge.errors import ConfigError, EdgeError, TrustError
from edge.sealing import SigningKey
from edge.trust import Ledger, Refused

ROOT_KEY = "root.key"
OPERATOR_KEY = "operator.key"
PORT = 8443  # the hub's own default
# What follows from another document comes after it.
DEVICES = ("voucher/", "revocation", "member/", "node/")
SILENT = frozenset({("member", "revoked"), ("node", "unknown-device")})
"""Refusals that are no news: a revoked device's documents stay on the hub."""
PROBLEMS_SHOWN = 5
UNLOCKED = ", or run `edgectl key unlock` at a terminal first"


class Fleet(Struct, kw_only=True):
    """One context, opened."""

    name: str
    context: Context
    folder: Path
    memory: Memory
    problems: list[str] = field(default_factory=list)
    """What the hub showed and was refused, as sentences."""
    boxes: dict[str, Secret] = field(default_factory=dict)
    """Secret's name → the copy sealed to this machine's operator."""
    _hub: Hub | None = None
    _connection: web.Connection | None = None
    _tls: SSLContext | None = None
    _operator: OperatorKey | None = None
    _root: SigningKey | None = None
    _public: str = ""
    _spare: list[Hub] = field(default_factory=list)
    """Connections that are being opened, for `another_hub`."""

    def __enter__(self) -> Self:
        """Return itself; nothing is opened yet."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the connection to the hub; what was seen is remembered."""
        if self._connection is not None:
            self._connection.close()
        if not self.memory.is_saved:
            self.memory.save()
        self.memory.leave_names()

    @property
    def ledger(self) -> Ledger:
        """Return what is believed so far."""
        return self.memory.ledger

    @property
    def trust(self) -> Trust:
        """Return the newest trust document."""
        if self.ledger.trust is None:
            problem = f"cannot use context {self.name!r}: its trust document is gone"
            raise ConfigError(f"{problem}; restore {self.folder} from a backup")
        return self.ledger.trust

    @property
    def hub(self) -> Hub:
        """Return the hub; raise `ConfigError` when none was adopted."""
        if self._hub is None:
            self._connection = self._connected()
            self._hub = Hub(self._connection, self._asker())
        return self._hub

    def another_hub(self) -> Hub:
        """Return the hub by a connection of its own, for a thread that asks alone."""
        with suppress(IndexError):
            return self._spare.pop()
        return Hub(self._connected(), self._asker())

    def ask_ahead(
        self, *paths: str, calls: int = 0, begun: Beginning | None = None
    ) -> None:
        """Have the hub asked for what is needed soon, while this program still loads.

        What was ``begun`` goes on if it is with the same hub. Each of ``calls`` to
        devices will find its two connections open.
        """
        with suppress(ConfigError):  # raised again by whoever needs the hub
            if begun and self._is_ours(begun.session) and self._connection:
                self._connection.go_on_from(begun.ahead)
            else:
                self.hub.ask_ahead(*paths)
            for _ in range(2 * calls):
                hub = Hub(self._connected(), self._asker())
                hub.ask_ahead()
                self._spare.append(hub)

    def _is_ours(self, kept: Session) -> bool:
        """Return whether a session is with this fleet's hub, as root names it now."""
        return (kept.hub, kept.ca) == (self.hub.address, self.trust.ca)

    @property
    def certificate(self) -> Mapping[str, object]:
        """Return the hub's certificate, empty before it was asked anything."""
        return self._connection.certificate if self._connection else {}

    @property
    def operator(self) -> OperatorKey:
        """Return the operator's key: from the agent, or from its file."""
        if self._operator is None:
            path = self.folder / OPERATOR_KEY
            key = keys.read(path)
            held = agent.find(key.public) if key.is_locked else None
            self._operator = held or keys.unlock(path, UNLOCKED)[0]
        return self._operator

    @property
    def signs_unasked(self) -> bool:
        """Return whether `operator` is there without a passphrase from anybody."""
        try:
            key = keys.read(self.folder / OPERATOR_KEY)
        except EdgeError:
            return False
        return not key.is_locked or agent.find(key.public) is not None

    @property
    def me(self) -> Operator:
        """Return what root says of this machine's operator; raise if it is nothing."""
        public = self.public
        for each in self.trust.operators:
            if each.key == public:
                return each
        problem = f"cannot sign: root of fleet {self.context.fleet!r} has no operator"
        raise Ended(Exit.NOT_ALLOWED, f"{problem} with key {public}")

    def next_word(self, device: Device) -> Node:
        """Return the next word on a device, which says what the last one did."""
        version = self.memory.next_version(f"node/{device.id}")
        return approval.word(device, version, self.me.scope.name, self.now())

    def scope_of(self, name: str) -> str:
        """Return whose deployment name it is: the owner's, or mine if nobody had it."""
        head = self.ledger.head(f"deployment/{name}")
        return self.me.scope.name or (head.scope if head else "")

    def own_deployments(self) -> tuple[Deployment, ...]:
        """Return those that this machine's operator may sign, with their secrets."""
        scope, known = self.me.scope.name, self.ledger.deployments.values()
        return tuple(each for each in known if scope in {"", each.scope})

    def end_of(self, name: str) -> Tombstone:
        """Return the document that ends a deployment."""
        stream = f"deployment/{name}"
        head = self.ledger.head(stream)
        return Tombstone(
            fleet=self.context.fleet,
            name=name,
            version=self.memory.next_version(stream),
            issued_at=self.now(),
            parent=head.digest if head else "",
            scope=self.scope_of(name),
        )

    def root(self, path: Path | None = None) -> SigningKey:
        """Return the root key from its file; raise if it is not this fleet's.

        Its passphrase is asked for once.
        """
        key = self._root or keys.root(path or self.folder / ROOT_KEY)
        if key.public not in self.trust.root.keys:
            problem = f"cannot sign trust of fleet {self.context.fleet!r}"
            raise Ended(Exit.NOT_ALLOWED, f"{problem}: it is another fleet's root key")
        self._root = key
        return key

    def now(self) -> float:
        """Return this machine's clock, seconds since the epoch."""
        return time.time()

    def sync_trust(self) -> None:
        """Learn what root said since; raise `TrustError` if the hub shows a forgery."""
        self.learn(self.hub.trust_since(self.trust.version))

    def learn(self, newer: tuple[bytes, ...]) -> None:
        """Believe newer trust documents; raise `TrustError` for the first forgery."""
        for data in newer:
            before = self._signed_url
            verdict = self.memory.take(data, self.now())
            last_seen.demand(verdict, "the hub's trust document")
            self._follow(before, self._signed_url)
        if newer:
            self.memory.save()

    def _follow(self, old: str, new: str) -> None:
        """Ask where root moved the hub to, unless we had a way of our own to it."""
        if new not in {"", old} and old and self.context.hub == _spelled(old):
            self.context = structs.replace(self.context, hub=_spelled(new))
            contexts.change(self.name, self.context)

    @property
    def _signed_url(self) -> str:
        return next((hub.url for hub in self.trust.hubs), "")

    def fetch(self, *prefixes: str) -> None:
        """Learn the newest documents of streams with these prefixes, in this order."""
        for prefix in prefixes:
            for data in self.hub.documents(prefix):
                self._take(data)
            for stream in self.memory.hidden(prefix):
                problem = f"the hub no longer shows {stream}, which this machine saw"
                self.problems.append(f"{problem}: restored from a backup, or hiding")

    def sign(self, document: Document) -> bytes:
        """Return the envelope of a document, signed by the operator."""
        return documents.sign(document, self.operator.signer)

    def submit(self, *made: Document) -> tuple[Result, ...]:
        """Sign as the operator and hand in; raise for whatever would not count."""
        return self.hand_in(made, [self.sign(each) for each in made])

    def hand_in(
        self, made: Iterable[Document], sealed: Iterable[bytes]
    ) -> tuple[Result, ...]:
        """Hand in what is signed already, and remember it once the hub took it."""
        made, sealed, now = tuple(made), tuple(sealed), self.now()
        refuse_unknown(made, self.hub)
        for document, data in zip(made, sealed, strict=True):
            _refuse_early(data, self.ledger, now, document)
        self.memory.reserve(*made)
        results = self.hub.post(sealed)
        for data in sealed:
            self.memory.take(data, now)
        self.memory.save()
        return results

    def warn(self) -> None:
        """Say what the hub showed and was refused, once, to people."""
        for problem in self.problems[:PROBLEMS_SHOWN]:
            terminal.tell(f"edgectl: {problem}")
        if (more := len(self.problems) - PROBLEMS_SHOWN) > 0:
            terminal.tell(f"edgectl: and {more} more such")
        self.problems.clear()

    def keep(self, data: bytes) -> None:
        """Remember a document that no hub can be told of yet."""
        verdict = self.memory.take(data, self.now())
        last_seen.demand(verdict, "what was just signed")
        self.memory.save()

    def _take(self, data: bytes) -> None:
        verdict = self.memory.take(data, self.now())
        if isinstance(verdict, Refused):
            self.memory.saw(data)
            if (verdict.kind, verdict.reason) not in SILENT:
                what = verdict.kind or "a document"
                said = f"refused {what} from the hub: {verdict.problem}"
                self.problems += [] if said in self.problems else [said]
            return
        document = verdict.document
        if isinstance(document, Secret) and document.recipient == self._recipient:
            self.boxes[document.name] = document

    @property
    def public(self) -> str:
        """Return this machine's operator's public key, which needs no unlocking."""
        if not self._public:
            self._public = keys.read(self.folder / OPERATOR_KEY).public
        return self._public

    @property
    def _recipient(self) -> str:
        return f"operator:{self.public}"

    def _connected(self) -> web.Connection:
        url = self.context.hub or self._signed_url
        if not url or not self.trust.ca:
            problem = f"cannot reach a hub: fleet {self.context.fleet!r} has none yet"
            raise ConfigError(f"{problem}; run `edgectl hub adopt`")
        if self._tls is None:
            self._tls = tls.client_context(self.trust.ca.encode())
        at = web.address(url, port=PORT)
        return web.Connection(at, self._tls, self._judge_server)

    def _judge_server(self, certificate: object) -> None:
        assert isinstance(certificate, dict)  # noqa: S101 - what ssl returns
        tls.check_validity(certificate, self.now(), self.ledger.floor)

    def _asker(self) -> api.Asker:
        return api.Asker(
            fleet=self.context.fleet,
            hubs=frozenset(hub.key for hub in self.trust.hubs),
            signer=lambda: self.operator.signer,
            now=self.now,
            session=self.folder / session.FILE,
            ca=self.trust.ca,
            floor=self.ledger.floor,
            trust=self.trust.version,
            read=lambda stage: last_lines.opened(stage, self._unlocked),
        )

    def _unlocked(self) -> OperatorKey | None:
        """Return the operator's key, None where a passphrase would be asked for."""
        key = keys.read(self.folder / OPERATOR_KEY)
        is_here = self._operator is not None or not key.is_locked
        return self.operator if is_here else agent.find(key.public)


def open_fleet(name: str | None = None) -> Fleet:
    """Return the fleet of a context, or of the current one."""
    found, context = contexts.get(name)
    folder = contexts.context_folder(found)
    remembered = last_seen.load(folder, context.fleet, context.anchor)
    return Fleet(name=found, context=context, folder=folder, memory=remembered)


def refuse_unknown(made: Iterable[Document], hub: Hub) -> None:
    """Refuse what the hub is too old for, before a number is used up."""
    needs = (schemas.needed(document) for document in made)
    number, name = max(needs, default=(schemas.FIRST, ""))
    if number > schemas.FIRST and number > hub.word().schema:
        problem = f"cannot use `{name}`: this fleet's hub is too old for it"
        raise ConfigError(f"{problem}; upgrade edge-hub first")


def _spelled(url: str) -> str:
    return str(web.address(url, port=PORT))


def _refuse_early(data: bytes, ledger: Ledger, now: float, document: Document) -> None:
    """Refuse here what everyone would refuse, before a number is used up."""
    if ledger.is_hidden(document.stream):
        problem = f"cannot sign {document.stream}: the hub does not show its newest"
        raise TrustError("rolled-back", f"{problem}; run `edgectl doctor`")
    verdict = trust.judge(data, ledger, now)
    if isinstance(verdict, Refused):
        subject = document.stream or documents.kind_of(type(document))
        problem = f"cannot sign {subject}: {verdict.problem}"
        raise TrustError(verdict.reason, problem)
