"""`edgectl operator countersign`: takes over the devices of a removed or expired operator."""

import click

from edge.ctl.fleet import countersigning
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.fleet.revocations import build_next_revocation_list
from edge.ctl.options import GlobalOptions, global_options, yes_option
from edge.ctl.output import terminal
from edge.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.text_utils import pluralise
from edge.trust import authority


@click.command()
@click.argument("name")
@yes_option
@global_options
def countersign(opts: GlobalOptions, name: str, *, yes: bool) -> None:
    """Take over the devices of NAME, a removed or expired operator.

    Signs NAME's used join tokens, device approvals, voters, site settings, maintenance windows and
    rollout commands with your key, so that new devices and operators accept them, and also the
    deletions that a device has missed. The tokens admit no more devices. If NAME's key was stolen,
    first revoke every device that you do not recognise.
    """
    with open_fleet(opts.context) as fleet:
        fleet.snapshot.trusted_keys()
        fleet.require_full_operator()
        if fleet.local_operator.scope.name:
            raise CommandExit(ExitCode.NOT_ALLOWED, "only a fleet-wide operator may countersign")
        if all(each.name != name for each in fleet.ledger.operators.values()):
            raise not_found(f"cannot find a current or former operator {name!r}")
        review = countersigning.fetch_for_review(fleet, countersigning.ALL_PREFIXES)
        lapsed = review.lapsed_documents(fleet.now())
        if documents := lapsed.get(name):
            terminal.print_message(f"new devices and operators reject what {name} signed:")
            for document in documents:
                terminal.print_message(f"  {review.describe(document)}")
            terminal.require_confirmation(
                "Sign these? Approved devices can receive secrets.",
                "nothing was signed; check the list, and add --yes",
                is_yes=yes,
            )
            # First, or new machines would recognise the revoked devices of these tokens too.
            if authority.lapsed_signers(review.ledger, "revocation", fleet.now()):
                fleet.snapshot.documents("revocation", warn=False)
                fleet.submit(build_next_revocation_list(fleet))
            countersigning.sign_again(fleet, review, name, documents)
            review = countersigning.fetch_for_review(fleet, countersigning.ALL_PREFIXES)
            terminal.print_message(f"signed {pluralise(len(documents), 'document')}")
        else:
            terminal.print_message(f"nothing of {name} needs a countersignature")
        for step in review.manual_steps(name, fleet.now()):
            terminal.print_message(f"warning: {name} also signed {step}")
        for other in sorted(review.lapsed_documents(fleet.now()).keys() - {name}):
            terminal.print_message(f"warning: also run `edgectl operator countersign {other}`")
