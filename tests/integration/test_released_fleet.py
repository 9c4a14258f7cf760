"""What users have set up with 0.3.0 behaves as before when the hub and a device are upgraded."""

import http.client
import json
import shutil
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing

import pytest

from edge.tls import Validity
from edge.util.units import DAY
from hub.dashboard import certificate
from hub.dashboard.guest_access import GUEST_COOKIE_NAME
from hub.keys import authority
from node.readings.schedule import SeriesBudget, SeriesUsage
from node.settings import Settings
from tests.support import labs, virtual_time
from tests.support.labs import Lab, wait
from tests.support.metrics_reporter import Uplink, device, run_for
from tests.support.mixed_releases import Mixed, check_out
from tests.support.release_commits import RELEASE_0_3

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
DASHBOARD_PORT = 8444
WORKLOAD = 'name = "{}"\n[workload.app]\nimage = "REGISTRY/web:1"\n{}'
SENSOR = 'telemetry = true\nfailover = "none"\n'
CREATE_EXPIRED_TOKEN = """
from edge import sealing
from edge.ctl.fleet.fleet import open_fleet
from edge.documents import Voucher

with open_fleet(None) as fleet:
    fleet.sync_trust()
    at = fleet.now() - 90 * 86400
    key = sealing.SigningKey(bytes(32)).public
    times = dict(issued_at=at, opens_at=at, closes_at=at + 30 * 86400)
    fleet.submit(Voucher(fleet=fleet.context.fleet, id="v-0", key=key, site="a", uses=5, **times))
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    yield from check_out(RELEASE_0_3, tmp_path_factory)


@pytest.fixture(scope="module")
def mixed(release, tmp_path_factory) -> Iterator[Mixed]:
    """An upgraded hub and n1, and a blank n2 that joins when its daemon starts."""
    with labs.subnet() as octet:
        lab = Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=tmp_path_factory.mktemp("lab"))
        mixed = Mixed(lab=lab, old=release)
        try:
            set_up_with_release(mixed)
            mixed.upgrade("hub")
            mixed.upgrade("n1")
            control = write_manifest(lab, "control", SENSOR + 'stale_after = "1m"')
            wait(lambda: not lab.edgectl("deploy", control, code=None).returncode, "the upgrade")
            post_metrics(lab, "till", door_open=1, sales_total=4711)
            post_metrics(lab, "control", water_c=20)
            yield mixed
        finally:
            lab.edgectl("lab", "down", "--name", lab.name)


def set_up_with_release(mixed: Mixed) -> None:
    lab = mixed.lab
    options = ("--subnet", f"{lab.prefix}.0/24", "--nodes", "2", "--no-dashboard")
    mixed.before("lab", "up", "--name", lab.name, *options)
    mixed.stop_process("n2")
    state = mixed.fleet.lab.machine("n2").state
    shutil.rmtree(state)
    state.mkdir(mode=0o700)
    token = mixed.before("token", "create", "--replaces", "n2", "--yes")
    (lab.state / "join-lab.toml").write_text(token)
    enable_dashboard(mixed)
    deploy = ("deploy", write_manifest(lab, "till", SENSOR), "--yes")
    wait(lambda: not mixed.run_before(*deploy).returncode, "n1 to report to the restarted hub")
    mixed.before("integrations", "enable", "prometheus", "--folder", str(lab.folder / "scrape"))
    # This hub would ignore a filter, so the command must fail and leave no link of this name.
    lab.edgectl("dashboard", "--wall", "--name", "lobby", "--series", "none", code=1)
    (lab.folder / "lobby").write_text(mixed.before("dashboard", "--wall", "--name", "lobby"))
    command = [mixed.old / "dev", "python", "-c", CREATE_EXPIRED_TOKEN]
    subprocess.run(command, cwd=mixed.old, env=lab.environment | {"PYTHONPATH": ""}, check=True)


def enable_dashboard(mixed: Mixed) -> None:
    address = mixed.fleet.lab.hub.address
    key = authority.generate_key()
    ca = authority.create_ca_certificate(key, "walls", time.time())
    validity = Validity(not_before=time.time() - DAY, not_after=time.time() + 90 * DAY)
    leaf = authority.issue_server_certificate(authority.load_ca(ca, key), [address], key, validity)
    (mixed.lab.folder / "walls.crt").write_bytes(ca)
    (mixed.hub / certificate.CERTIFICATE_FILE).write_bytes(leaf)
    (mixed.hub / certificate.PRIVATE_KEY_FILE).write_bytes(key)
    with (mixed.hub / "hub.toml").open("a") as file:
        file.write(f'dashboard = "https://{address}:{DASHBOARD_PORT}"\n')
    mixed.downgrade("hub")
    wait(lambda: mixed.lab.rows_or_none("get", "nodes"), "the hub's restart")


def write_manifest(lab: Lab, name: str, settings: str) -> str:
    return lab.manifest(name, WORKLOAD.format(name, settings))


def post_metrics(lab: Lab, deployment: str, **values: float) -> None:
    (container,) = lab.containers("n1", deployment)
    pid = lab.run("n1", f"podman inspect --format '{{{{.State.Pid}}}}' {container}")
    body = json.dumps(values)
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(30)
        client.connect(f"/proc/{pid}/root/run/tutti/telemetry.sock")
        client.sendall(f"POST / HTTP/1.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        assert b" 204 " in client.recv(1024)


def get(mixed: Mixed, port: int, path: str, **headers: str) -> str:
    ca = "walls.crt" if port == DASHBOARD_PORT else "scrape/ca.crt"
    context = ssl.create_default_context(cafile=mixed.lab.folder / ca)
    context.check_hostname = False
    address = mixed.fleet.lab.hub.address
    with closing(http.client.HTTPSConnection(address, port, context=context, timeout=30)) as hub:
        hub.request("GET", path, headers=headers)
        response = hub.getresponse()
        assert response.status == 200
        return response.read().decode()


def shows_sales(mixed: Mixed, link: str) -> bool:
    cookie = f"{GUEST_COOKIE_NAME}={link.strip().rpartition('/')[2]}"
    return "sales_total" in get(mixed, DASHBOARD_PORT, "/wall?series=sales", Cookie=cookie)


def published_metrics(mixed: Mixed) -> str:
    token = (mixed.lab.folder / "scrape/tutti.token").read_text().strip()
    lines = get(mixed, 8443, "/metrics", Authorization=f"Bearer {token}").splitlines()
    return "\n".join(each for each in lines if each.startswith("tutti_workload_published"))


def test_old_wall_link_shows_no_custom_metric(mixed: Mixed):
    def create(*options: str) -> str:
        return mixed.lab.edgectl("dashboard", "--wall", "--name", *options).stdout

    new = create("new")
    wait(lambda: shows_sales(mixed, new), "the first point", within=240, every=3)
    assert not shows_sales(mixed, (mixed.lab.folder / "lobby").read_text())
    assert not shows_sales(mixed, create("plain", "--series", "none"))
    assert shows_sales(mixed, create("office", "--series", "till/*"))


def test_expired_join_token_raises_no_alert_for_the_old_edgectl(mixed: Mixed):
    wait(lambda: published_metrics(mixed), "the hub to run for a while", within=120, every=3)
    assert "v-0" in mixed.before("token", "list")
    assert "v-0" not in mixed.before("alerts", "-o", "json")


def test_failed_function_run_fails_status(mixed: Mixed):
    lab = mixed.lab
    lab.edgectl(
        "deploy", write_manifest(lab, "fn", 'entrypoint = ["false"]\nrun = { http = 8095 }')
    )

    def is_ok() -> bool:
        status = json.loads(lab.edgectl("status", "-o", "json", code=None).stdout)
        return next(each["ok"] for each in status["deployments"] if each["name"] == "fn")

    assert is_ok()
    lab.edgectl("run", "fn/app", code=6)
    wait(lambda: not is_ok(), "the failure to show", within=30, every=2)
    lab.edgectl("status", code=1)
    lab.edgectl("delete", "fn", "--yes")


def test_old_device_that_joins_a_site_stops_no_strict_replica(mixed: Mixed):
    lab = mixed.lab
    settings = 'every = "site"\nreplicas = 2\nfailover = "strict"'
    lab.edgectl("site", "voters", "lab", "--set", "n1")
    lab.edgectl("deploy", write_manifest(lab, "pair", settings), "--yes")
    containers = set(lab.containers("n1", "pair"))
    assert len(containers) == 2

    def state() -> str:
        return next((e["state"] for e in lab.rows("get", "nodes") if e["name"] == "n2"), "")

    mixed.downgrade("n2")
    wait(lambda: state() in {"ready", "not ready"}, "n2 to enrol", every=2)
    time.sleep(30)  # longer than a lease
    assert [each["healthy"] for each in lab.rows("ps", "pair")] == [True, True]
    assert state() == "not ready"
    mixed.upgrade("n2")
    wait(lambda: state() == "ready", "n2 to join the site", every=2)
    assert set(lab.containers("n1", "pair")) == containers


def test_state_and_counter_outlast_a_metric_that_expires(mixed: Mixed):
    wait(lambda: published_metrics(mixed), "the first values", within=120, every=3)
    wait(lambda: "water_c" not in published_metrics(mixed), "its expiry", within=540, every=5)
    assert "door_open" in published_metrics(mixed)
    assert "sales_total" in published_metrics(mixed)


def test_twice_the_budget_restores_the_rate_of_the_older_topics(tmp_path):
    """Release 0.3.0 sent no series, so its topics had the whole budget."""
    samples = {f"web/w{number}": {"app_water_c": 20.0} for number in range(16)}

    async def count_messages(daily: float, series: int) -> int:
        link = Uplink()
        settings = Settings(uplink="wan", telemetry_budget=daily)
        reporter = device(tmp_path, link, settings, lambda _: samples)
        reporter.bandwidth.left = 0.0
        budget = SeriesBudget(settings.uplink_profile, reporter.bandwidth, 0.0)
        budget.has_flat_posts = True
        usage = SeriesUsage(header_bytes=70, point_bytes=25, created_at=0, used_at=0)
        budget.update([usage] * series, 0.0)
        budget.reserve(is_sending=True)
        await run_for(reporter, DAY / 4)
        return len(link.sent)

    async def compare() -> None:
        before = await count_messages(160e3, series=0)
        assert await count_messages(160e3, series=128) >= before // 2
        assert await count_messages(320e3, series=128) >= before > 0

    virtual_time.run(compare())
