"""What a device stores about its site's layout of a deployment (`node.desired.site_layouts`)."""

from msgspec import Struct


class Barrier(Struct, frozen=True, kw_only=True):
    """This device's progress in a switch, and what its new replicas wait for."""

    sources: tuple[int, ...]
    previous: int
    """The site's revision under which this device's containers may still run."""
    waiting: tuple[str, ...]
    """The workloads that must not run yet."""
    has_old_replicas: bool = True
    ends_leases: bool = True
    owners: tuple[str, ...] = ()
    added: tuple[str, ...] = ()
    """The workloads that wait for the `owners`, even if those seem dead."""
    exclusive: tuple[str, ...] = ()
    """The workloads that wait for every device, even one that seems dead."""
    is_stopped: bool = False
    """Whether this device's old containers are gone."""
    is_fenced: bool = False
    """Whether this voter's promises to old replicas have ended, and it makes no more."""


class SiteLayout(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A deployment's revision at this site, and the last switch that this device has accepted."""

    revision: int
    number: int = 0
    first: int = 0
    """The revision to which the site switched."""
    newest: int = 0
    """The newest revision at that time. All up to it, except `first`, count as another layout."""
    changed: tuple[str, ...] = ()
    """The workloads that the switch stopped or started."""
    barrier: Barrier | None = None
    went_back: tuple[int, int] = (0, 0)
    """The last switch to an older revision, as (the revision left, the revision restored)."""

    def at_layout(self, version: int) -> int:
        """Return ``version``, or `first` if that revision is from before the last switch."""
        return self.first if 0 < version <= self.newest else version
