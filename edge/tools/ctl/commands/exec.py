"""`edgectl exec`: runs a command in a container on any device."""

import os
import sys
from contextlib import nullcontext

import click

from edge.api.nodes import ReplicaRow
from edge.model.virtual_machines import CONSOLE_PROGRAM
from edge.remote.bodies import ExecRequest
from edge.tools.ctl.commands.shared import console
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.hub import paths
from edge.tools.ctl.options import COMPLETE_DEPLOYMENTS, GlobalOptions, global_options
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import call_client, targets


@click.command("exec", context_settings={"allow_interspersed_args": False})
@click.option("--stdin", "-i", is_flag=True, help="Pass stdin to the command.")
@click.option("--tty", "-t", is_flag=True, help="Allocate a terminal.")
@click.argument("workload", shell_complete=COMPLETE_DEPLOYMENTS)
@click.argument("command", nargs=-1, metavar="-- COMMAND…")
@global_options
def execute(
    opts: GlobalOptions, workload: str, command: tuple[str, ...], *, stdin: bool, tty: bool
) -> int:
    """Run COMMAND in a container of WORKLOAD, and exit with the command's exit code.

    WORKLOAD is a deployment (web), a workload (web/nginx) or a replica (web/nginx.2). For a shell,
    use `edgectl exec -it web -- sh`. The connection is encrypted end to end.

    Without COMMAND, open the console of a virtual machine. Press Ctrl-] to leave it.
    """
    if tty and not (sys.stdin.isatty() and stdin):
        raise CommandExit(ExitCode.USAGE, "cannot use -t without -i and a terminal on stdin")
    argv = command[1:] if command[:1] == ("--",) else command
    with open_fleet(opts.context) as fleet:
        fleet.prefetch_hub_responses(*paths.remote_command_prefetch_paths(workload), calls=1)
        row = targets.pick_replica(call_client.candidate_replicas(fleet, workload), workload)
        if not argv:
            _check_console(fleet, row)
            argv = (CONSOLE_PROGRAM,)
            stdin = True
            tty = sys.stdin.isatty()
        body = ExecRequest(
            slot=row.slot,
            command=argv,
            terminal=console.terminal_size() if tty else None,
            kind=os.environ.get("TERM", "") if tty else "",
            has_input=stdin,
        )
        with (
            console.unwind_on_termination(),
            call_client.open_call(fleet, row.node, "exec", body) as stream,
        ):
            if tty:
                console.forward_resizes(stream)
            with console.raw_mode() if tty else nullcontext():
                if stdin:
                    console.forward_stdin(stream)
                return console.print_output(stream, is_raw=tty)


def _check_console(fleet: Fleet, row: ReplicaRow) -> None:
    """Raise a usage error unless the replica is a virtual machine, which has a console."""
    fleet.snapshot.fetch(f"deployment/{row.deployment}")
    signed = fleet.ledger.deployments.get(row.deployment)
    workloads = signed.workloads if signed else ()
    if not any(each.disk for each in workloads if each.name == row.workload):
        problem = f"cannot open a console of {row.slot}: it is not a virtual machine"
        advice = f"name a command, as in `edgectl exec -it {row.slot} -- sh`"
        raise CommandExit(ExitCode.USAGE, f"{problem}; {advice}")
