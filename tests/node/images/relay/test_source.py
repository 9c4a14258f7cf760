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
from edge.registry.access import Access
from edge.registry.client import Client
from edge.registry.mirrors import PullSource
from node.images.relay.messages import Fetch
from node.images.relay.patience import MIRROR_SILENCE_MAX, SILENCE_MAX
from node.images.relay.server import RelayServer
from node.images.relay.source import WORTH_KEEPING, Source
from tests.support.odd_registry import Asked, Odd, Said, odd

LAYER = os.urandom(200_000)
DIGEST = f"sha256:{hashlib.sha256(LAYER).hexdigest()}"
CONFIG = "sha256:" + "c" * 64
MANIFEST = msgspec.json.encode(
    {
        "config": {"digest": CONFIG, "size": 2},
        "layers": [{"digest": DIGEST, "size": len(LAYER)}],
    }
)
NAME = f"sha256:{hashlib.sha256(MANIFEST).hexdigest()}"


class Clock:
    """Time that passes while somebody sleeps."""

    def __init__(self) -> None:
        self.now = 0.0
        self.told: list[str] = []

    def sleep(self, seconds: float) -> None:
        self.now += seconds


def connect(place: PullSource) -> Client:
    """Ask a registry of this machine."""
    return Client(place.registry, place.access, {})


@contextmanager
def opened(
    rule: Callable[[Asked], Said], clock: Clock, **changes: object
) -> Iterator[tuple[Source, Odd]]:
    """Yield the image of a registry, ready to be read."""
    with odd(rule) as server:
        order = Fetch(
            id="a",
            registry=server.name,
            repository="web",
            manifest=NAME,
            access=Access(is_plain=True),
        )
        changed = msgspec.structs.replace(order, **changes)
        now, told = (lambda: clock.now), clock.told.append
        source = Source(changed, connect, now, clock.sleep, told)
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
        pytest.raises(RuntimeFailure, match="stay free"),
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


def came(
    folder: Path, begins: list[int], content: bytes = LONG, most: int = 2**60
) -> bytes:
    """Return what a device gets over a slow line until its power goes."""
    clock, found = Clock(), b""
    kept = {"manifest": LONG_NAME, "partial": str(folder)}
    with opened(long(content, begins), clock, **kept) as (source, _):
        for part in source.read(LONG_DIGEST, 0):
            found += part
            clock.now += WORTH_KEEPING / 10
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
    with opened(long(LONG, []), Clock(), manifest=LONG_NAME, partial=str(tmp_path)) as (
        source,
        _,
    ):
        assert b"".join(source.read(LONG_DIGEST, 0)) == LONG
    assert list(tmp_path.iterdir()) == []


def test_wrong_bytes_that_were_kept_are_found_and_fetched_anew(tmp_path: Path) -> None:
    """A registry, or its mirror, was damaged when they came."""
    came(tmp_path, [], bytes(len(LONG)), most=2_500_000)
    with pytest.raises(TemporaryError, match="other bytes came"):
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
        there = Access(registry=f"{cache.name}/hub", is_plain=True)
        access = Access(is_plain=True, mirror=there)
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
        there = Access(registry=cache.name, is_plain=True)
        access = Access(is_plain=True, mirror=there)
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
            order = Fetch(
                id="a/b",
                registry=registry.name,
                repository="web",
                manifest=NAME,
                access=Access(is_plain=True),
                is_confined=is_confined,
            )
            answers: SimpleQueue = SimpleQueue()
            with RelayServer() as relay:
                relay.say = answers.put
                relay.obey(msgspec.json.encode(order))
                assert not answers.get(timeout=30).is_locked_out
        assert bool(private.asked) is not is_confined
