"""The hub's own Mosquitto: access control, supervision and crash recovery."""

import asyncio
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from edge import tls
from edge.errors import ConfigError, TrustError, Unreachable
from edge.mqtt.client import Connected, Disconnected, LastWill, MqttClient, PublishResult
from hub.broker import child_process, mosquitto
from hub.keys import authority
from node.telemetry import budget
from tests.support.broker_site import (
    HOST,
    ROOT,
    TIMEOUT,
    BrokerSite,
    eventually,
    messages,
    online,
    running,
    silence,
    until,
)


@pytest.fixture
def site(tmp_path) -> BrokerSite:
    """A fleet with a CA."""
    return BrokerSite(tmp_path)


async def test_device_reads_its_retained_messages_over_mutual_tls(site):
    async with running(site.mosquitto()), online(site.settings(site.hub())) as hub:
        assert await hub.publish(f"{ROOT}/nodes/n1/desired", b"plan", retain=True)
        n1 = site.settings(site.device("n1"))
        async with online(n1, f"{ROOT}/nodes/n1/desired") as device:
            assert await messages(device, 1) == [(f"{ROOT}/nodes/n1/desired", b"plan")]


MAY_WRITE = ["report", "status", "event", "documents", "telemetry/series"]
MAY_WRITE += ["telemetry/system", "telemetry/past", "telemetry/workload/web/proxy"]
MAY_NOT_WRITE = [
    "nodes/n1/desired",
    "nodes/n1/secrets",
    "nodes/n1/plan",
    "nodes/n1/stored",
    "nodes/n1/telemetry",
    "nodes/n1/telemetry/x",
    "nodes/n1/telemetry/system/x",
    "nodes/n1/telemetry/workload/web",
    "nodes/n1/stream/7",
]
MAY_NOT_WRITE += [f"nodes/n2/{leaf}" for leaf in MAY_WRITE]
MAY_NOT_WRITE += ["fleet/trust", "fleet/beacon", "nodes/n2/mesh/n2", "nodes/n1", "x"]


async def test_a_device_writes_its_own_topics_and_no_others(site):
    """With MQTT 5, the broker answers "not authorized"."""
    async with running(site.mosquitto()), online(site.settings(site.device("n1"))) as n1:
        for leaf in (*(f"nodes/n1/{own}" for own in MAY_WRITE), "nodes/n2/mesh/n1"):
            assert await n1.publish(f"{ROOT}/{leaf}", b""), leaf
        for leaf in MAY_NOT_WRITE:
            verdict = await n1.publish(f"{ROOT}/{leaf}", b"")
            assert verdict is PublishResult.REFUSED, leaf
        assert await n1.publish("edge/v1/else/nodes/n1/report", b"") is PublishResult.REFUSED
        assert n1.counters["refused"] == len(MAY_NOT_WRITE) + 1


def connection_bytes(port: int) -> int:
    """Return the bytes of a client's connection in both directions, headers included.

    TCP/IP has 52 of them around each packet.
    """
    words = ["ss", "--tcp", "--info", "--no-header", "dport", "=", f":{port}"]
    shown = subprocess.run(words, check=True, capture_output=True, text=True).stdout
    counters = dict(re.findall(r"(\w+):(\d+)", shown))
    packets = int(counters["segs_out"]) + int(counters["segs_in"])
    return int(counters["bytes_sent"]) + int(counters["bytes_received"]) + 52 * packets


async def test_telemetry_traffic_matches_its_budget(site):
    """Otherwise a metered link costs more than documented."""
    payload, leaf, times = b"x" * 300, "telemetry/system", 50
    async with running(site.mosquitto()):
        settings = site.settings(site.device("n1"))
        async with online(settings) as n1:
            before = connection_bytes(settings.port)
            for _ in range(times):
                assert await n1.publish(f"{ROOT}/nodes/n1/{leaf}", payload)
            spent = (connection_bytes(settings.port) - before) / times
    assert spent == pytest.approx(budget.wire_size(leaf, payload), rel=0.15)


