"""`edgectl operator countersign`: takes over what a removed or expired operator signed."""

import click

from edge.ctl.actions import takeover
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import GlobalOptions, global_options, yes_option
from edge.ctl.output.exits import not_found

close_tokens_option = click.option(
    "--close-tokens", is_flag=True, help="Let the operator's join tokens admit no more devices."
)


@click.command()
@click.argument("name")
@close_tokens_option
@yes_option
@global_options
def countersign(opts: GlobalOptions, name: str, *, close_tokens: bool, yes: bool) -> None:
    """Take over the devices and secrets of NAME, a removed or expired operator.

    Lists NAME's secrets, registry logins, join tokens, device approvals, site settings, rollout
    commands and missed deletions, and signs them with your key, so that new devices and operators
    accept them. If NAME's key was stolen, first revoke every device that you do not recognise, and
    add --close-tokens.
    """
    with open_fleet(opts.context) as fleet:
        fleet.snapshot.trusted_keys()
        takeover.require_permission(fleet)
        if all(each.name != name for each in fleet.ledger.operators.values()):
            raise not_found(f"cannot find a current or former operator {name!r}")
        takeover.take_over(fleet, name, is_yes=yes, close_tokens=close_tokens)
