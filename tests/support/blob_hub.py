"""A hub's API on loopback with real TLS and a real blob worker, and clients for it."""

import asyncio
import io
import random
import tarfile
import threading
from collections import Counter
from collections.abc import Coroutine, Iterator
from contextlib import AsyncExitStack, aclosing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from edge import documents, model, tls
from edge.blobs import hub_client, packs
from edge.blobs.hub_client import BlobClient
from edge.blobs.image_index import ImageIndex, sha256_digest
from edge.documents import Deployment, Document, Scope, Session
from edge.sealing import SigningKey
from edge.util.rate_limit import RateLimit
from hub.api import server
from hub.api.hub_routes import ApiInfo
from hub.api.routes import Api
from hub.keys import identity
from tests.support import asgi, builders, offline_hub
from tests.support.builders import Device, signed

SCOPES = ("red", "blue")
"""The names of two scopes, and of their operators."""


def noise(seed: object, size: int) -> bytes:
    """Return incompressible bytes."""
    return random.Random(str(seed)).randbytes(size)


def layer(content: bytes) -> bytes:
    """Return a tar archive with one file."""
    tar, member = io.BytesIO(), tarfile.TarInfo("app")
    member.size = len(content)
    with tarfile.open(fileobj=tar, mode="w") as archive:
        archive.addfile(member, io.BytesIO(content))
    return tar.getvalue()


def index_of(*layers: bytes) -> ImageIndex:
    """Return the index of an image with these layers."""
    config = {"rootfs": {"diff_ids": [sha256_digest(each) for each in layers]}}
    return ImageIndex(msgspec.json.encode(config), tuple(map(len, layers)))


def deployment(name: str, version: int, image_id: str, scope: str = "", **more: Any) -> Deployment:
    """Return a deployment of an image on the hub; ``more`` changes the workload."""
    platform = model.PlatformImage(
        architecture="amd64", manifest=builders.MANIFEST, image_id=image_id
    )
    image = builders.image(platforms=(platform,), on_hub=True)
    workloads = (builders.workload(name, **{"image": image, **more}),)
    return builders.deployment(name, version, workloads=workloads, scope=scope)


def push(client: BlobClient, *layers: bytes) -> str:
    """Upload an image and return its ID."""
    for each in layers:
        client.upload_blob(sha256_digest(each), io.BytesIO(each))
    client.upload_index(index_of(*layers))
    return index_of(*layers).image_id


def download(client: BlobClient, image_id: str, blob: bytes, *bases: bytes) -> int:
    """Download and verify a layer; return the size of its pack."""
    readers = {sha256_digest(e): lambda at, n, e=e: e[at : at + n] for e in bases}
    with client.open_pack(image_id, sha256_digest(blob), list(readers)) as stream:
        pack = stream.read(1 << 30)
    assert b"".join(packs.unpack(io.BytesIO(pack), readers, len(blob))) == blob
    return len(pack)


@dataclass
class BlobHub:
    """A running hub. Its event loop has its own thread, so tests can use blocking clients."""

    loop: asyncio.AbstractEventLoop
    stack: AsyncExitStack
    clock: offline_hub.Clock
    connections: int = 0
    writer: Any = None
    api: Any = None
    port: int = 0

    def run(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(120)

    def submit(self, document: Document, *keys: SigningKey) -> str:
        """Submit a document; return the reason for refusing it, or ""."""
        response = self.run(offline_hub.post(self.writer, signed(document, *keys)))
        return str(response.results[-1].reason)

    def ask(self, verb: str, path: str, body: bytes = b"", **headers: str) -> asgi.AsgiResponse:
        return self.run(asgi.send_request(self.api.app, verb, path, body, **headers))  # type: ignore[arg-type, no-any-return]

    def bearer(self, name: str = "operator") -> str:
        """Log an operator in, and return the Authorization header."""
        nonce = self.ask("GET", "/v1/challenge").json["nonce"]
        answer = Session(fleet=builders.FLEET, nonce=nonce, hub=self.writer.state.hub)
        session = self.ask(
            "POST", "/v1/sessions", documents.sign(answer, builders.signing_key(name))
        )
        return f"Bearer {session.json['token']}"

    def operator(self, name: str = "operator") -> BlobClient:
        return self.client(lambda *_: self.bearer(name))

    def device(self, device: Device) -> BlobClient:
        return self.client(hub_client.device_login(device.id, device.sign.sign))

    def client(self, login: hub_client.Login, *endpoints: tuple[str, str]) -> BlobClient:
        endpoints = endpoints or ((f"https://127.0.0.1:{self.port}", "localhost"),)
        context = tls.client_context(self.writer.identity.ca_pem)
        connect = partial(hub_client.connect_to_hub, endpoints, context)

        def count_and_connect() -> Any:
            self.connections += 1
            return connect()

        client = BlobClient(count_and_connect, login)
        self.stack.callback(client.close)
        return client

    async def serve(self, folder: Path, devices: tuple[Device, ...], ready: Any, stop: Any) -> None:
        keys = offline_hub.init_hub(folder)
        scoped = (builders.operator(each, scope=Scope(name=each)) for each in SCOPES)
        trust = offline_hub.trust_for(keys, operators=(builders.operator(), *scoped))
        async with offline_hub.open_writer(folder, self.clock) as self.writer:
            await offline_hub.post(self.writer, signed(trust), code=offline_hub.CODE)
            members = (signed(builders.member(each)) for each in devices)
            await offline_hub.post(self.writer, signed(builders.voucher()), *members)
            info = ApiInfo(url="", broker="", version="1")
            self.api = Api(self.writer, info, RateLimit(burst=1e9, per_second=1e9))
            listening = server.bind("127.0.0.1", 0)
            self.port = listening.getsockname()[1]
            context = identity.server_tls_context(keys)
            serving = server.serve_https(self.api.app, listening, context, Counter())
            async with aclosing(self.api.blobs.worker), serving, asyncio.TaskGroup() as group:
                preparing = group.create_task(self.api.blobs.prepare_deltas())
                ready.set()
                await asyncio.to_thread(stop.wait)
                await self.stack.aclose()
                preparing.cancel()
            listening.close()


@contextmanager
def blob_hub(folder: Path, *devices: Device) -> Iterator[BlobHub]:
    """Run an adopted hub with these devices at site ``home``."""
    ready, stop = threading.Event(), threading.Event()
    runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
    hub = BlobHub(runner.get_loop(), AsyncExitStack(), offline_hub.Clock())
    thread = threading.Thread(target=runner.run, args=(hub.serve(folder, devices, ready, stop),))
    thread.start()
    try:
        assert ready.wait(60)
        yield hub
    finally:
        stop.set()
        thread.join()
        hub.writer.series.close()
        runner.close()
