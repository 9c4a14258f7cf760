"""Each action reaches the hand that can do it, and secret values only the vault."""

from pathlib import Path

import pytest

from edge.errors import TrustError
from edge.names import Slot
from node.containers.actions import Create, ProvideSecrets, Pull, Remove, Start, Stop, WipeSecrets
from node.containers.replica import Replica
from node.containers.user_ids import UserIds
from node.containers.vault import SecretAccess, Vault
from node.reconcile import perform
from tests.support.fake_runtime import FakeRuntime
from tests.support.replicas import a_replica, a_workload, image

SLOT = Slot("web/web.1")
SECRET = a_replica(workload=a_workload(secrets={"token": "/run/secrets/token"}), secrets="p")


def opened(replica: Replica) -> dict[str, bytes]:
    """The values of a replica's secrets, by short name."""
    return {"token": b"x", "other": b"y"} if replica == SECRET else {}


class Book(Vault):
    """A vault that writes down what it was given."""

    def __init__(self) -> None:
        super().__init__(Path("/nowhere"))
        self.asked: list[tuple[object, ...]] = []

    def prepare(self, container, targets):
        self.asked.append(("prepare", container, tuple(targets)))

    def write_secrets(self, container, files, owner, digest):
        self.asked.append(("fill", container, dict(files), owner, digest))

    def wipe(self, container):
        self.asked.append(("wipe", container))


@pytest.fixture
def runtime() -> FakeRuntime:
    """The one hand."""
    return FakeRuntime()


@pytest.fixture
def vault() -> Book:
    """The other hand."""
    return Book()


@pytest.mark.parametrize(
    "action",
    [
        Pull(image=image(), platform=image().platforms[0], reason=""),
        Start(slot=SLOT, container="c", version=1, reason=""),
        Stop(slot=SLOT, container="c", reason=""),
        Remove(slot=SLOT, container="c", reason=""),
    ],
)
async def test_the_runtime_does_what_is_about_containers(action, runtime, vault):
    """And the vault is not touched."""
    assert await perform.perform(action, runtime, vault, opened) == ()
    assert (runtime.asked, vault.asked) == ([("perform", action)], [])


async def test_folders_are_there_before_the_container_is_made(runtime, vault):
    """Podman refuses a mount of nothing; what it warned of is handed on."""
    create = Create(replica=SECRET, container="c", reason="")
    runtime.warnings = ("no memory limit here",)
    said = await perform.perform(create, runtime, vault, opened)
    assert vault.asked == [("prepare", "c", ("/run/secrets/token",))]
    assert said == ("no memory limit here",)


async def test_secrets_go_to_the_vault_for_the_containers_user(runtime, vault):
    """By path in the container, with the digest of what they are."""
    provide = ProvideSecrets(replica=SECRET, container="c", reason="")
    await perform.perform(provide, runtime, vault, opened)
    files = {"/run/secrets/token": b"x"}
    assert vault.asked == [("fill", "c", files, SecretAccess(UserIds(1234, 2345)), "p")]


async def test_secrets_that_cannot_be_opened_fill_nothing(runtime, vault):
    """Half a configuration is worse than none."""

    def damaged(_: Replica) -> dict[str, bytes]:
        raise TrustError("not-sealed", "cannot open token")

    provide = ProvideSecrets(replica=SECRET, container="c", reason="")
    with pytest.raises(TrustError, match="token"):
        await perform.perform(provide, runtime, vault, damaged)
    assert vault.asked == []


async def test_a_wipe_is_the_vaults(runtime, vault):
    """Podman does not know of secrets."""
    await perform.perform(WipeSecrets(container="c", reason=""), runtime, vault, opened)
    assert (runtime.asked, vault.asked) == ([], [("wipe", "c")])
