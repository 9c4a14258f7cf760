"""The ``volumes`` call on a device whose Podman hangs."""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from edge.errors import Unreachable
from node.containers.podman_api import REPLY_TIMEOUT
from node.remote.call import RemoteCall
from node.remote.volumes import volume_listing


async def test_a_hung_podman_is_reported_before_its_request_times_out(tmp_path, monkeypatch):
    monkeypatch.setattr(volume_listing, "PODMAN_TIMEOUT", 0.1)
    context = SimpleNamespace(
        podman=f"unix://{tmp_path}/p", helper_containers=set(), host=SimpleNamespace(fleet="f")
    )
    call = RemoteCall(
        name="volumes", body="{}", operators="ann", context=context, may_access=lambda _: True
    )
    with socket.socket(socket.AF_UNIX) as podman:
        podman.bind(f"{tmp_path}/p")
        podman.listen()
        with pytest.raises(Unreachable, match="did not respond"):
            async with asyncio.timeout(REPLY_TIMEOUT / 2):
                await volume_listing.list_volumes(call, SimpleNamespace())
