"""The defaults that changed after release 0.6.0; they take effect with a file's next real change.

A revision does not record which of its settings were defaults. A file is therefore unchanged if it
equals the deployed revision once each new default is replaced by the one that was deployed.
It then keeps the deployed defaults even if it needs a new revision, for example to end a `stop`.
"""

from collections.abc import Callable, Iterable, Iterator

from msgspec import Struct

from edge.documents import Deployment
from edge.tools.ctl.deploy.fitting import failover_modes, internal_ports, plaintext
from edge.tools.ctl.deploy.loading.request import DeployRequest


class ChangedDefault(Struct, frozen=True, kw_only=True):
    """One default whose value differs from that of release 0.6.0."""

    restore: Callable[[DeployRequest, Deployment], DeployRequest]
    """Puts the old default into a request, where the deployed revision has it."""
    describe: Callable[[Deployment], Iterable[str]]
    """Lists what the new default will change in a deployed revision, for `edgectl doctor`."""


CHANGED_DEFAULTS: tuple[ChangedDefault, ...] = (
    ChangedDefault(restore=plaintext.restore_plaintext, describe=plaintext.describe_plaintext),
    ChangedDefault(
        restore=internal_ports.restore_ports, describe=internal_ports.describe_open_ports
    ),
    ChangedDefault(
        restore=failover_modes.restore_old_modes, describe=failover_modes.describe_pending_modes
    ),
)


def with_deployed_defaults(request: DeployRequest, deployed: Deployment) -> DeployRequest:
    """Return a fitted request with the defaults that the deployed revision was signed with."""
    for default in CHANGED_DEFAULTS:
        request = default.restore(request, deployed)
    return request


def describe_pending_defaults(deployed: Deployment) -> Iterator[str]:
    """Yield what the new defaults will change when the deployment is next changed."""
    for default in CHANGED_DEFAULTS:
        yield from default.describe(deployed)
