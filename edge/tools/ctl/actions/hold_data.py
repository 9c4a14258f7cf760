"""Applies the data check of `edgectl deploy` to a site whose hold gives it another revision."""

from msgspec.structs import replace

from edge.documents import Deployment, SiteStop
from edge.errors import ConfigError
from edge.names import workload_of
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.planning import planner
from edge.tools.ctl.deploy.previews import builder
from edge.tools.ctl.deploy.previews.separations import refusal
from edge.tools.ctl.fleet.fleet import Fleet


def check_data(
    fleet: Fleet,
    order: SiteStop,
    change: tuple[Deployment, Deployment],
    problem: str,
    *,
    leaves_data: bool,
) -> list[str]:
    """Raise if a replica would lose its data; return the warnings of ``--leave-data``.

    ``change`` has the site's revision before and after the order.
    """
    old, new = change
    request = DeployRequest(
        name=new.name,
        workloads=new.workloads,
        together=new.together,
        apply_rollout=lambda made, _devices, _target: made,
        is_dry=True,
    )
    planned = planner.for_site(fleet, planner.plan_revision(fleet, request), order.site, old)
    draft = builder.build_preview(fleet, request, planned)
    nodes = {name: e for name, e in draft.impact_input.nodes.items() if e.site == order.site}
    draft = replace(draft, impact_input=replace(draft.impact_input, nodes=nodes))
    separations = refusal.find_separations(fleet, request, planned, draft, is_manifest=False)
    # The scheduler takes a replica off an excluded device only if a revision or a drain allows it.
    unplaced = {workload_of(each.slot) for each in planned.placement.unplaced}
    if stuck := next((each for each in separations if each.workload in unplaced), None):
        command = f"edgectl node drain {stuck.node} --leave-data"
        advice = f"to start without that data, first run `{command}`"
        raise ConfigError(f"{problem}: {stuck.problem}; {advice}")
    if separations and not leaves_data:
        raise ConfigError(f"{problem}: {refusal.format_refusal(separations)}")
    return refusal.format_consequences(separations)
