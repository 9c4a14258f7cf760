from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from edge.documents import CertificateRequest, Scope
from hub.api.hub_routes import ApiInfo
from hub.api.routes import Api
from hub.broker import access
from hub.intake.writer import StateWriter
from hub.keys import viewers
from tests.support import builders, offline_hub
from tests.support.builders import DAY, NOW, signed
from tests.support.operators import Operator

OWNER, ANNA, BOB = map(builders.operator, ("operator", "anna", "bob"))


@pytest.fixture
async def writer(tmp_path: Path) -> AsyncIterator[StateWriter]:
    """A hub with three unscoped operators."""
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer)
        await set_operators(writer, OWNER, ANNA, BOB)
        yield writer


async def set_operators(writer: StateWriter, *operators) -> None:
    """Have root sign the next trust document."""
    version = writer.state.ledger.trust.version + 1
    trust = offline_hub.trust_for(writer.identity, version, operators=operators)
    assert (await offline_hub.post(writer, signed(trust))).status == 200


async def request(writer: StateWriter, operator: str, serial: int) -> int:
    """Request a certificate for the viewer ``wall``; return the HTTP status."""
    key = builders.signing_key(f"wall-{serial}").public
    document = CertificateRequest(fleet=builders.FLEET, subject="view.wall", key=key, serial=serial)
    envelope = signed(document, builders.signing_key(operator))
    return (await offline_hub.post(writer, envelope)).status


async def logged_in(writer: StateWriter) -> Operator:
    """Return the owner's API client."""
    client = Operator(writer, Api(writer, ApiInfo(url="", broker="", version="1")))
    await client.log_in()
    return client


async def listed(writer: StateWriter) -> list[tuple[list[str], bool]]:
    """Return the operators of each certificate, and whether it is revoked."""
    rows = (await (await logged_in(writer)).get("/v1/certificates")).json["certificates"]
    revoked = {int(row["serial"], 16) for row in rows if row["is_revoked"]}
    assert writer.state.revoked_serials(NOW) == revoked
    return sorted((row["operators"], row["is_revoked"]) for row in rows)


async def test_a_replaced_certificate_ends_with_its_own_operator(writer, tmp_path):
    """The hub stores only the newest request, so a restart must not lose the signer."""
    await request(writer, "anna", 1)
    await request(writer, "bob", 2)
    await request(writer, "operator", 3)
    async with offline_hub.open_writer(tmp_path) as restarted:
        await set_operators(restarted, OWNER, BOB)
        expected = [(["anna"], True), (["bob"], False), (["operator"], False)]
        assert await listed(restarted) == expected


async def test_a_certificate_ends_when_its_operator_gets_a_scope(writer):
    """It shows every site."""
    await request(writer, "anna", 1)
    scoped = builders.operator("anna", scope=Scope(name="lab", sites=("lab",)))
    await set_operators(writer, OWNER, scoped)
    assert await listed(writer) == [(["anna"], True)]
    assert access.valid_dashboard_clients(writer.state, NOW) == ()


async def test_certificates_of_an_earlier_release(writer, tmp_path):
    """The newest has a stored request; a replaced one may be any operator's."""
    await request(writer, "anna", 1)
    await request(writer, "bob", 2)
    await writer.update_db_metadata(viewers.SIGNERS_META_KEY, lambda _: "")
    async with offline_hub.open_writer(tmp_path) as upgraded:
        assert await listed(upgraded) == [([], False), (["bob"], False)]
        await request(upgraded, "operator", 3)
    async with offline_hub.open_writer(tmp_path) as restarted:
        await set_operators(restarted, OWNER, BOB)
        expected = [([], True), (["bob"], False), (["operator"], False)]
        assert await listed(restarted) == expected


async def test_a_revocation_survives_a_restart_and_a_replayed_request(writer, tmp_path):
    """A known request is otherwise answered with a fresh certificate."""
    await request(writer, "anna", 1)
    client = await logged_in(writer)
    assert (await client.ask("DELETE", "/v1/certificates/wall")).status == 200
    (event,) = (each for each in writer.backlog.events if each.kind == "access")
    assert (event.subject, event.operator) == ("wall", "operator")
    async with offline_hub.open_writer(tmp_path, offline_hub.Clock(NOW + 60 * DAY)) as restarted:
        assert await request(restarted, "anna", 1) == 403
        assert await listed(restarted) == [(["anna"], True)]


async def test_alerts_do_not_see_a_revoked_certificate(writer):
    """They would ask for its renewal."""
    await request(writer, "anna", 1)
    assert writer.state.view(NOW).issued["view.wall"]
    await set_operators(writer, OWNER)
    assert not writer.state.view(NOW).issued["view.wall"]
