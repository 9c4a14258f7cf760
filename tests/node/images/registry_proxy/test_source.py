"""Layer downloads from unreliable registries."""

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from queue import SimpleQueue

import msgspec
import pytest

from edge.errors import EdgeError, RuntimeFailure, TemporaryError, Unreachable
from edge.model import MIB
from edge.registry.access import RegistryAccess
from edge.registry.client import RegistryClient
from edge.registry.mirrors import PullSource
from node.images.registry_proxy.messages import ServeImageRequest
from node.images.registry_proxy.progress import PROGRESS_INTERVAL, ProgressReporter
from node.images.registry_proxy.server import RegistryProxyServer
from node.images.registry_proxy.source import (
    BACKOFF_RESET_BYTES,
    MAX_RETRY_DELAY,
    MIRROR_STALL_TIMEOUT,
    SAVE_PARTIAL_AFTER_SECONDS,
    STALL_TIMEOUT,
    DownloadBackoff,
    ImageSource,
)
from tests.support.scripted_registry import (
    RecordedRequest,
    ScriptedRegistry,
    ScriptedResponse,
    serve_scripted,
)

LAYER = os.urandom(200_000)
DIGEST = f"sha256:{hashlib.sha256(LAYER).hexdigest()}"
CONFIG = "sha256:" + "c" * 64
MANIFEST = msgspec.json.encode(
    {"config": {"digest": CONFIG, "size": 2}, "layers": [{"digest": DIGEST, "size": len(LAYER)}]}
)
NAME = f"sha256:{hashlib.sha256(MANIFEST).hexdigest()}"


class Clock:
    """A clock that advances only by sleeping."""

    def __init__(self) -> None:
        self.now = 0.0
        self.messages: list[str] = []

    def sleep(self, seconds: float) -> None:
        self.now += seconds


def connect(origin: PullSource) -> RegistryClient:
    return RegistryClient(origin.registry, origin.access, {})


@contextmanager
def opened(
    rule: Callable[[RecordedRequest], ScriptedResponse], clock: Clock, **changes: object
) -> Iterator[tuple[ImageSource, ScriptedRegistry]]:
    with serve_scripted(rule) as server:
        request = ServeImageRequest(
            id="a",
            registry=server.name,
            repository="web",
            manifest=NAME,
            access=RegistryAccess(is_plain=True),
        )
        changed = msgspec.structs.replace(request, **changes)
        now, on_progress = (lambda: clock.now), clock.messages.append
        source = ImageSource(changed, connect, now, clock.sleep, on_progress)
        try:
            source.open()
            yield source, server
        finally:
            source.close()


def registry_with(
    blob: Callable[[int], ScriptedResponse],
) -> Callable[[RecordedRequest], ScriptedResponse]:
    """Return a registry whose layer response depends on the start offset."""

    def rule(asked: RecordedRequest) -> ScriptedResponse:
        if "/manifests/" in asked.path:
            return ScriptedResponse(body=MANIFEST)
        begin = (asked.headers.get("Range") or "bytes=0-").removeprefix("bytes=")
        return blob(int(begin.removesuffix("-")))

    return rule


def truncated_response(at: int) -> ScriptedResponse:
    """Send 30,000 bytes, though all that is left was promised."""
    left = len(LAYER) - at
    headers = [("Content-Length", str(left)), ("Connection", "close")]
    if at:
        headers.append(("Content-Range", f"bytes {at}-{len(LAYER) - 1}/{len(LAYER)}"))
    return ScriptedResponse(206 if at else 200, LAYER[at : at + 30_000], tuple(headers))


def test_download_resumes_after_a_broken_connection() -> None:
    with opened(registry_with(truncated_response), Clock()) as (source, _):
        assert b"".join(source.read(DIGEST, 0)) == LAYER
        assert b"".join(source.read(DIGEST, 150_000)) == LAYER[150_000:]


def test_unavailable_registry_is_given_up_after_the_timeout() -> None:
    clock = Clock()
    with (
        opened(registry_with(lambda _: ScriptedResponse(503)), clock) as (source, _),
        pytest.raises(TemporaryError, match="503"),
    ):
        list(source.read(DIGEST, 0))
    assert 0 < clock.now <= STALL_TIMEOUT
    assert "waiting for the registry" in clock.messages[0]


def test_missing_layer_is_not_retried() -> None:
    with (
        opened(registry_with(lambda _: ScriptedResponse(404)), Clock()) as (source, server),
        pytest.raises(EdgeError, match="does not exist in the registry"),
    ):
        list(source.read(DIGEST, 0))
    assert len(server.asked) == 2


