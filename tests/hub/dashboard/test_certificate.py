import asyncio
import socket
import ssl
from collections import Counter
from pathlib import Path

import pytest

from edge import tls
from edge.errors import ConfigError
from hub.dashboard import certificate
from hub.dashboard.certificate import CERTIFICATE_FILE, PRIVATE_KEY_FILE
from hub.settings import Settings
from tests.support.certificates import self_signed

DAY = 24 * 3600.0
YEAR_2096 = 4e9


def test_installs_a_valid_certificate_with_a_private_key_file(tmp_path: Path) -> None:
    chain, key = self_signed(tmp_path, "fleet")
    now = tls.validity(chain.read_bytes()).not_after - 30 * DAY
    ends_at = certificate.install_certificate(tmp_path, chain, key, now)
    assert ends_at == tls.validity(chain.read_bytes()).not_after
    assert (tmp_path / CERTIFICATE_FILE).read_bytes() == chain.read_bytes()
    assert (tmp_path / PRIVATE_KEY_FILE).stat().st_mode & 0o077 == 0


def test_rejects_an_unusable_or_expired_certificate(tmp_path: Path) -> None:
    chain, key = self_signed(tmp_path, "fleet")
    _, another = self_signed(tmp_path, "other")
    missing = tmp_path / "missing.pem"
    torn = tmp_path / "torn.pem"
    torn.write_bytes(chain.read_bytes()[:200])
    for pair in ((chain, another), (torn, key), (chain, missing), (missing, key)):
        with pytest.raises(ConfigError, match="cannot"):
            certificate.install_certificate(tmp_path, *pair, 0.0)
    with pytest.raises(ConfigError, match="has expired"):
        certificate.install_certificate(tmp_path, chain, key, YEAR_2096)
    assert not (tmp_path / CERTIFICATE_FILE).exists()


async def test_serves_the_certificate_on_the_dashboard_port(tmp_path: Path) -> None:
    chain, key = self_signed(tmp_path, "localhost")
    certificate.install_certificate(tmp_path, chain, key, 0.0)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    settings = Settings(state=tmp_path, listen="127.0.0.1", dashboard=f"https://localhost:{port}")
    logged: asyncio.Queue[str] = asyncio.Queue()

    async def unused_app(_scope: object, _receive: object, _send: object) -> None:
        raise AssertionError

    async with asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(
            certificate.serve_with_tls(unused_app, settings, Counter(), logged.put_nowait)
        )
        assert f"localhost:{port}" in await logged.get()
        trusting = ssl.create_default_context(cafile=str(chain))
        _, writer = await asyncio.open_connection("localhost", port, ssl=trusting)
        writer.close()
        serving.cancel()


async def test_logs_a_missing_certificate_once_and_keeps_waiting(tmp_path: Path) -> None:
    logged: list[str] = []
    settings = Settings(state=tmp_path, dashboard="https://fleet.example.org:1")

    async def unused_app(_scope: object, _receive: object, _send: object) -> None:
        raise AssertionError

    serving = certificate.serve_with_tls(unused_app, settings, Counter(), logged.append)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.2):
            await serving
    (problem,) = logged
    assert "run `edge-hub certificate" in problem


async def test_waits_for_a_port_that_is_in_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    certificate.install_certificate(tmp_path, *self_signed(tmp_path, "localhost"), 0.0)
    monkeypatch.setattr(certificate, "RELOAD_INTERVAL", 0.01)
    logged: asyncio.Queue[str] = asyncio.Queue()

    async def unused_app(_scope: object, _receive: object, _send: object) -> None:
        raise AssertionError

    problems: list[str] = []
    async with asyncio.TaskGroup() as tasks:
        with socket.create_server(("127.0.0.1", 0)) as taken:
            url = f"https://localhost:{taken.getsockname()[1]}"
            settings = Settings(state=tmp_path, listen="127.0.0.1", dashboard=url)
            serving = tasks.create_task(
                certificate.serve_with_tls(
                    unused_app, settings, Counter(), logged.put_nowait, problems.append
                )
            )
            assert "--listen" not in await logged.get()
        assert url in await logged.get()
        assert [bool(each) for each in problems] == [True, False]
        serving.cancel()


def test_installs_a_chain_with_comments(tmp_path: Path) -> None:
    chain, key = self_signed(tmp_path, "fleet")
    leaf = chain.read_bytes()
    chain.write_bytes(b"subject=fleet\n" + leaf + self_signed(tmp_path, "ca")[0].read_bytes())
    assert (
        certificate.install_certificate(tmp_path, chain, key, 0.0) == tls.validity(leaf).not_after
    )