async def test_device_can_retain_only_a_fixed_set_of_topics(site):
    """Retained messages use the broker's memory."""
    invented = [f"telemetry/{number}" for number in range(200)]
    invented += [f"stream/{number}" for number in range(200)]
    async with running(site.mosquitto()), online(site.settings(site.device("n1"))) as n1:
        for leaf in (*MAY_WRITE, *invented):
            await n1.publish(f"{ROOT}/nodes/n1/{leaf}", b"x", retain=True)
        async with online(site.settings(site.hub()), f"{ROOT}/nodes/n1/#") as hub:
            kept = {topic for topic, _ in await messages(hub, len(MAY_WRITE))}
            assert kept == {f"{ROOT}/nodes/n1/{leaf}" for leaf in MAY_WRITE}
            assert await silence(hub)


async def test_wildcard_subscription_delivers_only_own_topics(site):
    """A forbidden subscription is granted and stays silent."""
    own = ["desired", "plan", "secrets", "wanted", "mesh/n2"]
    async with (
        running(site.mosquitto()),
        online(site.settings(site.hub())) as hub,
        online(site.settings(site.device("n1")), "#") as n1,
    ):
        for node in ("n2", "n1"):
            for leaf in (*own, "report", "status"):
                assert await hub.publish(f"{ROOT}/nodes/{node}/{leaf}", b"")
        assert await hub.publish(f"{ROOT}/fleet/trust", b"")
        received = {topic for topic, _ in await messages(n1, 6)}
        allowed = (*(f"nodes/n1/{leaf}" for leaf in own), "fleet/trust")
        assert received == {f"{ROOT}/{leaf}" for leaf in allowed}
        assert await silence(n1)


async def test_viewer_reads_only_telemetry_and_cannot_write(site):
    """Each viewer has its own certificate, so two do not disconnect each other."""
    async with (
        running(site.mosquitto(viewers=["wall", "grafana"])),
        online(site.settings(site.device("n1"))) as n1,
        online(site.settings(site.viewer("wall")), "#") as wall,
        online(site.settings(site.viewer("grafana")), f"{ROOT}/nodes/+/status") as other,
    ):
        for leaf in ("report", "event", "status", "telemetry/system"):
            assert await n1.publish(f"{ROOT}/nodes/n1/{leaf}", b"1")
        assert [t for t, _ in await messages(wall, 2)] == [
            f"{ROOT}/nodes/n1/status",
            f"{ROOT}/nodes/n1/telemetry/system",
        ]
        assert await messages(other, 1) == [(f"{ROOT}/nodes/n1/status", b"1")]
        for leaf in ("nodes/n1/desired", "nodes/n1/status", "fleet/trust"):
            assert await wall.publish(f"{ROOT}/{leaf}", b"") is PublishResult.REFUSED
        assert await silence(wall)


async def test_unlisted_viewer_reads_nothing(site):
    """A certificate alone is not enough: the hub lists its dashboards."""
    topic = f"{ROOT}/nodes/n1/status"
    async with (
        running(site.mosquitto()) as broker,
        online(site.settings(site.viewer("wall")), "#") as wall,
        online(site.settings(site.device("n1"))) as n1,
    ):
        assert await n1.publish(topic, b"1")
        assert await silence(wall)
        await broker.reload(site.material(viewers=["wall"]))
        assert await n1.publish(topic, b"2")
        assert await messages(wall, 1) == [(topic, b"2")]


async def test_a_device_cannot_take_the_session_of_another(site):
    """The broker replaces the client ID with the certificate's name."""
    async with (
        running(site.mosquitto()),
        online(site.settings(site.device("n1")), f"{ROOT}/nodes/n1/desired") as n1,
        online(site.settings(site.device("n2"), client_id="n1")) as n2,
        online(site.settings(site.device("n3"), client_id="Hub")) as n3,
        online(site.settings(site.hub())) as hub,
    ):
        assert await hub.publish(f"{ROOT}/nodes/n1/desired", b"1")
        assert await messages(n1, 1) == [(f"{ROOT}/nodes/n1/desired", b"1")]
        assert await n2.publish(f"{ROOT}/nodes/n1/report", b"") is PublishResult.REFUSED
        assert await n3.publish(f"{ROOT}/fleet/trust", b"") is PublishResult.REFUSED
        assert n1.is_connected


