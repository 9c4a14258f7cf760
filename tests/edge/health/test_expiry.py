"""Expiry alerts start in time, stay on afterwards, and can be ended."""

import asyncio
import json
import socket
import ssl
from random import Random

import pytest

from edge import tls
from edge.documents import CertificateRequest
from edge.health import FleetRows, expiry
from edge.health.rows import Credential
from edge.util.units import DAY
from hub.alerts import inputs
from hub.alerts.lifecycle import RESOLVE_DELAY
from hub.alerts.loop import AlertEvaluator
from hub.api.hub_routes import ApiInfo
from hub.api.routes import Api
from hub.broker.hub_client import HubMqttClient
from hub.dashboard import certificate
from hub.dashboard.service import DashboardService
from hub.fleet.devices import DevicePresence
from hub.keys import authority
from hub.keys.enrolment import IssuedCertificate
from hub.settings import Settings
from hub.store.state import HubState
from tests.support import builders, offline_hub
from tests.support.builders import NOW, signed
from tests.support.health import (
    N1,
    api_rows,
    detected,
    doctor_findings,
    hub,
)
from tests.support.operators import operator


@pytest.fixture
async def writer(tmp_path):
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, offline_hub.Clock()) as opened:
        await offline_hub.adopt_and_enrol(opened)
        yield opened


async def alerting(writer, day):
    """Return the subjects of the alerts on a day."""
    writer.clock.now = NOW + day * DAY + RESOLVE_DELAY
    evaluator = AlertEvaluator(writer=writer)
    await evaluator.evaluate()
    return {subject for alert in evaluator.published.open for subject in alert.subjects}


async def ask(writer, *request):
    answer = await (await operator(writer)).ask(*request)
    assert answer.status == 200, answer
    return answer.json


async def issue_mqtt_certificate(writer, serial):
    key = builders.signing_key(f"viewer {serial}").public
    request = CertificateRequest(fleet=builders.FLEET, subject="view.ha", key=key, serial=serial)
    assert (await offline_hub.post(writer, signed(request, builders.OPERATOR))).status == 200


@pytest.mark.parametrize("remedy", ["renew", "revoke"])
async def test_expired_mqtt_certificate_outlasts_pruning_and_a_restart(writer, tmp_path, remedy):
    await issue_mqtt_certificate(writer, 1)
    assert not await alerting(writer, 75)
    assert await alerting(writer, 77)
    await writer.database.delete_expired_certificates(NOW + 100 * DAY)
    async with offline_hub.open_writer(tmp_path, writer.clock) as restarted:
        assert await alerting(restarted, 100) == {"dashboard ha"}
        listed = await ask(restarted, "GET", "/v1/certificates")
        assert (listed["certificates"], len(listed["expired"])) == ([], 1)
        if remedy == "renew":
            await issue_mqtt_certificate(restarted, 2)
        else:
            await ask(restarted, "DELETE", "/v1/certificates/ha")
        assert not await alerting(restarted, 101)
        assert not (await ask(restarted, "GET", "/v1/certificates"))["expired"]
        await restarted.database.delete_expired_certificates(NOW + 999 * DAY)
        assert len((await restarted.database.read()).certificates) == 1


async def create_link(writer, name, days):
    await ask(writer, "POST", "/v1/links", json.dumps({"name": name, "lasts": days * DAY}).encode())


@pytest.mark.parametrize("remedy", ["replace", "revoke"])
async def test_long_lived_link_alerts_until_it_is_replaced_or_revoked(writer, remedy):
    await create_link(writer, "wall", 200)
    await create_link(writer, "guest", 7)
    assert not await alerting(writer, 169)
    assert await alerting(writer, 171) == await alerting(writer, 201) == {"link wall"}
    await create_link(writer, "other", 1)
    assert await alerting(writer, 203) == {"link wall"}
    assert (await ask(writer, "GET", "/v1/links"))["links"] == []
    if remedy == "replace":
        await create_link(writer, "wall", 200)
    else:
        await ask(writer, "DELETE", "/v1/links/wall")
    assert not await alerting(writer, 204)


def test_the_advice_for_a_sites_link_keeps_its_site():
    link = Credential("phone", "chef", NOW - 200 * DAY, NOW, "hotel")
    rows = FleetRows(
        now=NOW, ledger=builders.empty_ledger(), nodes=(), replicas=(), credentials=[link]
    )
    (problem,) = expiry.check_credentials(rows)
    assert "--phone --site hotel --name chef" in problem.advice


async def test_long_lived_join_token_alerts_until_its_site_has_a_new_one(writer):
    image = builders.voucher("image", closes_at=NOW + 200 * DAY)
    used_up = builders.voucher("used", closes_at=NOW + 200 * DAY, uses=1)
    await offline_hub.post(writer, signed(image), signed(used_up))
    writer.state.ledger.uses["used"] = {"d-1"}
    writer.state.ledger.uses["image"] = {"d-2"}
    assert not await alerting(writer, 169)
    assert await alerting(writer, 171) == await alerting(writer, 201) == {"token image"}
    now = writer.clock()
    newer = builders.voucher("new", issued_at=now, opens_at=now, closes_at=now + 60)
    await offline_hub.post(writer, signed(newer))
    assert not await alerting(writer, 202)


