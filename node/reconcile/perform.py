"""Performs one action with the hands that can: the runtime, the vault, or both.

Actions carry no secret values; they are opened here, at the last moment, and go to the
vault only.
"""

from collections.abc import Callable, Mapping

from edge import secret_files
from node.containers.actions import Action, Create, Provide, Wipe
from node.containers.replica import Replica
from node.containers.runtime import Runtime
from node.containers.vault import Access, Vault

Open = Callable[[Replica], Mapping[str, bytes]]
"""Returns the plain values of a replica's secrets, by short name."""


async def perform(
    action: Action, runtime: Runtime, vault: Vault, opened: Open
) -> tuple[str, ...]:
    """Do it; return what people should know though it succeeded.

    Raises what `Runtime` and `Vault` raise; nothing is undone then, the next plan sees
    what is.
    """
    match action:
        case Provide():
            secrets = action.replica.workload.secrets
            values = opened(action.replica)
            access = Access(
                owner=await runtime.owner(action.container),
                readable=secret_files.readable_paths(action.replica.workload),
                mounted=await runtime.mount_points(action.container),
            )
            files = {target: values[name] for name, target in secrets.items()}
            vault.fill(action.container, files, access, action.replica.secrets)
        case Wipe():
            vault.wipe(action.container)
        case Create():
            # Podman refuses to create a mount of a folder that is not there.
            vault.prepare(action.container, action.replica.workload.secrets.values())
            return await runtime.perform(action)
        case _:
            return await runtime.perform(action)
    return ()