async def test_two_clients_with_one_key_disconnect_each_other(site):
    """Mosquitto 2.0 does not say why; the hub learns it from their reports."""
    person = site.device("n1")
    async with (
        running(site.mosquitto()),
        online(site.settings(person)) as first,
        online(site.settings(person)) as second,
    ):
        await until(first, Disconnected)
        await until(first, Connected)
        await until(second, Disconnected)


async def test_a_certificate_of_another_ca_is_refused(site, tmp_path):
    """The client reports a refusal, not a timeout."""
    foreign = BrokerSite(tmp_path / "foreign").device("n1")
    intruder = site.device("n1")
    intruder.tls = tls.client_context(site.ca_pem)
    async with running(site.mosquitto()):
        for person in (foreign, intruder):
            async with asyncio.timeout(TIMEOUT):
                reason = await refusal(site, person)
            assert reason.is_refusal, reason


async def test_a_client_without_a_certificate_is_still_refused_after_a_reload(site):
    anonymous = site.hub()
    anonymous.tls = tls.client_context(site.ca_pem)
    async with running(site.mosquitto()) as broker, asyncio.timeout(TIMEOUT):
        await broker.reload(site.material())
        assert (await refusal(site, anonymous)).is_refusal


async def refusal(site: BrokerSite, person) -> Disconnected:
    """Return the disconnect event of a connection that must fail."""
    async with MqttClient(site.settings(person), rng=Random(1)) as broker:
        async for event in broker:
            assert not isinstance(event, Connected)
            if isinstance(event, Disconnected):
                return event
    raise AssertionError("nothing happened")


async def test_killed_broker_restarts_and_clients_reconnect(site):
    topic = f"{ROOT}/nodes/n1/desired"
    async with (
        running(site.mosquitto()) as broker,
        online(site.settings(site.device("n1")), topic) as n1,
        online(site.settings(site.hub())) as hub,
    ):
        for round_ in range(2):
            assert broker.pid is not None
            os.kill(broker.pid, signal.SIGKILL)
            for client in (n1, hub):
                await until(client, Disconnected)
                await until(client, Connected)
            assert await hub.publish(topic, b"%d" % round_, retain=True)
            assert await messages(n1, 1) == [(topic, b"%d" % round_)]
        assert broker.starts == 3


async def test_a_reload_keeps_the_saved_session_of_an_offline_hub(site):
    """A restarted hub reloads its broker while it is still connecting."""
    settings = site.settings(site.hub(), clean_start=False, session_for=3600)
    topic = f"{ROOT}/nodes/n1/event"
    async with running(site.mosquitto()), online(settings, topic):
        pass
    async with running(site.mosquitto()) as broker:
        await broker.reload(site.material())
        async with online(site.settings(site.device("n1"))) as n1:
            assert await n1.publish(topic, b"queued")
            async with online(settings) as hub:
                assert await n1.publish(topic, b"live")
                assert await messages(hub, 1) == [(topic, b"queued")]


async def test_saved_messages_survive_a_kill(site):
    topic = f"{ROOT}/nodes/n1/desired"
    async with running(site.mosquitto()) as broker:
        async with online(site.settings(site.hub())) as hub:
            assert await hub.publish(topic, b"kept", retain=True)
        assert broker.pid is not None
        os.kill(broker.pid, signal.SIGUSR1)  # save now, instead of after the interval
        await eventually((site.folder / "broker" / "state" / "mosquitto.db").exists)
        os.kill(broker.pid, signal.SIGKILL)
        async with online(site.settings(site.device("n1")), topic) as n1:
            assert await messages(n1, 1) == [(topic, b"kept")]


