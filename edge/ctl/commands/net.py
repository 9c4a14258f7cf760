"""`edgectl net`: lists services and diagnoses connectivity between workloads."""

from collections.abc import Mapping

import click

from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.net import links, ping, services, way
from edge.ctl.options import DEPLOYMENTS, NODES, Chosen, shared
from edge.ctl.output import findings, terminal
from edge.ctl.output.exits import Ended, Exit, not_found
from edge.ctl.remote import inquiry
from edge.documents import Deployment

LIST = "list"


class Net(click.Group):
    """A click group that runs `list` if no subcommand is given."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Treat the first argument as a service name unless it is a subcommand."""
        known = {*self.commands, *self.get_help_option_names(ctx)}
        is_named = bool(args) and args[0] in known
        return super().parse_args(ctx, args if is_named else [LIST, *args])


@click.group(cls=Net)
def net() -> None:
    """List services and test connectivity.

    `edgectl net` is short for `edgectl net list`.
    """


@net.command(LIST)
@click.argument("name", default="", shell_complete=DEPLOYMENTS)
@shared
def list_services(opts: Chosen, name: str) -> None:
    """List services with their ports, health and allowed callers.

    NAME is a deployment, a workload, or the address of a service.
    """
    with open_fleet(opts.context) as fleet:
        deployments = _fetch_deployments(fleet)
        replicas = fleet.hub.replicas()
    rows = services.rows(deployments, replicas)
    matches = [row for row in rows if services.is_meant(row, name)]
    if name and not matches:
        raise not_found(services.missing(deployments, name))
    if opts.is_json:
        terminal.show(opts.data(matches))
    elif matches:
        terminal.show(services.table(matches, is_wide=opts.is_wide))
    else:
        terminal.tell(f"there is no service yet: {services.ADVICE}")


@net.command()
@click.argument("caller")
@click.argument("service")
@shared
def why(opts: Chosen, caller: str, service: str) -> None:
    """Explain whether CALLER can call SERVICE; exit with 1 if it cannot.

    Both are workloads such as shop/db. SERVICE may be the short name that CALLER uses.
    """
    with open_fleet(opts.context) as fleet:
        deployments = _fetch_deployments(fleet)
        ends = way.ends(deployments, caller, service)
        replicas, nodes = fleet.hub.replicas(), fleet.hub.nodes()
        results = way.examine(deployments, replicas, nodes, ends)
        callers = ping.callers(replicas, ends[0])
        if callers and not findings.problems(results) and fleet.signs_unasked:
            attempts = ping.ping(fleet, callers, ends[1])
            results = (*results, ping.judged(attempts, ends[1]))
    terminal.show(opts.data(results) if opts.is_json else findings.lines(results))
    if findings.problems(results):
        raise Ended(Exit.FAILURE, f"{ends[0]} cannot call {ends[1]}")


@net.command("ping")
@click.argument("caller")
@click.argument("service")
@shared
def try_calls(opts: Chosen, caller: str, service: str) -> None:
    """Test connections from CALLER to each replica of SERVICE.

    Exits with 1 if one fails. Both are workloads such as shop/db. SERVICE may be the
    short name that CALLER uses.
    """
    with open_fleet(opts.context) as fleet:
        ends = way.ends(_fetch_deployments(fleet), caller, service)
        callers = ping.callers(fleet.hub.replicas(ends[0].partition("/")[0]), ends[0])
        if not callers:
            raise Ended(Exit.FAILURE, f"{ends[0]} is not running")
        results = ping.ping(fleet, callers, ends[1])
    terminal.show(opts.data(results) if opts.is_json else ping.table(results))
    if any(each.seconds is None for each in results):
        raise Ended(Exit.FAILURE, f"{ends[0]} cannot reach every replica of {ends[1]}")


@net.command("links")
@click.argument("nodes", nargs=-1, shell_complete=NODES)
@shared
def show_links(opts: Chosen, nodes: tuple[str, ...]) -> None:
    """Show the tunnels of NODES (default: up to 20 devices)."""
    with open_fleet(opts.context) as fleet:
        result = inquiry.ask(fleet, nodes)
    for name, why in result.missing.items():
        terminal.tell(f"{name}: {why}")
    if result.missing and not result.told:
        raise Ended(Exit.FAILURE, "no device answered")
    rows = links.rows(result.told)
    if opts.is_json:
        terminal.show(opts.data(rows))
    elif rows:
        terminal.show(links.table(rows))
    elif result.told:
        terminal.tell("no tunnels: devices create them once a workload has `serves`")


def _fetch_deployments(fleet: Fleet) -> Mapping[str, Deployment]:
    """Return the verified deployments by name."""
    fleet.sync_trust()
    fleet.fetch("deployment/")
    fleet.warn()
    return fleet.ledger.deployments
