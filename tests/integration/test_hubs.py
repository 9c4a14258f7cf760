"""Two hubs at one PostgreSQL; test_hubs_lab.py has them with devices and cables."""

import signal
from random import Random

from tests.support import hubs, real_hub, two_hubs
from tests.support.real_hub import RealHub


def roles(hub: RealHub) -> list[tuple[int, str, int]]:
    """Port, role and term of each hub."""
    rows = hub.ask("GET", "/v1/hubs")[1]["hubs"]
    return [(int(e["address"].split(":")[1]), e["role"], e["term"]) for e in rows]


def test_leaders_die_and_nothing_that_they_accepted_is_lost(tmp_path, postgresql):
    """Two are killed; one freezes, and ends itself when it wakes; one is stopped."""
    with two_hubs.pair(tmp_path, postgresql.fresh()) as (a, b):
        b.until("the leader sees the follower", lambda: len(roles(b)) == 2)
        assert roles(b) == [(a.site.port, "leader", 2), (b.site.port, "follower", 0)]
        b.accept(real_hub.deployment("first"))
        assert [lost for _, lost in two_hubs.deaths((a, b), 2, Random(2))] == [0, 0]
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
        said = (each.site.folder / "hub.log").read_text()
        assert "Traceback" not in said, said
