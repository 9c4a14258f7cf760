"""What becomes of a pull, whatever the relay says."""

import asyncio
from pathlib import Path

import pytest

from edge.errors import EdgeError, RuntimeFailure, TemporaryError
from edge.model import MIB
from edge.registry.access import RegistryAccess
from node.containers.actions import Pull
from node.containers.runtime import ProxyPull
from node.device.disk_space import FreeSpace
from node.images import retention
from node.images.puller import ImagePuller, load_policy
from node.images.registry_proxy.messages import ImageReady, ProxyReply, PullError, ServeImage
from tests.support.fake_runtime import FakeRuntime
from tests.support.replicas import image

PULL = Pull(image=image(), platform=image().platforms[0], reason="needed")
LOCKED = PullError(id="", problem="log in", is_locked_out=True)
FEDORA = b"""{"default": [{"type": "insecureAcceptAnything"}], "transports": {
 "docker": {"registry.example/own": [{"type": "signedBy", "keyPath": "/etc/key"}]},
 "docker-daemon": {"": [{"type": "insecureAcceptAnything"}]}}}"""


class Relay:
    """Says what it is told to."""

    def __init__(self, answer: ProxyReply, later: PullError | None = None) -> None:
        self.answer, self.later = answer, later
        self.open: set[str] = set()
        self.kept = ""

    async def serve(self, order: ServeImage) -> ProxyReply:
        self.open.add(order.id)
        self.kept = order.partial
        return self.answer

    def pull_error(self, _ident: str) -> PullError | None:
        return self.later

    def progress(self, _ident: str) -> str:
        return "5 of 50 MiB"

    async def close(self, ident: str) -> None:
        self.open.discard(ident)


def fetching(relay: Relay, access: RegistryAccess | None = None) -> ImagePuller:
    """Return a device's, with 1 GiB of disk."""
    room = FreeSpace(disk_free=1024 * MIB, memory_total=1, memory_available=1)
    return ImagePuller(
        runtime=FakeRuntime(),
        proxy=relay,
        access=lambda _: access,
        free_space=lambda: room,
        folder=Path("/state"),
    )


def pulls(made: ImagePuller) -> list[object]:
    """Return by which detours Podman was asked for it."""
    assert isinstance(made.runtime, FakeRuntime)
    return [each[-1] for each in made.runtime.asked if each[0] == "pull"]


def failing(made: ImagePuller, *errors: Exception) -> ImagePuller:
    """Return it with a Podman that fails."""
    assert isinstance(made.runtime, FakeRuntime)
    made.runtime.pull_fails = list(errors)
    return made


def test_podman_reads_from_the_relay() -> None:
    """And the image gets its own name."""
    relay = Relay(ImageReady(id="", source="127.0.0.1:1/tutti/x", needed=MIB))
    made = fetching(relay)
    asyncio.run(made.pull_image(PULL))
    own = retention.local_name(PULL.image, PULL.platform)
    assert pulls(made) == [ProxyPull("127.0.0.1:1/tutti/x", own)]
    assert not relay.open
    assert relay.kept == f"/state/layers/{PULL.platform.image_id[7:]}"


def test_podman_tries_alone_where_nobody_told_us_how_to_get_in() -> None:
    """What we would say is the better reason, though."""
    made = fetching(Relay(LOCKED))
    asyncio.run(made.pull_image(PULL))
    assert pulls(made) == [None]
    with pytest.raises(EdgeError, match="log in"):
        asyncio.run(failing(made, RuntimeFailure("denied")).pull_image(PULL))


def test_login_that_an_operator_gave_is_the_only_one() -> None:
    """It is refused: that is what people have to know."""
    made = fetching(Relay(LOCKED), RegistryAccess(username="shop"))
    with pytest.raises(EdgeError, match="log in"):
        asyncio.run(made.pull_image(PULL))
    assert pulls(made) == []


def test_reason_is_the_registrys_and_not_podmans() -> None:
    """Podman sees a line that ended."""
    offer = ImageReady(id="", source="127.0.0.1:1/tutti/x", needed=MIB)
    busy = PullError(id="", problem="left alone", retry_after=60.0)
    made = failing(fetching(Relay(offer, busy)), RuntimeFailure("unexpected EOF"))
    with pytest.raises(TemporaryError, match="left alone") as caught:
        asyncio.run(made.pull_image(PULL))
    assert caught.value.retry_after == 60.0
    own = failing(fetching(Relay(offer)), RuntimeFailure("no space left"))
    with pytest.raises(RuntimeFailure, match="no space left"):
        asyncio.run(own.pull_image(PULL))


def test_pull_is_tried_again_when_somebody_logged_in() -> None:
    """Once, however long the registry wants to be left alone."""
    busy = PullError(id="", problem="left alone", retry_after=21600.0)
    made = fetching(Relay(busy))
    with pytest.raises(TemporaryError):
        asyncio.run(made.pull_image(PULL))
    assert made.take_retryable() == frozenset()
    made.access = lambda _: RegistryAccess(username="shop")
    assert made.take_retryable() == {PULL.platform.image_id}
    assert made.take_retryable() == frozenset()


def test_id_of_an_image_is_read_in_its_manifest() -> None:
    """Nothing else of it is fetched for that."""
    offer = ImageReady(id="", source="x", needed=MIB, image_id="sha256:1")
    made = fetching(Relay(offer))
    assert asyncio.run(made.resolve_image_id(PULL)) == "sha256:1"
    assert pulls(made) == []


def test_podman_finds_an_id_out_where_only_it_gets_in() -> None:
    """A login that is refused is told, and tried anew when there is another."""
    made = fetching(Relay(LOCKED))
    assert asyncio.run(made.resolve_image_id(PULL)) == PULL.platform.image_id
    assert pulls(made) == [None]
    made.access = lambda _: RegistryAccess(username="shop")
    with pytest.raises(EdgeError, match="log in"):
        asyncio.run(made.resolve_image_id(PULL))
    made.access = lambda _: RegistryAccess(username="other")
    assert made.take_retryable() == {PULL.platform.image_id}


def test_image_that_is_too_large_is_not_begun() -> None:
    """What it takes is kept, so that nobody need ask again."""
    made = fetching(Relay(ImageReady(id="", source="x", needed=1000 * MIB)))
    with pytest.raises(RuntimeFailure, match="1000 MiB"):
        asyncio.run(made.pull_image(PULL))
    assert made.needed == {PULL.platform.image_id: 1000 * MIB}
    assert pulls(made) == []


def test_rule_for_a_registry_is_podmans_to_keep(tmp_path: Path) -> None:
    """The others come through the relay."""
    file = tmp_path / "policy.json"
    file.write_bytes(FEDORA)
    found = load_policy([tmp_path / "none.json", file])
    assert not found.accepts_unsigned("registry.example/own/web")
    assert found.accepts_unsigned("registry.example/web")


def test_device_that_takes_nothing_unsigned(tmp_path: Path) -> None:
    """Not from 127.0.0.1 either."""
    file = tmp_path / "policy.json"
    open_there = '"docker": {"r.example": [{"type": "insecureAcceptAnything"}]}'
    file.write_text(f'{{"default": [{{"type": "reject"}}], "transports": {{{open_there}}}}}')
    assert not load_policy([file]).accepts_unsigned("r.example/web")


def test_device_without_a_rule(tmp_path: Path) -> None:
    """Podman says what it misses."""
    assert load_policy([tmp_path / "none.json"]).accepts_unsigned("r.example/web")
    (tmp_path / "bad.json").write_bytes(b"{")
    assert load_policy([tmp_path / "bad.json"]).accepts_unsigned("r.example/web")
