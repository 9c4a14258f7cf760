"""What this machine saw and signed, so that no hub can take it back in time.

Per context: the chain of trust documents as they came, and for every other stream the
newest counter and digest. A hub restored from a backup, or one that lies, then shows
something older and is found out; and no number is ever signed twice, because it is on
this disk before the document leaves (`reserve`).
"""

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct, field

from edge import documents, envelope, files, trust
from edge.ctl.home import contexts
from edge.documents import Document, Member, Node
from edge.errors import StoreError, TrustError, WireError
from edge.model import Value
from edge.trust import Accepted, Approval, Head, Known, Ledger, Refused, Word

TRUST = "trust.jsonl"
HEADS = "heads.json"
NAMES = "names.json"
LOCK = "memory.lock"
TRUST_MAX = 16 * 1024 * 1024  # bytes; a hundred trust documents of the largest kind
HEADS_MAX = 256 * 1024 * 1024  # bytes; some million streams


class Seen(Value, frozen=True):
    """The newest of a stream."""

    counter: tuple[int, ...]
    digest: str
    scope: str = ""


class Heads(Value, frozen=True):
    """The whole of ``heads.json``."""

    heads: dict[str, Seen] = {}  # noqa: RUF012 - msgspec copies it
    signed: dict[str, int] = {}  # noqa: RUF012
    """Stream → the highest version this machine put its name to."""
    names: dict[str, str] = {}  # noqa: RUF012
    """Node name → the device that had it first."""
    first_seen: dict[str, float] = {}  # noqa: RUF012
    """Device → when this machine first saw it as a member, epoch seconds."""
    approvals: dict[str, Approval] = {}  # noqa: RUF012
    """Device → every operator's approval of it: the hub shows the newest one only."""


class Names(Value, frozen=True):
    """The whole of ``names.json``: what a shell may complete; nothing rests on it."""

    nodes: tuple[str, ...] = ()
    deployments: tuple[str, ...] = ()


class Memory(Struct, kw_only=True):
    """One context's memory, with the ledger it makes."""

    folder: Path
    ledger: Ledger
    chain: list[bytes] = field(default_factory=list)
    """Every trust document, oldest first."""
    is_chain_saved: bool = True
    is_saved: bool = True
    """Whether everything that was seen is on disk."""
    signed: dict[str, int] = field(default_factory=dict)
    first_seen: dict[str, float] = field(default_factory=dict)
    served: set[str] = field(default_factory=set)
    """Streams the hub showed in this run."""
    taken: dict[str, int] = field(default_factory=dict)
    """Stream → the number that a removed operator used there, as the hub holds it."""

    def take(self, data: bytes, now: float) -> Accepted | Known | Refused:
        """Judge an envelope, remember it if it counts, and say what it is worth.

        The hub took it in before, by the rules of that day.
        """
        verdict = trust.judge(data, self.ledger, now, is_held=True)
        if isinstance(verdict, Refused):
            return verdict
        document = verdict.document
        self.served.add(document.stream)
        approvals = len(self._words(document))
        self.ledger.record(verdict)
        if isinstance(verdict, Accepted) or len(self._words(document)) > approvals:
            self.is_saved = False
        if isinstance(verdict, Accepted) and document.stream == "trust":
            self.chain.append(data)
            self.is_chain_saved = False
        if isinstance(document, Member) and document.device not in self.first_seen:
            self.first_seen[document.device] = now
            self.is_saved = False
        return verdict

    def _words(self, document: Document) -> tuple[Word, ...]:
        """Return who approved the device that a document is about."""
        if not isinstance(document, Node):
            return ()
        approval = self.ledger.approvals.get(document.device)
        return approval.words if approval else ()

    def saw(self, data: bytes) -> None:
        """Remember that the hub did show a stream, although it was refused."""
        try:
            sealed = envelope.decode(data)
            document = documents.parse(sealed.payload_type, sealed.body)
        except WireError:
            return
        self.served.add(document.stream)
        if envelope.signers(sealed) & self.ledger.operators.keys():
            self.taken[document.stream] = document.counter[0]

    def next_version(self, stream: str) -> int:
        """Return the number after every one that was seen or signed here."""
        head = self.ledger.head(stream)
        seen = head.counter[0] if head else 0
        return max(seen, self.signed.get(stream, 0), self.taken.get(stream, 0)) + 1

    def reserve(self, *documents: Document) -> None:
        """Write down the numbers of documents that are about to leave."""
        for each in documents:
            if each.stream:
                number = each.counter[0]
                self.signed[each.stream] = max(number, self.signed.get(each.stream, 0))
        self.save()

    def leave_names(self) -> None:
        """Note what the hub showed in this run, for the shell."""
        before = names(self.folder)
        after = _renamed(before, self.ledger, self.served)
        if after != before:
            with suppress(OSError):  # a full disk keeps nobody from working
                (self.folder / NAMES).write_bytes(msgspec.json.encode(after))

    def hidden(self, prefix: str) -> tuple[str, ...]:
        """Return streams this machine saw that the hub did not show in this run."""
        seen = {each for each in self.ledger.heads if each.startswith(prefix)}
        return tuple(sorted(seen - self.served))

    def save(self) -> None:
        """Write chain and heads durably; another command's newer heads stay."""
        with contexts.locked(self.folder / LOCK):
            if not self.is_chain_saved:
                files.write(self.folder / TRUST, b"\n".join(self.chain))
                self.is_chain_saved = True
            content = msgspec.json.encode(_merged(self, _read(self.folder)))
            files.write(self.folder / HEADS, content)
        self.is_saved = True