def test_download_stops_before_the_disk_reserve(tmp_path: Path) -> None:
    short = {"store": str(tmp_path), "reserve": 2**60}
    with (
        opened(registry_with(truncated_response), Clock(), **short) as (source, _),
        pytest.raises(RuntimeFailure, match="reserved"),
    ):
        list(source.read(DIGEST, 0))


def test_short_layer_is_an_unreachable_error() -> None:
    with (
        opened(registry_with(lambda _: ScriptedResponse(body=LAYER[:10])), Clock()) as (source, _),
        pytest.raises(Unreachable),
    ):
        list(source.read(DIGEST, 0))


LONG = os.urandom(4_000_000)
LONG_DIGEST = f"sha256:{hashlib.sha256(LONG).hexdigest()}"
LONG_MANIFEST = msgspec.json.encode(
    {
        "config": {"digest": CONFIG, "size": 2},
        "layers": [{"digest": LONG_DIGEST, "size": len(LONG)}],
    }
)
LONG_NAME = f"sha256:{hashlib.sha256(LONG_MANIFEST).hexdigest()}"


def large_registry(
    content: bytes, offsets: list[int]
) -> Callable[[RecordedRequest], ScriptedResponse]:
    """Return a registry with a large layer, which records the requested offsets."""

    def rule(asked: RecordedRequest) -> ScriptedResponse:
        if "/manifests/" in asked.path:
            return ScriptedResponse(body=LONG_MANIFEST)
        header = (asked.headers.get("Range") or "bytes=0-").removeprefix("bytes=")
        at = int(header.removesuffix("-"))
        offsets.append(at)
        where = ("Content-Range", f"bytes {at}-{len(content) - 1}/{len(content)}")
        return (
            ScriptedResponse(206, content[at:], (where,)) if at else ScriptedResponse(body=content)
        )

    return rule


def download(folder: Path, offsets: list[int], content: bytes = LONG, most: int = 2**60) -> bytes:
    """Download slowly, and stop after ``most`` bytes as if the power failed."""
    clock, received = Clock(), b""
    retained = {"manifest": LONG_NAME, "partial": str(folder)}
    with opened(large_registry(content, offsets), clock, **retained) as (source, _):
        for part in source.read(LONG_DIGEST, 0):
            received += part
            clock.now += SAVE_PARTIAL_AFTER_SECONDS / 10
            if len(received) >= most:
                break
    return received


def test_slow_download_resumes_after_a_power_cut(tmp_path: Path) -> None:
    offsets: list[int] = []
    download(tmp_path, offsets, most=2_500_000)
    assert download(tmp_path, offsets) == LONG
    first, again, rest = offsets
    assert (first, again) == (0, 0)
    assert rest > 2_000_000


def test_fast_download_is_not_saved(tmp_path: Path) -> None:
    """That limits flash wear."""
    with opened(large_registry(LONG, []), Clock(), manifest=LONG_NAME, partial=str(tmp_path)) as (
        source,
        _,
    ):
        assert b"".join(source.read(LONG_DIGEST, 0)) == LONG
    assert list(tmp_path.iterdir()) == []


def test_corrupt_saved_chunks_are_downloaded_again(tmp_path: Path) -> None:
    download(tmp_path, [], bytes(len(LONG)), most=2_500_000)
    with pytest.raises(TemporaryError, match="digest mismatch"):
        download(tmp_path, [])
    assert download(tmp_path, []) == LONG


def test_saved_chunks_are_dropped_if_the_disk_is_tight(tmp_path: Path) -> None:
    download(tmp_path, [], most=2_500_000)
    assert list(tmp_path.iterdir())
    short = {"store": str(tmp_path), "reserve": 2**60, "manifest": LONG_NAME}
    with opened(large_registry(LONG, []), Clock(), partial=str(tmp_path), **short):
        assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("lacks", ["manifests", "blobs", "nothing"])
def test_mirror_is_tried_first_with_fallback_to_the_registry(lacks: str) -> None:
    whole = registry_with(lambda at: ScriptedResponse(206 if at else 200, LAYER[at:]))

    def mirror(asked: RecordedRequest) -> ScriptedResponse:
        return ScriptedResponse(404) if f"/{lacks}/" in asked.path else whole(asked)

    with serve_scripted(mirror) as cache:
        mirror_access = RegistryAccess(registry=f"{cache.name}/hub", is_plain=True)
        access = RegistryAccess(is_plain=True, mirror=mirror_access)
        with opened(whole, Clock(), access=access) as (source, server):
            assert b"".join(source.read(DIGEST, 0)) == LAYER
        assert cache.paths()[0] == f"/v2/hub/web/manifests/{NAME}"
        assert bool(server.paths()) is (lacks != "nothing")


