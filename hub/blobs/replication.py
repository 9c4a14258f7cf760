"""A follower hub's copy of the leader's images.

It runs in a daemon thread, so a slow download delays neither an election nor the hub's exit.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from urllib.parse import urlsplit

from edge import tls
from edge.api.blobs import FOLLOWER_LOGIN, FollowerReport
from edge.blobs import hub_client, image_index, packs
from edge.blobs.hub_client import BlobClient
from edge.blobs.image_index import Layer
from edge.errors import EdgeError
from hub.blobs import inventory, scrub, uploads
from hub.blobs.jobs import StoreIndex, StorePieces
from hub.blobs.store import BlobStore
from hub.keys.identity import HubIdentity

RETRY_DELAY = 5.0
NO_LEADER_DELAY = 0.5


class ImageReplicator:
    """Copies every image that the leader has, and reports which ones this hub has."""

    def __init__(self, store: BlobStore, address: str, log: Callable[[str], None]) -> None:
        """``address`` is this hub's own, as the other hubs know it."""
        self._store = store
        self._address = address
        self._log = log
        self._scrubs = scrub.ScrubSchedule(store)
        self._stop = threading.Event()
        self._problem = ""

    @contextmanager
    def running(self, keys: HubIdentity, url: str, leader: Callable[[], str]) -> Iterator[None]:
        """Copy in the background; ``leader`` returns the leader's address, or ""."""
        threading.Thread(target=self._run, args=(keys, url, leader), daemon=True).start()
        try:
            yield
        finally:
            self._stop.set()

    def _run(self, keys: HubIdentity, url: str, leader: Callable[[], str]) -> None:
        login = hub_client.device_login(FOLLOWER_LOGIN, keys.key.sign)
        context = tls.client_context(keys.ca_pem)
        while not self._stop.wait(RETRY_DELAY if self._problem else NO_LEADER_DELAY):
            if (address := leader()) in {"", self._address}:
                continue
            endpoints = [(f"https://{address}", e) for e in (urlsplit(url).hostname or "", "")]
            connect = partial(hub_client.connect_to_hub, endpoints, context)
            try:
                with closing(BlobClient(connect, login)) as hub:
                    while not self._stop.is_set() and leader() == address:
                        self.copy_images(hub)
            except (EdgeError, OSError) as error:
                if str(error) != self._problem and not self._stop.is_set():
                    self._log(f"cannot copy images from the leader: {error}")
                self._problem = str(error)

    def copy_images(self, hub: BlobClient) -> None:
        """Wait for images that this hub lacks and copy them; then raise the first failure."""
        store = self._store
        errors = []
        own = inventory.complete_images(store)
        report = FollowerReport(address=self._address, images=own, failing=bool(self._problem))
        for image_id, scopes in hub.report_follower(report).items():
            try:
                if not store.renew_image(image_id):
                    self._copy_image(hub, image_id, min(scopes))
                if not scopes <= own.get(image_id, frozenset()):
                    store.share_image(image_id, scopes)
            except (EdgeError, OSError) as error:  # one bad image must not block the others
                errors.append(error)
        if errors:
            raise errors[0]
        self._problem = ""
        if inventory.complete_images(store) == own:  # otherwise report first: a deploy waits
            for digest in self._scrubs.take_due(time.monotonic()):
                if scrub.remove_if_damaged(store, digest):
                    self._log(f"deleted {digest}, which was damaged; copying it again")

    def _copy_image(self, hub: BlobClient, image_id: str, scope: str) -> None:
        index = hub.fetch_index(image_id)
        for layer in index.layers:
            if not self._store.renew_blob(layer.digest):
                self._copy_layer(hub, image_id, layer, scope)
        self._store.share_blobs((each.digest for each in index.layers), frozenset({scope}))
        encoded = packs.compress(image_index.encode_index(index), packs.FAST_LEVEL)
        uploads.store_index(self._store, StoreIndex(image_id=image_id, scope=scope, index=encoded))

    def _copy_layer(self, hub: BlobClient, image_id: str, layer: Layer, scope: str) -> None:
        job = partial(StorePieces, digest=layer.digest, size=layer.size, scope=scope)
        header = packs.encode_record(packs.Header(()))
        first = uploads.store_pieces(self._store, job(first_piece=0, pack=header)).pieces
        with hub.open_pack(image_id, layer.digest, (), first) as stream:
            header = packs.read_record(stream)
            for number in range(first, packs.piece_count(layer.size)):
                if self._stop.is_set():
                    return
                pack = header + packs.read_record(stream)
                uploads.store_pieces(self._store, job(first_piece=number, pack=pack))