def names(folder: Path) -> Names:
    """Return the devices and deployments that this machine saw last."""
    try:
        content = files.read(folder / NAMES, at_most=HEADS_MAX)
        return msgspec.json.decode(content or b"{}", type=Names)
    except (msgspec.MsgspecError, StoreError):
        return Names()


def load(folder: Path, fleet: str, anchor: str) -> Memory:
    """Return a context's memory; raise `StoreError` when it was damaged."""
    ledger = Ledger(fleet=fleet, anchor=anchor)
    chain = _chain(folder)
    for data in chain:
        verdict = trust.judge(data, ledger, None)
        if not isinstance(verdict, Accepted):
            raise _damaged(folder / TRUST, "one of its documents does not count")
        ledger.record(verdict)
    kept = _read(folder)
    head, seen = ledger.head("trust"), kept.heads.get("trust")
    if seen is not None and (head is None or head.counter < seen.counter):
        raise _damaged(folder / TRUST, "it is older than what this machine saw")
    memory = Memory(folder=folder, ledger=ledger, chain=chain)
    ledger.heads.update(_heads(kept))
    ledger.names.update(kept.names)
    ledger.approvals.update(kept.approvals)
    memory.signed.update(kept.signed)
    memory.first_seen.update(kept.first_seen)
    return memory


def demand(verdict: Accepted | Known | Refused, subject: str) -> None:
    """Raise `TrustError` for a refusal of something that was needed."""
    if isinstance(verdict, Refused):
        problem = f"cannot trust {subject}: {verdict.problem}"
        raise TrustError(verdict.reason, problem)


def _renamed(before: Names, ledger: Ledger, served: Collection[str]) -> Names:
    """Return the names there are now, by the streams that the hub showed."""
    nodes, deployments = set(before.nodes), set(before.deployments)
    for name, device in ledger.names.items():
        if f"member/{device}" in served:
            is_there = device in ledger.members and not ledger.is_revoked(device)
            (nodes.add if is_there else nodes.discard)(name)
    for kind, _, name in (stream.partition("/") for stream in served):
        if kind == "deployment":
            is_there = name in ledger.deployments
            (deployments.add if is_there else deployments.discard)(name)
    return Names(nodes=tuple(sorted(nodes)), deployments=tuple(sorted(deployments)))


def _chain(folder: Path) -> list[bytes]:
    """Return the envelopes of the file, one in each line."""
    content = files.read(folder / TRUST, at_most=TRUST_MAX)
    return content.split(b"\n") if content else []


def _read(folder: Path) -> Heads:
    content = files.read(folder / HEADS, at_most=HEADS_MAX)
    try:
        return msgspec.json.decode(content, type=Heads) if content else Heads()
    except msgspec.MsgspecError as error:
        raise _damaged(folder / HEADS, str(error)) from error


def _damaged(path: Path, why: str) -> StoreError:
    return StoreError(f"cannot use {path}: {why}; restore it from a backup")


def _heads(kept: Heads) -> dict[str, Head]:
    return {
        stream: Head(counter=seen.counter, digest=seen.digest, scope=seen.scope)
        for stream, seen in kept.heads.items()
        if stream != "trust"
    }


def _merged(memory: Memory, kept: Heads) -> Heads:
    """Return what both know: the newer head, the higher number, the first name."""
    heads = dict(kept.heads)
    for stream, head in memory.ledger.heads.items():
        before = heads.get(stream)
        if before is None or before.counter < head.counter:
            heads[stream] = Seen(
                counter=head.counter, digest=head.digest, scope=head.scope
            )
    signed = dict(kept.signed)
    for stream, number in memory.signed.items():
        signed[stream] = max(number, signed.get(stream, 0))
    return Heads(
        heads=heads,
        signed=signed,
        names=_all_names(memory.ledger, kept),
        first_seen={**memory.first_seen, **kept.first_seen},
        approvals={**kept.approvals, **_all_approvals(memory.ledger, kept)},
    )


def _all_names(ledger: Ledger, kept: Heads) -> dict[str, str]:
    """Return who has each name first; a revoked device has none to defend."""
    first = {n: d for n, d in kept.names.items() if not ledger.is_revoked(d)}
    return {**kept.names, **ledger.names, **first}


def _all_approvals(ledger: Ledger, kept: Heads) -> dict[str, Approval]:
    """Return the approvals seen here, with what other commands learned of the same."""
    found = {}
    for device, seen in ledger.approvals.items():
        other = kept.approvals.get(device, seen)
        words = other.words if other.member == seen.member else ()
        every = tuple(dict.fromkeys((*words, *seen.words)))
        found[device] = Approval(member=seen.member, words=every)
    return found
