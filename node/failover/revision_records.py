"""Records which revision each replica of the site runs.

Invariant: only a replica's owner changes its revision. After a takeover or a move, the replica
continues at the recorded revision. It never starts at a revision older than the one that last wrote
its data. `node.rollout.group_revisions` reconciles the records of a half-updated group.

* The owner saves its replicas' revisions in one write before it starts them (`node.desired.agent`).
  It gossips a *revision record* for each, and every device stores these records. A record names a
  new revision only once the owner has its image.
* A record has only the revision's number. The failover mode, lease, group, replication and secrets
  come from the revision that the operator signed.
* A recorded revision may start even on a device that the rollout has not reached yet
  (`node.rollout.revision_choice`).
* While an owner is silent, as after a power cut, its neighbours gossip the records that they have
  stored. The highest term wins, and within a term the highest revision.
* Gossip can be lost, so each sync of a volume also names the revision that wrote the data
  (`Marks.writer`). No older revision starts on that data at any site, whatever the hub signs.
* The owner of a new or renamed replica may fail before it has gossiped a record. So each device
  that sees the rollout reach that owner records the revision in term 0. Such a record lets a
  standby start the revision, even after later deploys. It does not mean that the revision has run.

There are two exceptions, so that an operator never has to wait for a failed owner. A rollback may
start an older revision on newer data. A revision without a rollout replaces all earlier ones at
once.

A device that was off or downgraded may have missed an update. A record therefore becomes invalid if
the failover plan changes to another revision while the owner is silent.
`node.rollout.inferred_revisions` replaces a missing record.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from edge.documents import Deployment, PlanSlot
from edge.names import Counter
from edge.trust.versions import VERSION_JUMP_MAX
from edge.util import decoding
from netmesh.wire import GOSSIP_BODY_MAX
from node.failover.models import replica_hash

GOSSIP_KEYS = tuple(f"revisions:{number}" for number in range(16))
"""A device has only 256 gossip entries, so each of these holds about twelve records."""
REQUIRED_FIELDS = 4
"""The fields of a record that every release reads. Later ones are sent only if they are set."""


class RevisionRecord(Struct, frozen=True, order=True, array_like=True):
    """Which revision a replica runs, and the term in which its owner announced that."""

    term: Counter
    revision: Counter
    planned: Counter = 0
    """The revision in the failover plan when the owner last announced this record."""
    failed: Counter = 0
    """The deployment's last revision that an owner had to roll back."""
    unused: Counter = 0
    """Keeps the position of the later fields for release 0.6.0, which reads this one."""
    passed: Counter = 0
    """The revision if it has passed the rules in ``fail_on``, which then do not judge it again."""
    previous: Counter = 0
    """The revision that a rollback returns to, if the site has skipped the rollback target."""

    def matches(self, entry: PlanSlot) -> bool:
        """Return whether this record is still valid, given the replica's failover plan ``entry``.

        It is valid in any of these cases:

        * The plan names the recorded revision.
        * The plan names the same revision as when the record was announced (``planned``).
        * The record has a higher term than the plan.

        Otherwise the replica may have been updated since, and a takeover would undo the update.
        """
        return self.term > entry.term or entry.version in {self.revision, self.planned}


RecordsByHash = dict[Annotated[int, Meta(ge=0)], RevisionRecord]
"""Records by `replica_hash`."""


def newest_record(records: Iterable[RevisionRecord], entry: PlanSlot) -> RevisionRecord | None:
    """Return the newest valid record of a replica, for use while its owner announces none.

    A record whose term is far above the term in the failover plan is ignored as false.
    """
    plausible = (each for each in records if each.term <= entry.term + VERSION_JUMP_MAX)
    return max((each for each in plausible if each.matches(entry)), default=None)


def rolled_back_record(
    records: Iterable[RevisionRecord], entry: PlanSlot, newest: Deployment | None
) -> RevisionRecord | None:
    """Return a revision record for a replica that a rollback has moved to another device.

    The record names the rollback target, and serves until the new owner announces its own. Return
    None if the failover plan shows no such move.
    """
    last = max(records, default=None)
    if last is None or newest is None or last.term >= entry.term:
        return None
    if (last.revision, entry.version) != (newest.version, newest.fallback):
        return None
    return RevisionRecord(entry.term, entry.version, failed=last.failed)


def confirmed(record: RevisionRecord, entry: PlanSlot) -> RevisionRecord:
    """Return ``record`` with ``planned`` set to the replica's revision in the failover plan.

    The field is 0 if that is the recorded revision. `RevisionRecord.matches` compares it with later
    plans, to detect an update that this device has missed.
    """
    return replace(record, planned=0 if entry.version == record.revision else entry.version)


def encode_gossip(records: Mapping[str, RevisionRecord]) -> dict[str, bytes]:
    """Return gossip entries with as many revision records as fit, in the given order."""
    chunks: list[dict[int, tuple[int, ...]]] = []
    for slot, record in records.items():
        fields = msgspec.structs.astuple(record)
        while len(fields) > REQUIRED_FIELDS and not fields[-1]:
            fields = fields[:-1]
        entry = {replica_hash(slot): fields}
        if chunks and len(msgspec.msgpack.encode(chunks[-1] | entry)) <= GOSSIP_BODY_MAX:
            chunks[-1] |= entry
        else:
            chunks.append(entry)
    return dict(zip(GOSSIP_KEYS, map(msgspec.msgpack.encode, chunks), strict=False))


def decode_gossip(entries: Mapping[str, bytes]) -> RecordsByHash:
    """Return the revision records in one device's gossip; skip malformed entries."""
    records: RecordsByHash = {}
    for body in filter(None, map(entries.get, GOSSIP_KEYS)):
        records |= decoding.try_decode(body, RecordsByHash, codec=decoding.MSGPACK) or {}
    return records
