"""Runs PostgreSQL as one copy of a `leader` workload, in the role that Tutti assigns.

docs/guides/postgresql.md explains how to use it.
"""

import faulthandler
import secrets
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from typing import NoReturn

import decisions
import server
import storage
from decisions import Action, Promotion
from primary import Primary
from role_socket import Answer, RoleSocket
from storage import CLONE, DATA

BUSY_INTERVAL = 0.2
IDLE_INTERVAL = 0.5
RETRY_INTERVAL = 0.3
FULL_DISK_INTERVAL = 10.0
STALL_TIMEOUT = 8.0
"""Seconds without new WAL from a leader that answers, after which a standby repairs itself."""
RECOVERY_TIMEOUT = 600.0
"""The same for a server that has not opened yet, and whose progress is unknown."""
DEPOSED_TIMEOUT = 30.0
"""Seconds after which a leader that seems deposed, but still answers, is followed after all."""
HANG_TIMEOUT = 120.0
"""Seconds after which a leader gives up on its server. Two checkpoints must fit in."""
LEADER_STATE = "SELECT pg_read_file(%s) WHERE NOT pg_is_in_recovery()"
DATABASE_SIZE = "SELECT sum(pg_database_size(oid))::bigint FROM pg_database"


class Replica:
    """One copy of the database. It follows the leader until it is elected itself."""

    def __init__(self) -> None:
        self.server = server.Server()
        self._id, self._history = storage.load()
        self._new_id = ""
        """The ID of a repaired copy. It is valid only once the server has opened."""
        self._socket = RoleSocket(self._id)
        self._fence: int | None = None
        """That of the leader which the server follows."""
        self._seen_at: dict[Promotion, float] = {}
        """When each leader first answered."""
        self._position = 0
        self._progress_at = time.monotonic()
        self._last_repair: Action | None = None
        self._kept_wal = ExitStack()
        """Holds the WAL that a repaired copy needs, until it has caught up."""

    def run(self) -> NoReturn:
        if self._id:
            self.server.check()
            self.server.start()
        while True:
            try:
                is_streaming = self._observe()
                answer = self._socket.exchange(IDLE_INTERVAL if is_streaming else BUSY_INTERVAL)
                if self._id in answer["in_sync"]:
                    self._kept_wal.close()
                if answer["role"] == "leader" and self._prepare_to_lead(answer):
                    break
                if answer["role"] == "standby" and answer["leader"]:
                    self._follow(answer["leader"]["host"], answer["fence"])
            except (OSError, server.DatabaseError, subprocess.CalledProcessError) as error:
                print(f"retrying: {' '.join(str(error).split())}")
                self._progress_at = time.monotonic()
                time.sleep(RETRY_INTERVAL)
        self._lead(answer)

    def _observe(self) -> bool:
        """Update the report, and return whether the server streams."""
        if self._id and self._position and not self.server.is_running():
            raise SystemExit("PostgreSQL has exited")  # it did open, so a restart may be enough
        if not self.server.is_open():
            self._socket.report = {"copy": self._id, "ready": False}
            return False
        if self._new_id:
            storage.save(self._new_id, self._history)
            self._id = self._new_id
            self._new_id = ""
            self._progress_at = time.monotonic()
        position = self.server.position()
        is_streaming = self.server.is_streaming()
        if is_streaming or position > self._position:
            self._progress_at = time.monotonic()
        if is_streaming:
            self._last_repair = None
        self._position = position
        self._socket.report = {"copy": self._id, "position": position, "ready": is_streaming}
        return is_streaming

    def _prepare_to_lead(self, answer: Answer) -> bool:
        """Return whether the server can be promoted. The first leader creates the database."""
        if not (self._id or self._new_id or answer["in_sync"]):
            self._discard()
            server.create_database()
            self._start_repaired([])
        if not self.server.is_running():
            raise SystemExit("cannot lead: PostgreSQL has exited")
        return self._id in answer["in_sync"] and self.server.is_open()

    def _lead(self, answer: Answer) -> NoReturn:
        """Promote the server. Any error ends the program, and so causes an election."""
        print(f"promoting {self._id} with fence {answer['fence']}")
        self._socket.report["ready"] = False
        promotion = Promotion(
            token=secrets.token_hex(4),
            fence=answer["fence"],
            position=self.server.position(),
            is_alone=len(answer["in_sync"]) == 1,
        )
        storage.save(self._id, [*self._history, promotion])
        self.server.promote()
        primary = Primary(self.server, self._id)
        while answer["role"] == "leader":
            faulthandler.dump_traceback_later(HANG_TIMEOUT, exit=True)
            self._socket.report = primary.step(answer)
            faulthandler.cancel_dump_traceback_later()
            answer = self._await_answer(IDLE_INTERVAL if primary.is_settled else BUSY_INTERVAL)
        sys.exit()

    def _await_answer(self, wait: float) -> Answer:
        while True:
            with suppress(OSError):
                return self._socket.exchange(wait)
            time.sleep(RETRY_INTERVAL)

    def _follow(self, host: str, fence: int) -> None:
        timeout = STALL_TIMEOUT if self.server.is_open() else RECOVERY_TIMEOUT
        is_stalled = not self.server.is_running() or time.monotonic() - self._progress_at > timeout
        is_recovering = bool(self._id) and not self.server.is_open()  # its position is unknown
        if (fence == self._fence or is_recovering) and not is_stalled:
            return
        rows = server.query_once(server.conninfo(host), LEADER_STATE, str(storage.STATE))
        if not rows:
            return  # it has not been promoted yet
        _, history = storage.parse_state(rows[0][0])
        if self._id and not self.server.is_running():
            self.server.check_limits(host)
        is_stalled &= is_recovering or fence == self._fence  # a new leader gets its own timeout
        action = self._choose_action(history, is_stalled=is_stalled)
        if action == Action.WAIT:
            return
        print(f"following {host}: {action.name.lower()}")
        if action == Action.STREAM:
            storage.save(self._id, history)
            self._history = history
            self.server.follow(host, self._id or self._new_id)
        else:
            self._repair(action, host, history)
        self._fence = fence
        self._progress_at = time.monotonic()

    def _choose_action(self, history: list[Promotion], *, is_stalled: bool) -> Action:
        if self._last_repair == Action.CLONE and not self.server.is_running():
            raise SystemExit("cannot start PostgreSQL on a new clone: see its messages above")
        if not self._id and not self.server.is_running():
            return Action.CLONE
        now = time.monotonic()
        has_waited = now > self._seen_at.setdefault(history[-1], now) + DEPOSED_TIMEOUT
        position = None if self._id and not self._position else self._position
        action = decisions.choose_action(self._history, history, position, has_waited=has_waited)
        if action == Action.STREAM and (is_stalled or not self.server.is_running()):
            action = Action.REWIND
        # pg_rewind needs a clean shutdown, and does not bring back WAL that the leader has removed.
        if action == Action.REWIND and (self._last_repair or not self.server.is_open()):
            action = Action.CLONE
        return action

    def _repair(self, action: Action, host: str, history: list[Promotion]) -> None:
        self._kept_wal.close()
        self.server.stop_following()
        source = server.repair_conninfo(host)
        if action == Action.REWIND:
            server.query_once(source, "CHECKPOINT")  # until then, pg_rewind sees the old timeline
            self._drop_id()
            subprocess.run(("pg_rewind", "-D", DATA, f"--source-server={source}"), check=True)
        else:
            if action == Action.SET_ASIDE and self._id:
                self.server.stop()
                kept = DATA.rename(DATA.with_name(f"unrelated-{self._id}"))
                print(f"warning: the leader may lack writes that this data has; kept it in {kept}")
                self._drop_id()
            self._clone(source)
        self._last_repair = action
        self._start_repaired(history, host)
        self._kept_wal.enter_context(server.keeping_wal(host))

    def _clone(self, source: str) -> None:
        """Copy the leader's data. The outdated copy stays until then, if both fit on the disk."""
        storage.remove(CLONE)
        if not self._id:
            self._discard()
        ((size,),) = server.query_once(source, DATABASE_SIZE)
        if missing := storage.missing_bytes(size):
            if missing > storage.used_bytes():
                time.sleep(FULL_DISK_INTERVAL)
                raise OSError(f"cannot clone the database: free {missing >> 20} MiB on this disk")
            self._discard()
        command = ("pg_basebackup", "-D", str(CLONE), "-d", source, "--checkpoint=fast")
        subprocess.run((*command, "--no-manifest"), check=True)
        self._discard()
        CLONE.rename(DATA)

    def _start_repaired(self, history: list[Promotion], host: str = "") -> None:
        self._history = history
        self._new_id = storage.new_id()
        self._position = 0
        if host:
            self.server.follow(host, self._new_id)
        self.server.start()

    def _drop_id(self) -> None:
        """Withdraw the copy from elections before its data changes."""
        self._id = ""
        self._new_id = ""
        self._socket.report = {"copy": "", "ready": False}
        self.server.stop()
        storage.save("", [])

    def _discard(self) -> None:
        self._drop_id()
        storage.remove(DATA)


def main() -> None:
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: sys.exit())
    if (DATA.parent / "PG_VERSION").exists():
        raise SystemExit(f"cannot use {DATA.parent}, which has another database: use a new volume")
    DATA.parent.mkdir(parents=True, exist_ok=True)
    storage.remove(CLONE)
    replica = Replica()
    try:
        replica.run()
    finally:
        replica.server.stop()


if __name__ == "__main__":
    main()
