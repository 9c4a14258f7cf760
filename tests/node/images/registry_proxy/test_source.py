"""A layer comes whole, whatever its registry does."""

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
from node.images.registry_proxy.messages import ServeImage
from node.images.registry_proxy.server import RegistryProxyServer
from node.images.registry_proxy.source import (
    BACKOFF_RESET_BYTES,
    MIRROR_SILENCE_MAX,
    PAUSE_MAX,
    PROGRESS_INTERVAL,
    SAVE_PARTIAL_AFTER,
    SILENCE_MAX,
    DownloadBackoff,
    ImageSource,
    ProgressReporter,
)
from tests.support.odd_registry import Asked, Odd, Said, odd

LAYER = os.urandom(200_000)
DIGEST = f"sha256:{hashlib.sha256(LAYER).hexdigest()}"
CONFIG = "sha256:" + "c" * 64
MANIFEST = msgspec.json.encode(
    {"config": {"digest": CONFIG, "size": 2}, "layers": [{"digest": DIGEST, "size": len(LAYER)}]}
)
NAME = f"sha256:{hashlib.sha256(MANIFEST).hexdigest()}"


class Clock:
    """Time that passes while somebody sleeps."""

    def __init__(self) -> None:
        self.now = 0.0
        self.told: list[str] = []

    def sleep(self, seconds: float) -> None:
        self.now += seconds


def connect(place: PullSource) -> RegistryClient:
    """Ask a registry of this machine."""
    return RegistryClient(place.registry, place.access, {})


@contextmanager
def opened(
    rule: Callable[[Asked], Said], clock: Clock, **changes: object
) -> Iterator[tuple[ImageSource, Odd]]:
    """Yield the image of a registry, ready to be read."""
    with odd(rule) as server:
        order = ServeImage(
            id="a",
            registry=server.name,
            repository="web",
            manifest=NAME,
            access=RegistryAccess(is_plain=True),
        )
        changed = msgspec.structs.replace(order, **changes)
        now, told = (lambda: clock.now), clock.told.append
        source = ImageSource(changed, connect, now, clock.sleep, told)
        try:
            source.open()
            yield source, server
        finally:
            source.close()


def answering(blob: Callable[[int], Said]) -> Callable[[Asked], Said]:
    """Return a registry that answers for its layer by where reading begins."""

    def rule(asked: Asked) -> Said:
        if "/manifests/" in asked.path:
            return Said(body=MANIFEST)
        begin = (asked.headers.get("Range") or "bytes=0-").removeprefix("bytes=")
        return blob(int(begin.removesuffix("-")))

    return rule


def breaking(at: int) -> Said:
    """Send 30,000 bytes, though all that is left was promised."""
    left = len(LAYER) - at
    headers = [("Content-Length", str(left)), ("Connection", "close")]
    if at:
        headers.append(("Content-Range", f"bytes {at}-{len(LAYER) - 1}/{len(LAYER)}"))
    return Said(206 if at else 200, LAYER[at : at + 30_000], tuple(headers))


def test_reading_goes_on_where_a_line_broke() -> None:
    """No byte comes twice."""
    with opened(answering(breaking), Clock()) as (source, _):
        assert b"".join(source.read(DIGEST, 0)) == LAYER
        assert b"".join(source.read(DIGEST, 150_000)) == LAYER[150_000:]


def test_registry_that_goes_away_is_given_up_after_a_while() -> None:
    """And not before: a router restarts in less."""
    clock = Clock()
    with (
        opened(answering(lambda _: Said(503)), clock) as (source, _),
        pytest.raises(TemporaryError, match="503"),
    ):
        list(source.read(DIGEST, 0))
    assert 0 < clock.now <= SILENCE_MAX
    assert "waiting for the registry" in clock.told[0]


def test_registry_that_refuses_is_not_asked_again() -> None:
    """It has no such layer any more."""
    with (
        opened(answering(lambda _: Said(404)), Clock()) as (source, server),
        pytest.raises(EdgeError, match="no such"),
    ):
        list(source.read(DIGEST, 0))
    assert len(server.asked) == 2