@pytest.mark.parametrize("content", [b"junk" * 100, None])
async def test_a_database_that_does_not_load_is_moved_aside(site, content):
    """The broker holds nothing that hub and devices do not publish again."""
    state = site.folder / "broker" / "state"
    topic = f"{ROOT}/nodes/n1/report"
    async with running(site.mosquitto()), online(site.settings(site.device("n1"))) as n1:
        assert await n1.publish(topic, b"x" * 500, retain=True)
    database = state / "mosquitto.db"
    database.write_bytes(content or database.read_bytes()[:200])
    spoilt = database.read_bytes()
    async with running(site.mosquitto()) as broker:
        assert broker.starts == 2
        assert len(list(state.glob("mosquitto.db.corrupt-*"))) == 1
        assert (state / "mosquitto.db.corrupt-1").read_bytes() == spoilt


async def test_keeps_a_corrupt_database_that_the_broker_replaces(site):
    """Mosquitto 2.1 saves its empty state before it exits. The script does that for older ones."""
    async with running(site.mosquitto()):
        pass
    state = site.folder / "broker" / "state"
    shutil.copy(state / "mosquitto.db", state / "empty")
    (state / "mosquitto.db").write_bytes(b"junk" * 100)
    script = f"""cd {state}; test -e empty || exec "$0" "$@"
        "$0" "$@"; mv empty mosquitto.db; exit 1"""
    command = ("sh", "-c", script, child_process.find_program("mosquitto"))
    async with running(site.mosquitto(command=command)):
        assert [path.read_bytes() for path in state.iterdir()] == [b"junk" * 100]


async def test_keeps_only_the_newest_corrupt_databases(site):
    """They must not fill a faulty disk."""
    state = site.folder / "broker" / "state"
    for number in range(1, 6):
        async with running(site.mosquitto()):
            pass
        (state / "mosquitto.db").write_bytes(b"junk%d" % number)
    async with running(site.mosquitto()):
        kept = sorted(path.name for path in state.glob("*.corrupt-*"))
    assert kept == [f"mosquitto.db.corrupt-{number}" for number in (3, 4, 5)]


async def revoke(site: BrokerSite, broker, person) -> None:
    """Revoke and evict a device as the hub does."""
    site.revoked.append(person.serial)
    await broker.reload(site.material())
    evicting = authority.issue_disconnect_certificate(site.ca, person.name, time.time())
    context = tls.identified_context(site.ca_pem, evicting.certificate, evicting.key)
    await mosquitto.disconnect_client(HOST, site.port, person.name, tls=context)


async def test_revoked_device_is_disconnected_and_refused(site):
    person, other = site.device("n1"), site.device("n2")
    async with (
        running(site.mosquitto()) as broker,
        online(site.settings(person)) as n1,
        online(site.settings(other)) as n2,
    ):
        await revoke(site, broker, person)
        first = await until(n1, Disconnected)
        assert isinstance(first, Disconnected)
        back = await until(n1, Disconnected)
        assert isinstance(back, Disconnected)
        assert back.is_refusal
        assert "REVOKED" in back.reason
        assert n1.counters["connected"] == 1
        assert n2.counters["connected"] == 1
        assert await n2.publish(f"{ROOT}/nodes/n2/report", b"")


async def test_the_will_of_an_evicted_device_is_published(site):
    person = site.device("n1")
    status = f"{ROOT}/nodes/n1/status"
    gone = LastWill(topic=status, payload=b"offline")
    async with (
        running(site.mosquitto()) as broker,
        online(site.settings(site.hub()), status) as hub,
        online(site.settings(person, will=gone)),
    ):
        await revoke(site, broker, person)
        assert await messages(hub, 1) == [(status, b"offline")]


