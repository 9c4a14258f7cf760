"""Apply the nftables table that enforces network policy, and watch for its removal.

Other programs may flush all tables, as Debian's /etc/nftables.conf does when it is
loaded. A netlink socket reports that, and the table is then written again.
"""

import socket
import struct
from contextlib import suppress
from pathlib import Path

from edge.errors import RuntimeFailure
from node.network import programs, table
from node.network.table import Table

RULES = Path(__file__).with_name("table.nft")
NETFILTER = 12
GROUP = 1 << 6  # NFNLGRP_NFTABLES is 7
TABLE_MADE = 10 << 8  # NFNL_SUBSYS_NFTABLES, NFT_MSG_NEWTABLE
TABLE_GONE = TABLE_MADE | 2  # NFT_MSG_DELTABLE
HEADER = struct.Struct("=IHHII")
OURS = table.TABLE.rpartition(" ")[2].encode() + b"\0"
BUFFER = 64 * 1024


class Firewall:
    """Tutti's nftables table on this device. Its methods block: use a thread."""

    def __init__(self) -> None:
        self.held: Table = {}
        """The table contents that were last written."""
        self._rules = RULES.read_text(encoding="utf-8")
        self._targets: frozenset[str] = frozenset()
        """Addresses that connections may have been forwarded to."""
        self._was_missing = False
        """Whether the table has been missing since it was last written."""
        self.ears: socket.socket | None = None
        """Netlink socket that becomes readable when any table changes."""

    def open(self) -> None:
        """Create an empty table if there is none; raise `RuntimeFailure` on failure."""
        if programs.run("nft", "list", "table", *table.TABLE.split()).returncode:
            self._was_missing = True
            programs.call("nft", "-f", "-", text=self._rules)
        self._open_monitor()

    def load(self, desired: Table) -> None:
        """Write the whole table atomically; raise `RuntimeFailure` on failure.

        Connections made while the table was missing are dropped, because the rules
        check only new connections.
        """
        programs.call("nft", "-f", "-", text=self._rules + table.changes(desired, {}))
        for address in table.hidden(desired) if self._was_missing else ():
            family = "ipv6" if ":" in address else "ipv4"
            _drop_connections("--family", family, "--orig-dst", address)
        self._was_missing = False
        self.held = desired
        self._targets |= table.targets(desired)

    def change(self, desired: Table) -> None:
        """Write only the differences. On `RuntimeFailure`, nothing has changed."""
        if script := table.changes(desired, self.held):
            programs.call("nft", "-f", "-", text=script)
            before, self.held = self.held, desired
            self._targets |= table.targets(desired)
            for filters in table.forbidden(desired, before):
                _drop_connections(*filters)

    def forget(self, alive: frozenset[str]) -> None:
        """Drop connections to containers whose address is not in ``alive``.

        Clients then fail at once instead of waiting for a timeout, which UDP does not
        have.
        """
        for address in sorted(self._targets - alive):
            _drop_connections("--reply-src", address)
        self._targets &= alive

    def _open_monitor(self) -> None:
        """Subscribe to table changes. Without this, a flush is not repaired."""
        with suppress(OSError):
            kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
            monitor = socket.socket(socket.AF_NETLINK, kind, NETFILTER)
            monitor.bind((0, GROUP))
            self.ears = monitor

    def is_quiet(self, desired: Table, alive: frozenset[str]) -> bool:
        """Return whether `update` and `drop_stale_connections` have nothing to do."""
        return desired == self.held and self._targets <= alive

    def is_gone(self) -> bool:
        """Return whether the table was deleted since the last call and is gone."""
        deleted = False
        while self.ears is not None:
            try:
                messages = self.ears.recv(BUFFER)
            except BlockingIOError:
                break
            except OSError:  # buffer overflow: events were lost, so assume deletion
                deleted = True
                break
            deleted = _is_deleted_after(messages, before=deleted)
        self._was_missing |= deleted
        return deleted


def _drop_connections(*filters: str) -> None:
    """Delete conntrack entries. If conntrack is not installed, they expire instead."""
    with suppress(RuntimeFailure):
        programs.run("conntrack", "--delete", *filters)


def _is_deleted_after(messages: bytes, *, before: bool) -> bool:
    """Return whether Tutti's table is deleted after these netlink messages."""
    deleted = before
    while len(messages) >= HEADER.size:
        length, kind, *_ = HEADER.unpack_from(messages)
        if length < HEADER.size:
            break
        if kind in {TABLE_MADE, TABLE_GONE} and OURS in messages[:length]:
            deleted = kind == TABLE_GONE
        messages = messages[length + 3 & ~3 :]
    return deleted
