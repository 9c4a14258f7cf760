import asyncio
import socket
import ssl
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from edge import tls
from edge.errors import ConfigError
from hub.dashboard import certificate
from hub.dashboard.certificate import CERTIFICATE, KEY
from hub.settings import Settings

DAY = 24 * 3600.0
FAR = 4e9
"""Seconds since the epoch: the year 2096."""


def made(folder: Path, name: str) -> tuple[Path, Path]:
    """A certificate of somebody's own, and its key."""
    chain, key = folder / f"{name}.crt", folder / f"{name}.pem"
    subprocess.run(
        [
            *("openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-days", "30"),
            *("-pkeyopt", "ec_paramgen_curve:prime256v1", "-subj", f"/CN={name}"),
            *("-out", str(chain), "-keyout", str(key)),
        ],
        check=True,
        capture_output=True,
    )
    return chain, key


def test_a_certificate_that_fits_is_taken(tmp_path: Path) -> None:
    """With its key, and readable by nobody else."""
    chain, key = made(tmp_path, "fleet")
    now = tls.validity(chain.read_bytes()).not_after - 30 * DAY
    ends_at = certificate.install(tmp_path, chain, key, now)
    assert ends_at == tls.validity(chain.read_bytes()).not_after
    assert (tmp_path / CERTIFICATE).read_bytes() == chain.read_bytes()
    assert (tmp_path / KEY).stat().st_mode & 0o077 == 0


def test_one_that_does_not_is_refused(tmp_path: Path) -> None:
    """And what was there stays."""
    chain, key = made(tmp_path, "fleet")
    _, another = made(tmp_path, "other")
    missing = tmp_path / "missing.pem"
    torn = tmp_path / "torn.pem"
    torn.write_bytes(chain.read_bytes()[:200])
    for pair in ((chain, another), (torn, key), (chain, missing), (missing, key)):
        with pytest.raises(ConfigError, match="cannot"):
            certificate.install(tmp_path, *pair, 0.0)
    with pytest.raises(ConfigError, match="has expired"):
        certificate.install(tmp_path, chain, key, FAR)
    assert not (tmp_path / CERTIFICATE).exists()


async def test_browsers_are_shown_it(tmp_path: Path) -> None:
    """At the port of the address that was made for them."""
    chain, key = made(tmp_path, "localhost")
    certificate.install(tmp_path, chain, key, 0.0)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    settings = Settings(state=tmp_path, listen="127.0.0.1", dashboard=f"https://localhost:{port}")
    said: asyncio.Queue[str] = asyncio.Queue()

    async def nothing(_scope: object, _receive: object, _send: object) -> None:
        raise AssertionError

    async with asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(
            certificate.serve(nothing, settings, Counter(), said.put_nowait)
        )
        assert f"localhost:{port}" in await said.get()
        trusting = ssl.create_default_context(cafile=str(chain))
        _, writer = await asyncio.open_connection("localhost", port, ssl=trusting)
        writer.close()
        serving.cancel()


async def test_a_hub_without_one_says_so_and_goes_on(tmp_path: Path) -> None:
    """Devices need the hub, whoever wants to look."""
    said: list[str] = []
    settings = Settings(state=tmp_path, dashboard="https://fleet.example.org:1")

    async def nothing(_scope: object, _receive: object, _send: object) -> None:
        raise AssertionError

    serving = certificate.serve(nothing, settings, Counter(), said.append)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.2):
            await serving
    (problem,) = said
    assert "run `edge-hub certificate" in problem