def test_disk_is_never_filled(tmp_path: Path) -> None:
    """Others write to it as well, while a layer comes."""
    short = {"store": str(tmp_path), "reserve": 2**60}
    with (
        opened(answering(breaking), Clock(), **short) as (source, _),
        pytest.raises(RuntimeFailure, match="reserved"),
    ):
        list(source.read(DIGEST, 0))


def test_layer_that_ends_too_early_is_asked_for_again() -> None:
    """A proxy cut it, and says that this was all."""
    with (
        opened(answering(lambda _: Said(body=LAYER[:10])), Clock()) as (source, _),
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


def long(content: bytes, begins: list[int]) -> Callable[[Asked], Said]:
    """Return a registry with a long layer; note where it was read from."""

    def rule(asked: Asked) -> Said:
        if "/manifests/" in asked.path:
            return Said(body=LONG_MANIFEST)
        said = (asked.headers.get("Range") or "bytes=0-").removeprefix("bytes=")
        at = int(said.removesuffix("-"))
        begins.append(at)
        where = ("Content-Range", f"bytes {at}-{len(content) - 1}/{len(content)}")
        return Said(206, content[at:], (where,)) if at else Said(body=content)

    return rule


def came(folder: Path, begins: list[int], content: bytes = LONG, most: int = 2**60) -> bytes:
    """Return what a device gets over a slow line until its power goes."""
    clock, found = Clock(), b""
    kept = {"manifest": LONG_NAME, "partial": str(folder)}
    with opened(long(content, begins), clock, **kept) as (source, _):
        for part in source.read(LONG_DIGEST, 0):
            found += part
            clock.now += SAVE_PARTIAL_AFTER / 10
            if len(found) >= most:
                break
    return found


def test_slow_layer_goes_on_after_a_power_cut(tmp_path: Path) -> None:
    """Only what came in the first seconds comes twice."""
    begins: list[int] = []
    came(tmp_path, begins, most=2_500_000)
    assert came(tmp_path, begins) == LONG
    first, again, rest = begins
    assert (first, again) == (0, 0)
    assert rest > 2_000_000


def test_quick_layer_is_never_written_down(tmp_path: Path) -> None:
    """Flash wears out, and it would come again as quickly."""
    with opened(long(LONG, []), Clock(), manifest=LONG_NAME, partial=str(tmp_path)) as (source, _):
        assert b"".join(source.read(LONG_DIGEST, 0)) == LONG
    assert list(tmp_path.iterdir()) == []


def test_wrong_bytes_that_were_kept_are_found_and_fetched_anew(tmp_path: Path) -> None:
    """A registry, or its mirror, was damaged when they came."""
    came(tmp_path, [], bytes(len(LONG)), most=2_500_000)
    with pytest.raises(TemporaryError, match="digest mismatch"):
        came(tmp_path, [])
    assert came(tmp_path, []) == LONG


def test_nothing_is_kept_where_the_disk_has_no_room_to_spare(tmp_path: Path) -> None:
    """What an earlier pull left goes as well."""
    came(tmp_path, [], most=2_500_000)
    assert list(tmp_path.iterdir())
    short = {"store": str(tmp_path), "reserve": 2**60, "manifest": LONG_NAME}
    with opened(long(LONG, []), Clock(), partial=str(tmp_path), **short):
        assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("lacks", ["manifests", "blobs", "nothing"])
def test_mirror_is_asked_first_and_the_registry_for_what_it_lacks(lacks: str) -> None:
    """What comes is what was signed, from wherever it comes."""
    whole = answering(lambda at: Said(206 if at else 200, LAYER[at:]))

    def mirror(asked: Asked) -> Said:
        return Said(404) if f"/{lacks}/" in asked.path else whole(asked)

    with odd(mirror) as cache:
        there = RegistryAccess(registry=f"{cache.name}/hub", is_plain=True)
        access = RegistryAccess(is_plain=True, mirror=there)
        with opened(whole, Clock(), access=access) as (source, server):
            assert b"".join(source.read(DIGEST, 0)) == LAYER
        assert cache.paths()[0] == f"/v2/hub/web/manifests/{NAME}"
        assert bool(server.paths()) is (lacks != "nothing")


def test_mirror_that_goes_away_is_given_up_sooner() -> None:
    """The registry has the rest."""
    whole = answering(lambda at: Said(206 if at else 200, LAYER[at:]))

    def mirror(asked: Asked) -> Said:
        return whole(asked) if "/manifests/" in asked.path else Said(503)

    clock = Clock()
    with odd(mirror) as cache:
        there = RegistryAccess(registry=cache.name, is_plain=True)
        access = RegistryAccess(is_plain=True, mirror=there)
        with opened(whole, clock, access=access) as (source, _):
            assert b"".join(source.read(DIGEST, 0)) == LAYER
    assert clock.now <= MIRROR_SILENCE_MAX


@pytest.mark.parametrize("is_confined", [False, True])
@pytest.mark.parametrize("status", [307, 401], ids=["redirect", "token service"])
def test_a_confined_pull_is_not_sent_to_another_port_of_the_device(status, is_confined):
    """Podman must not try on its own then: it would follow."""
    with odd(lambda _: Said(404)) as private:
        url = f"http://{private.name}/do"
        headers = (("Location", url), ("WWW-Authenticate", f'Bearer realm="{url}"'))
        with odd(lambda _: Said(status, headers=headers)) as registry:
            order = ServeImage(
                id="a/b",
                registry=registry.name,
                repository="web",
                manifest=NAME,
                access=RegistryAccess(is_plain=True),
                is_confined=is_confined,
            )
            answers: SimpleQueue = SimpleQueue()
            with RegistryProxyServer() as relay:
                relay.send = answers.put
                relay.handle_line(msgspec.json.encode(order))
                assert not answers.get(timeout=30).is_locked_out
        assert bool(private.asked) is not is_confined


def test_broken_line_is_taken_up_at_once_and_then_less_often() -> None:
    """Whoever is away is not asked without end."""
    patience = DownloadBackoff(0.0)
    pauses = [patience.next_delay(0.0) for _ in range(8)]
    assert pauses == [0.0, 1.0, 3.0, 7.0, 15.0, PAUSE_MAX, PAUSE_MAX, PAUSE_MAX]


def test_slow_line_is_never_given_up() -> None:
    """A byte now and then for a month."""
    patience, now = DownloadBackoff(0.0), 0.0
    while now < 30 * 86400.0:
        now += SILENCE_MAX - PAUSE_MAX
        assert patience.next_delay(now) is not None
        patience.record_bytes(1, now)


def test_silence_is_given_up() -> None:
    """So that somebody is told."""
    patience = DownloadBackoff(100.0)
    assert patience.next_delay(100.0 + SILENCE_MAX) is not None
    assert patience.next_delay(101.0 + SILENCE_MAX) is None


def test_line_that_breaks_at_every_word_is_not_asked_without_pause() -> None:
    """Only what brings something is worth a new question at once."""
    patience = DownloadBackoff(0.0)
    patience.next_delay(0.0)
    patience.record_bytes(1, 0.0)
    assert patience.next_delay(0.0)
    patience.record_bytes(BACKOFF_RESET_BYTES, 0.0)
    assert patience.next_delay(0.0) == 0.0


def test_registry_that_asks_for_hours_is_given_up_for_now() -> None:
    """Podman need not wait for it."""
    assert DownloadBackoff(0.0).next_delay(0.0, 21600.0) is None
    assert DownloadBackoff(0.0).next_delay(0.0, 20.0) == 20.0


def test_quick_pull_says_nothing() -> None:
    """It is over before anybody looks."""
    progress = ProgressReporter(50 * MIB, 0.0)
    assert progress.add(49 * MIB, PROGRESS_INTERVAL - 1) == ""


def test_pull_that_goes_on_says_so() -> None:
    """The last word was that nothing came."""
    progress = ProgressReporter(50 * MIB, 0.0)
    assert progress.add(10 * MIB, 60.0)
    progress.report_next()
    assert progress.add(1, 60.0) == "10 of 50 MiB"
    assert progress.add(1, 60.0) == ""


def test_slow_pull_says_ten_words_at_most() -> None:
    """A metered line pays for each."""
    progress = ProgressReporter(50 * MIB, 0.0)
    said = [progress.add(MIB // 2, 60.0 * minute) for minute in range(100)]
    words = [each for each in said if each]
    assert len(words) <= 10
    assert words[0] == "5 of 50 MiB"
    assert words[-1] == "50 of 50 MiB"