@pytest.mark.parametrize("uses", [set(), {"d-1"}])
async def test_expired_join_token_leaves_the_alerts_that_fail_an_older_status(writer, uses):
    await offline_hub.post(writer, signed(builders.voucher("old", closes_at=NOW + 200 * DAY)))
    writer.state.ledger.uses["old"] = uses
    evaluator = AlertEvaluator(writer=writer)
    for day, expected in ((171, 1), (201, None), (202, 0)):
        writer.clock.now = NOW + day * DAY
        await evaluator.evaluate()
        listed = await ask(writer, "GET", "/v1/alerts")
        assert expected in {None, len(listed["alerts"])}
    assert len(listed["advisories"]) == len(uses)


def server_files(writer, folder, days):
    """Write a certificate chain that expires after this many days, and its key."""
    key = authority.generate_key()
    validity = tls.Validity(not_before=NOW - DAY, not_after=NOW + days * DAY)
    leaf = authority.issue_server_certificate(writer.identity.ca, ["127.0.0.1"], key, validity)
    (folder / "chain").write_bytes(leaf + writer.identity.ca_pem)
    (folder / "key").write_bytes(key)
    return folder / "chain", folder / "key"


@pytest.mark.parametrize(("days", "is_due"), [(400, False), (210, True), (190, True)])
async def test_external_broker_alerts_even_if_the_hub_cannot_log_in(writer, tmp_path, days, is_due):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*server_files(writer, tmp_path, days))
    writer.clock.now = NOW + 200 * DAY
    log = asyncio.Queue()
    server = await asyncio.start_server(lambda _, peer: peer.close(), "127.0.0.1", 0, ssl=context)
    async with server, asyncio.TaskGroup() as tasks:
        url = f"mqtts://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        settings = Settings(state=tmp_path, broker=url)
        client = HubMqttClient(writer=writer, settings=settings, rng=Random(1), log=log.put_nowait)
        running = tasks.create_task(client.run())
        await log.get()
        running.cancel()
    assert ("external broker" in await alerting(writer, 200)) == is_due


async def test_dashboard_certificate_alerts_once_its_renewal_is_overdue(writer, tmp_path):
    chain, key = server_files(writer, tmp_path, 200)
    chain.rename(tmp_path / certificate.CERTIFICATE_FILE)
    key.rename(tmp_path / certificate.PRIVATE_KEY_FILE)
    info = ApiInfo(url="", broker="", version="1")
    service = DashboardService(writer, Api(writer, info), info)
    with socket.create_server(("127.0.0.1", 0)) as free:
        url = f"https://localhost:{free.getsockname()[1]}"
    settings = Settings(state=tmp_path, listen="127.0.0.1", dashboard=url)
    log = asyncio.Queue()
    async with asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(service.serve_shared_dashboard(settings, log.put_nowait))
        await log.get()
        serving.cancel()
    assert not await alerting(writer, 169)
    assert await alerting(writer, 171) == await alerting(writer, 201) == {"shared dashboard"}


async def test_fleet_ca_alerts_before_and_after_its_expiry(writer):
    last_day = (tls.validity(writer.identity.ca_pem).not_after - NOW) / DAY
    due = ["fleet CA" in await alerting(writer, last_day + days) for days in (-31, -29, 1)]
    assert due == [False, True, True]


def overdue(state):
    credentials = tuple(inputs.issued_credentials(state.view(NOW), (), NOW))
    return detected(state, "certificate-ending", credentials=credentials)


def issued(subject: str, left: float) -> IssuedCertificate:
    """Return a 90-day certificate with ``left`` days remaining."""
    ends = NOW + left * DAY
    return IssuedCertificate(
        serial=1, subject=subject, key="k", issued_at=ends - 90 * DAY, not_after=ends, pem=b""
    )


def certified(subject: str, *left: float) -> HubState:
    """Return a hub that has issued such certificates."""
    fleet = hub()
    fleet.issued = {subject: [issued(subject, each) for each in left]}
    return fleet


def test_finds_a_device_certificate_overdue_for_renewal() -> None:
    """Devices renew with 30 days left; the newest certificate counts."""
    assert not overdue(certified("n1", 29, 3, 60))
    (finding,) = overdue(certified("n1", 20))
    assert finding.text == "the certificate of n1 expires in 20 days: not renewed"


def test_offline_device_starts_no_certificate_alert() -> None:
    """It renews when it is back."""
    fleet = certified("n1", 3)
    fleet.presence[N1.id] = DevicePresence(is_online=False, at=NOW)
    assert [e.only_sustains for e in overdue(fleet)] == [True]


def test_finds_an_expiring_operator_key() -> None:
    fleet = hub()
    assert not detected(fleet, "certificate-ending")
    (finding,) = detected(fleet, "certificate-ending", NOW + 340 * DAY)
    assert finding.text == "the key of operator operator expires in 25 days"


def test_a_hub_with_a_slow_clock_cannot_hide_an_expiring_key():
    findings = doctor_findings(api_rows(hub(), clock_lead=340 * DAY))
    assert [each.subject for each in findings] == ["expiry"]
