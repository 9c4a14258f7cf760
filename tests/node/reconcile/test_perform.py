"""Actions go to the runtime or the vault, and secret values only to the vault."""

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


def open_secrets(replica: Replica) -> dict[str, bytes]:
    return {"token": b"x", "other": b"y"} if replica == SECRET else {}


class RecordingVault(Vault):
    """A vault that records its calls."""

    def __init__(self) -> None:
        super().__init__(Path("/nowhere"))
        self.asked: list[tuple[object, ...]] = []

    def create_secret_folders(self, container, targets):
        self.asked.append(("prepare", container, tuple(targets)))

    def write_secrets(self, container, files, owner, digest):
        self.asked.append(("write_secrets", container, dict(files), owner, digest))

    def wipe(self, container):
        self.asked.append(("wipe", container))


@pytest.fixture
def runtime() -> FakeRuntime:
    return FakeRuntime()


@pytest.fixture
def vault() -> RecordingVault:
    return RecordingVault()


@pytest.mark.parametrize(
    "action",
    [
        Pull(image=image(), platform=image().platforms[0], reason=""),
        Start(slot=SLOT, container="c", version=1, reason=""),
        Stop(slot=SLOT, container="c", reason=""),
        Remove(slot=SLOT, container="c", reason=""),
    ],
)
async def test_container_actions_go_to_the_runtime(action, runtime, vault):
    assert await perform.perform_action(action, runtime, vault, open_secrets) == ()
    assert (runtime.asked, vault.asked) == ([("perform", action)], [])


async def test_create_prepares_secret_folders_and_returns_warnings(runtime, vault):
    """Podman refuses to mount a missing folder."""
    create = Create(replica=SECRET, container="c", reason="")
    runtime.warnings = ("no memory limit here",)
    warnings = await perform.perform_action(create, runtime, vault, open_secrets)
    assert vault.asked == [("prepare", "c", ("/run/secrets/token",))]
    assert warnings == ("no memory limit here",)


async def test_secrets_are_written_for_the_containers_user(runtime, vault):
    provide = ProvideSecrets(replica=SECRET, container="c", reason="")
    await perform.perform_action(provide, runtime, vault, open_secrets)
    files = {"/run/secrets/token": b"x"}
    assert vault.asked == [("write_secrets", "c", files, SecretAccess(UserIds(1234, 2345)), "p")]


async def test_undecryptable_secrets_write_nothing(runtime, vault):

    def damaged(_: Replica) -> dict[str, bytes]:
        raise TrustError("not-sealed", "cannot open token")

    provide = ProvideSecrets(replica=SECRET, container="c", reason="")
    with pytest.raises(TrustError, match="token"):
        await perform.perform_action(provide, runtime, vault, damaged)
    assert vault.asked == []


async def test_wipe_goes_to_the_vault(runtime, vault):
    await perform.perform_action(
        WipeSecrets(container="c", reason=""), runtime, vault, open_secrets
    )
    assert (runtime.asked, vault.asked) == ([], [("wipe", "c")])
