"""Leader election between two hubs on one PostgreSQL. test_hubs_lab.py adds devices."""

import signal
import socket
import time
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from hub.store.engines.postgres import PostgresEngine
from tests.support import hubs, real_hub, two_hubs
from tests.support.real_hub import RealHub

pytestmark = pytest.mark.long


def roles(hub: RealHub) -> list[tuple[int, str, int]]:
    """Port, role and term of each hub."""
    rows = hub.ask("GET", "/v1/hubs")[1]["hubs"]
    return [(int(e["address"].split(":")[1]), e["role"], e["term"]) for e in rows]


def test_leader_failures_lose_no_accepted_documents(tmp_path, postgresql):
    """Two are killed; one freezes, and ends itself when it wakes; one is stopped."""
    with two_hubs.pair(tmp_path, postgresql.fresh()) as (a, b):
        b.until("the leader sees the follower", lambda: len(roles(b)) == 2)
        assert roles(b) == [(a.site.port, "leader", 2), (b.site.port, "follower", 0)]
        b.accept(real_hub.deployment("first"))
        assert [lost for _, lost in two_hubs.kill_leader_repeatedly((a, b), 2, Random(2))] == [0, 0]
        a.site.process.send_signal(signal.SIGSTOP)
        try:
            b.log_in()  # which waits, and is not refused
            assert roles(b) == [(b.site.port, "leader", 5)]
        finally:
            a.site.process.send_signal(signal.SIGCONT)
        assert a.site.process.wait(hubs.PATIENCE) == 1
        a.site.start()
        b.site.stop()
        a.log_in()
        assert (b.site.process.returncode, roles(a)[0][0]) == (0, a.site.port)
        assert a.ask("GET", "/v1/deployments/first")[1]["version"] == 1
    for each in (a, b):
        output = (each.site.folder / "hub.log").read_text()
        assert "Traceback" not in output, output


def test_hub_does_not_forward_to_its_own_previous_process(tmp_path, postgresql):
    """Its old connection may still hold the lock, and forwarding would loop."""
    url = postgresql.fresh()
    with real_hub.real_hub(tmp_path) as hub:
        hub.adopt()
        hub.site.stop()
        assert real_hub.run(hub, "move-database", url)[0] == 0
        with closing(PostgresEngine(url, tmp_path / "pgpass")) as last_life:
            last_life.register_hub(f"127.0.0.1:{hub.site.port}")
            assert last_life.try_acquire_leader_lock()
            hub.site.start()
            log = hub.site.folder / "hub.log"
            hub.until("it follows", lambda: "following" in log.read_text())
            files = Path(f"/proc/{hub.site.process.pid}/fd")
            with socket.create_connection(("127.0.0.1", hub.site.port)):
                time.sleep(0.5)  # the loop opened thousands of connections in this time
                assert len(list(files.iterdir())) < 50
        hub.log_in()
