"""When an image is looked at, and what has to be so before it goes."""

import asyncio
import sys
from pathlib import Path

import msgspec
import pytest

from edge.model import MIB
from node.containers.actions import Pull
from node.device.disk_space import FreeSpace
from node.images import repair
from node.images.damage import ImageDamage
from node.images.garbage_collection import PulledImages
from node.images.puller import ImagePuller
from node.images.registry_proxy.messages import ImageReady, ProxyReply, PullError
from node.images.repair import DAY, REGISTRY_RETRY_INTERVAL, ImageRepairer
from tests.node.images.test_puller import Relay
from tests.support.fake_runtime import FakeRuntime
from tests.support.replicas import image

PULL = Pull(image=image(), platform=image().platforms[0], reason="damaged")
IMAGE = PULL.platform.image_id
OTHER = "sha256:" + "b" * 64
OFFER = ImageReady(id="", source="x", needed=1)


def mended(folder: Path, *images: str, answer: ProxyReply = OFFER) -> ImageRepairer:
    """A device whose disk damaged these images, of which it fetched the first."""
    runtime = FakeRuntime()
    room = FreeSpace(disk_free=1024 * MIB, memory_total=1, memory_available=1)
    fetching = ImagePuller(
        runtime=runtime,
        proxy=Relay(answer),
        access=lambda _: None,
        free_space=lambda: room,
        folder=folder,
    )
    stock = PulledImages(folder)
    stock.add(IMAGE, "r.example/web")
    bare = tuple(each.removeprefix("sha256:") for each in images)
    damage = ImageDamage(file="bin/sh" if images else "", images=bare)
    said = msgspec.json.encode(damage).decode()
    return ImageRepairer(
        runtime=runtime,
        puller=fetching,
        pulled=stock,
        folder=folder,
        emit_event=lambda *_: None,
        clock=lambda: 1e9,
        command=(sys.executable, "-c", f"print({said!r})"),
    )


def discarded(made: ImageRepairer) -> list[str]:
    """Return which images went."""
    assert isinstance(made.runtime, FakeRuntime)
    return [str(each[1]) for each in made.runtime.asked if each[0] == "discard"]


def test_damaged_image_goes_once_a_day(tmp_path: Path) -> None:
    """A card that damages whatever is written costs no more, over any restart."""
    assert asyncio.run(mended(tmp_path, IMAGE).repair(PULL, 0.0))
    again = mended(tmp_path, IMAGE)
    assert not asyncio.run(again.repair(PULL, 0.0))
    assert discarded(again) == []
    again.clock = lambda: 1e9 + DAY
    assert asyncio.run(again.repair(PULL, 0.0))


def test_program_that_merely_fails_keeps_its_image(tmp_path: Path) -> None:
    """It is looked at once a day."""
    made = mended(tmp_path)
    assert not made.is_due(IMAGE, repair.FAILURES_BEFORE_CHECK - 1, 0.0)
    assert made.is_due(IMAGE, repair.FAILURES_BEFORE_CHECK, 0.0)
    assert not asyncio.run(made.repair(PULL, 0.0))
    assert not made.is_due(IMAGE, 99, DAY - 1)
    assert made.is_due(IMAGE, repair.FAILURES_BEFORE_CHECK, DAY)
    assert discarded(made) == []


def test_nothing_goes_while_the_registry_is_away(tmp_path: Path) -> None:
    """What is damaged may still run."""
    made = mended(tmp_path, IMAGE, answer=PullError(id="", problem="away"))
    assert not asyncio.run(made.repair(PULL, 0.0))
    assert discarded(made) == []
    assert made.is_due(IMAGE, repair.FAILURES_BEFORE_CHECK, REGISTRY_RETRY_INTERVAL)


def test_image_that_somebody_else_brought_stays(tmp_path: Path) -> None:
    """And with it what it shares; people are told the command."""
    made, told = mended(tmp_path, IMAGE, OTHER), list[str]()
    made.emit_event = lambda _kind, _about, text: told.append(text)
    assert not asyncio.run(made.repair(PULL, 0.0))
    assert discarded(made) == []
    assert "podman rmi --force bbbbbbbbbbbb" in told[-1]


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("[FATAL tini] exec /init failed: Exec format error", True),
        ("ended with exit code 139", True),
        ("ended with exit code 3\ncannot find my table", False),
    ],
)
def test_words_of_a_program_without_its_files(words: str, expected: bool) -> None:
    """Only these hold up the way back to the version before."""
    assert repair.suggests_corruption(words) is expected