def test_unavailable_mirror_is_given_up_sooner() -> None:
    whole = registry_with(lambda at: ScriptedResponse(206 if at else 200, LAYER[at:]))

    def mirror(asked: RecordedRequest) -> ScriptedResponse:
        return whole(asked) if "/manifests/" in asked.path else ScriptedResponse(503)

    clock = Clock()
    with serve_scripted(mirror) as cache:
        mirror_access = RegistryAccess(registry=cache.name, is_plain=True)
        access = RegistryAccess(is_plain=True, mirror=mirror_access)
        with opened(whole, clock, access=access) as (source, _):
            assert b"".join(source.read(DIGEST, 0)) == LAYER
    assert clock.now <= MIRROR_STALL_TIMEOUT


@pytest.mark.parametrize("is_confined", [False, True])
@pytest.mark.parametrize("status", [307, 401], ids=["redirect", "token service"])
def test_confined_pull_is_not_redirected_to_another_local_port(status, is_confined):
    """Podman must not retry directly, because it would follow the redirect."""
    with serve_scripted(lambda _: ScriptedResponse(404)) as private:
        url = f"http://{private.name}/do"
        headers = (("Location", url), ("WWW-Authenticate", f'Bearer realm="{url}"'))
        with serve_scripted(lambda _: ScriptedResponse(status, headers=headers)) as registry:
            request = ServeImageRequest(
                id="a/b",
                registry=registry.name,
                repository="web",
                manifest=NAME,
                access=RegistryAccess(is_plain=True),
                is_confined=is_confined,
            )
            answers: SimpleQueue = SimpleQueue()
            with RegistryProxyServer() as proxy:
                proxy.send = answers.put
                proxy.handle_line(msgspec.json.encode(request))
                assert not answers.get(timeout=30).is_locked_out
        assert bool(private.asked) is not is_confined


def test_retry_is_immediate_and_then_backs_off() -> None:
    backoff = DownloadBackoff(0.0)
    pauses = [backoff.next_delay(0.0) for _ in range(8)]
    assert pauses == [0.0, 1.0, 3.0, 7.0, 15.0, MAX_RETRY_DELAY, MAX_RETRY_DELAY, MAX_RETRY_DELAY]


def test_slow_connection_is_never_given_up() -> None:
    backoff, now = DownloadBackoff(0.0), 0.0
    while now < 30 * 86400.0:
        now += STALL_TIMEOUT - MAX_RETRY_DELAY
        assert backoff.next_delay(now) is not None
        backoff.record_received_bytes(1, now)


def test_silent_connection_is_given_up() -> None:
    backoff = DownloadBackoff(100.0)
    assert backoff.next_delay(100.0 + STALL_TIMEOUT) is not None
    assert backoff.next_delay(101.0 + STALL_TIMEOUT) is None


def test_backoff_resets_only_after_enough_data() -> None:
    backoff = DownloadBackoff(0.0)
    backoff.next_delay(0.0)
    backoff.record_received_bytes(1, 0.0)
    assert backoff.next_delay(0.0)
    backoff.record_received_bytes(BACKOFF_RESET_BYTES, 0.0)
    assert backoff.next_delay(0.0) == 0.0


def test_long_retry_after_gives_up() -> None:
    assert DownloadBackoff(0.0).next_delay(0.0, 21600.0) is None
    assert DownloadBackoff(0.0).next_delay(0.0, 20.0) == 20.0


def test_fast_pull_reports_no_progress() -> None:
    progress = ProgressReporter(50 * MIB, 0.0)
    assert progress.count_received_bytes(49 * MIB, PROGRESS_INTERVAL - 1) == ""


def test_progress_is_reported_at_once_after_a_wait() -> None:
    progress = ProgressReporter(50 * MIB, 0.0)
    assert progress.count_received_bytes(10 * MIB, 60.0)
    progress.skip_rate_limit_once()
    assert progress.count_received_bytes(1, 60.0) == "10 of 50 MiB"
    assert progress.count_received_bytes(1, 60.0) == ""


def test_slow_pull_reports_at_most_ten_times() -> None:
    """Each report costs data on a metered uplink."""
    progress = ProgressReporter(50 * MIB, 0.0)
    header = [progress.count_received_bytes(MIB // 2, 60.0 * minute) for minute in range(100)]
    messages = [each for each in header if each]
    assert len(messages) <= 10
    assert messages[0] == "5 of 50 MiB"
    assert messages[-1] == "50 of 50 MiB"