async def test_an_eviction_from_a_broker_that_is_down_is_unreachable(site):
    """The hub tries again when the broker is back."""
    evicting = authority.issue_disconnect_certificate(site.ca, "n1", time.time())
    context = tls.identified_context(site.ca_pem, evicting.certificate, evicting.key)
    with pytest.raises(Unreachable):
        await mosquitto.disconnect_client(HOST, site.port, "n1", tls=context)


async def test_eviction_with_a_revoked_certificate_fails(site):
    person = site.device("n1")
    site.revoked.append(person.serial)
    async with running(site.mosquitto()):
        with pytest.raises((Unreachable, TrustError), match="cannot"):
            await mosquitto.disconnect_client(HOST, site.port, "n1", tls=person.tls)


async def test_a_renewed_server_certificate_is_shown_without_a_restart(site):
    """SIGHUP is enough for the broker's own certificate."""
    async with running(site.mosquitto()) as broker:
        pid, before = broker.pid, served_certificate(site)
        await broker.reload(site.material())
        assert served_certificate(site) != before
        assert broker.pid == pid


def served_certificate(site: BrokerSite) -> bytes:
    """The certificate the broker shows now."""
    return tls.peer_certificate(HOST, site.port, timeout=TIMEOUT)


async def test_missing_broker_program_is_a_config_error(site):
    with pytest.raises(ConfigError, match="no such program on this machine"):
        await site.mosquitto(command=("no-such-broker",)).run()


@pytest.mark.parametrize("folder", ["tmp_path", "public_folder"])
async def test_broker_exits_with_the_hub(folder, request):
    """The kernel ends it even after SIGKILL, whichever user it runs as."""
    hub = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", HUB, str(request.getfixturevalue(folder))),
        stdout=asyncio.subprocess.PIPE,
        cwd=Path(__file__).parents[2],
    )
    assert hub.stdout is not None
    pid = int(await hub.stdout.readline())
    assert running_state(pid)
    hub.kill()
    await hub.wait()
    await eventually(lambda: running_state(pid) in {"", "Z"})  # Z: nobody reaps it


HUB = """
import asyncio, sys
from pathlib import Path
from tests.support.broker_site import BrokerSite, running

async def main():
    async with running(BrokerSite(Path(sys.argv[1])).mosquitto()) as broker:
        print(broker.pid, flush=True)
        await asyncio.sleep(60)

asyncio.run(main())
"""


def running_state(pid: int) -> str:
    """The state letter of a process, "" for none."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return ""


async def test_new_hub_stops_an_orphaned_broker(site):
    """It is identified by PID and start time, so no other process is hit."""
    left = await asyncio.create_subprocess_exec("sleep", "1000")
    child_process.write_pid_file(site.folder / "broker" / "pid", left.pid)
    async with running(site.mosquitto()):
        assert await left.wait() == -signal.SIGTERM


async def test_broker_drops_root(site, public_folder):
    """This requires that its own user can reach the folder."""
    site.folder = public_folder
    async with running(site.mosquitto()) as broker:
        state, key = (site.folder / "broker" / name for name in ("state", "server.key"))
        assert broker.pid is not None
        assert account_of(broker.pid) == state.stat().st_uid != 0
        assert (key.stat().st_uid, key.stat().st_mode & 0o777) == (0, 0o640)
        before = served_certificate(site)
        await broker.reload(site.material())
        assert served_certificate(site) != before


async def test_broker_stays_root_in_a_private_folder(site):
    """The test's own folder is closed to others, as /root is."""
    async with running(site.mosquitto()) as broker:
        assert broker.pid is not None
        assert account_of(broker.pid) == 0


def account_of(pid: int) -> int:
    """The effective user of a process."""
    status = Path(f"/proc/{pid}/status").read_text().splitlines()
    return int(next(line.split()[2] for line in status if line.startswith("Uid:")))


@pytest.fixture
def public_folder() -> Iterator[Path]:
    """A folder that other accounts may enter."""
    folder = Path(tempfile.mkdtemp(prefix="tutti-broker-"))
    folder.chmod(0o755)
    yield folder
    shutil.rmtree(folder)
