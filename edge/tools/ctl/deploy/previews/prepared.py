"""The result of all steps of a deploy."""

from collections.abc import Mapping

import msgspec

from edge.documents import Control, Deployment, SiteStop, Voters
from edge.tools.ctl.deploy.previews.impact import ImpactInput
from edge.tools.ctl.deploy.previews.plan import DeployPlan
from edge.tools.ctl.secrets.distribution import SecretChanges
lazy from edge.tools.ctl.build.upload import ImageUploader

# Without an alias, a field's annotation would load the import.
type LazyImageUploader = ImageUploader


class PreparedDeploy(msgspec.Struct, frozen=True, kw_only=True):
    """A planned deploy, ready to be reviewed and signed."""

    deployment: Deployment
    before: Deployment | None
    """The revision that is replaced. It may be unverified, so use it only for comparisons."""
    running: Deployment | None
    """`before`, or the revision that it was rolled back to."""
    plan: DeployPlan
    secret_changes: SecretChanges
    impact_input: ImpactInput
    voters: tuple[Voters, ...] = ()
    """The first quorum member lists of sites that get an at-most-once (``strict``) replica."""
    is_compose: bool = False
    changed_secrets: tuple[str, ...] = ()
    """The ``deployment/name`` of each secret whose value the Compose file changes."""
    has_failed: bool = False
    """Whether the revision is unchanged although it failed for some replicas."""
    repeated_jobs: str = ""
    """The plan's warning about the finished jobs that an older device would run again, or ""."""
    continues_rollout: bool = False
    """Whether the revision is only a hold or a stop, and takes over an unfinished rollout."""
    inherited_control: Control | None = None
    """The operator's last command for that rollout."""
    stops: Mapping[str, SiteStop] = {}
    """The orders of `edgectl stop` that apply to the revision, by site."""
    ending_order: SiteStop | None = None
    """The unsigned order with which the deploy ends `edgectl stop` and `scale`."""
    uploader: LazyImageUploader | None = None
    """Provides the manifest's images that the hub must store."""
