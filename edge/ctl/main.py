"""`edgectl`: which words it knows, and how every command ends.

A command's module is imported when its name was typed, so that `edgectl --help` costs
click and nothing else. Every error ends here, as one sentence and one exit code;
``EDGE_DEBUG=1`` shows where it came from.
"""

import gc
import importlib
import os
import sys
from collections.abc import Callable

import click

from edge import __version__
from edge.ctl import options
from edge.ctl.options import Chosen
from edge.ctl.output import terminal
from edge.ctl.output.exits import Exit, code_of, epilogue
from edge.errors import EdgeError, ManifestError, Unreachable
from edge.install import programs

HERE = "edge.ctl.commands"
# Name → where it is, and what `--help` says of it.
COMMANDS = {
    "fleet": (f"{HERE}.fleet:fleet", "Begin a fleet; show it."),
    "hub": (f"{HERE}.hub:hub", "Sign a hub into the fleet."),
    "token": (f"{HERE}.token:token", "Make join files for devices."),
    "get": (f"{HERE}.show:get", "List devices and deployments."),
    "describe": (f"{HERE}.describe:describe", "Show all about one thing."),
    "ps": (f"{HERE}.show:ps", "List replicas."),
    "plan": (f"{HERE}.plan:plan", "Show what a manifest would change."),
    "diff": (f"{HERE}.plan:diff", "Show in what a manifest differs."),
    "apply": (f"{HERE}.apply:apply", "Sign what changed in a folder of manifests."),
    "pin": (f"{HERE}.apply:pin", "Give a folder the images that work in another."),
    "show": (f"{HERE}.apply:show", "Print the manifest of what runs."),
    "convert": (f"{HERE}.convert:convert", "Print the manifest for a Compose file."),
    "deploy": (f"{HERE}.deploy:deploy", "Sign a manifest and run it."),
    "rollout": (f"{HERE}.rollout:rollout", "Watch, hold, take back a rollout."),
    "delete": (f"{HERE}.deploy:delete", "End a deployment."),
    "secret": (f"{HERE}.secret:secret", "Seal values for the devices that need them."),
    "registry": (f"{HERE}.registry:registry", "Log devices in where images are."),
    "node": (f"{HERE}.node:node", "Approve, label, cordon, drain, revoke devices."),
    "site": (f"{HERE}.site:site", "Name the voters of a site; answer DNS there."),
    "dashboard": (f"{HERE}.dashboard:dashboard", "Show the fleet in a browser."),
    "logs": (f"{HERE}.logs:logs", "Show what containers wrote."),
    "exec": (f"{HERE}.exec:execute", "Run a command in a container."),
    "cp": (f"{HERE}.cp:cp", "Copy files to or from a container or volume."),
    "volumes": (f"{HERE}.volumes:listed", "List volumes on devices; remove one."),
    "port-forward": (
        f"{HERE}.port_forward:port_forward",
        "Reach a port of a container.",
    ),
    "top": (f"{HERE}.top:top", "Show how busy devices and workloads are."),
    "restart": (f"{HERE}.restart:restart", "Restart containers."),
    "run": (f"{HERE}.run:run", "Run a job now."),
    "runs": (f"{HERE}.run:runs", "Show what came of jobs."),
    "events": (f"{HERE}.events:events", "Show what was decided and refused."),
    "alerts": (f"{HERE}.alerts:alerts", "Show what is wrong now, and since when."),
    "maintenance": (f"{HERE}.maintenance:maintenance", "Work at a site in silence."),
    "why": (f"{HERE}.why:why", "Say why something runs where it does."),
    "net": (f"{HERE}.net:net", "Show who calls whom by name, and why not."),
    "cost": (f"{HERE}.cost:cost", "Show what devices send, receive and write."),
    "doctor": (f"{HERE}.doctor:doctor", "Say what is wrong and what to do about it."),
    "bundle": (f"{HERE}.bundle:bundle", "Collect what others need to help."),
    "context": (f"{HERE}.context:context", "Choose the fleet to talk to."),
    "key": (f"{HERE}.key:key", "Unlock the operator's key for a while."),
    "operator": (f"{HERE}.operator:operator", "Say who may sign what runs."),
    "trust": (f"{HERE}.fleet:trust", "Show who the fleet trusts."),
    "mqtt": (f"{HERE}.mqtt:mqtt", "Let a dashboard read telemetry."),
    "integrations": (
        f"{HERE}.integrations:integrations",
        "Let Prometheus and Home Assistant read the fleet.",
    ),
    "image": (f"{HERE}.image:image", "Make bootable images of devices."),
    "simulate": (
        f"{HERE}.simulate:simulate",
        "Play a manifest on failing devices.",
    ),
    "lab": (f"{HERE}.lab:lab", "Run a whole fleet on this machine."),
    "completion": (f"{HERE}.completion:completion", "Have a shell complete names."),
}


class Lazy(click.Group):
    """A group that knows its commands by name and imports the one that is called.

    The signatures are click's, with a context none of this needs.
    """

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """Return the names in the order of COMMANDS, which is the order of use."""
        return list(COMMANDS)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Return the command that is called; fail with the word that may be meant."""
        try:
            return super().resolve_command(ctx, args)
        except click.exceptions.NoSuchCommand as error:
            unknown = error.command_name
            raise click.exceptions.NoSuchCommand(
                unknown, possibilities=COMMANDS, ctx=ctx
            ) from error

    def get_command(
        self,
        ctx: click.Context,  # noqa: ARG002
        cmd_name: str,
    ) -> click.Command | None:
        """Return a command, importing its module; None for an unknown name."""
        if cmd_name not in COMMANDS:
            return None
        place, attribute = COMMANDS[cmd_name][0].split(":")
        # What an import makes stays; collecting among it costs a deploy 50 ms.
        gc.disable()
        programs.import_msgspec()
        found = getattr(importlib.import_module(place), attribute)
        gc.freeze()
        gc.enable()
        assert isinstance(found, click.Command)  # noqa: S101 - a slip in COMMANDS
        return found

    def format_commands(
        self,
        ctx: click.Context,  # noqa: ARG002
        formatter: click.HelpFormatter,
    ) -> None:
        """Write the list of commands without importing any."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, text) for name, (_, text) in COMMANDS.items()])


@click.group(
    cls=Lazy,
    epilog=epilogue(),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, message="%(version)s")
@options.output
@options.context
@click.pass_context
def cli(ctx: click.Context, context_name: str | None, output_as: str | None) -> None:
    """Run containers on fleets of small devices, hub or no hub."""
    ctx.obj = Chosen(context=context_name, output=output_as or options.TABLE)


def main(arguments: list[str] | None = None) -> None:
    """Run a command and leave with its code; called with words, raise `SystemExit`."""
    code = run(lambda: cli.main(arguments, "edgectl", standalone_mode=False))
    for stream in (sys.stdout, sys.stderr):
        try:
            if stream is not None:  # None is how Python shows a closed one
                stream.flush()
        except BrokenPipeError:
            continue
        except OSError:  # what could not be written is still there, and was said
            code = code or Exit.FAILURE
    if arguments is None:
        # A thread may still be asking a registry. `exit` has OpenSSL free what that
        # thread works with, and the program then ends by a crash, not with its code.
        os._exit(code)
    sys.exit(code)


def run(command: Callable[[], object]) -> int:
    """Return the exit code of a command; print its error as one sentence."""
    try:
        found = command()
    except click.ClickException as error:
        error.show()
        return Exit.USAGE
    except (KeyboardInterrupt, click.Abort) as error:
        return _stopped(error)
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return Exit.FAILURE
    except EdgeError as error:
        _show(error, f"{error}; {PLAY_ON}" if isinstance(error, Unreachable) else "")
        return code_of(error)
    except Exception as error:  # noqa: BLE001 - the last place to say it in a sentence
        defect = f"cannot go on: {type(error).__name__}: {error}; {REPORT}"
        _show(error, programs.missing(error, "cli") or defect)
        return Exit.FAILURE
    return found if isinstance(found, int) else Exit.OK


def _stopped(error: BaseException) -> int:
    """Tell a person who stopped from a question that found nobody to answer it."""
    if isinstance(error.__context__, EOFError) and not sys.stdin.isatty():
        terminal.tell(f"edgectl: {UNASKED}")
        return Exit.FAILURE
    terminal.tell("stopped; what was handed in before goes on")
    return Exit.INTERRUPTED


UNASKED = "cannot ask without a terminal: answer beforehand with --yes, see --help"
PLAY_ON = "devices play on without it; `edgectl doctor` says what to look at"
REPORT = "this is a defect of edgectl, EDGE_DEBUG=1 shows where"


def _show(error: Exception, sentence: str = "") -> None:
    if os.environ.get("EDGE_DEBUG"):
        import traceback

        traceback.print_exception(error)
    said = f"edgectl: {sentence or error}"
    if isinstance(error, ManifestError):  # one for each fault of a person's own file
        terminal.tell_lines(said)
    else:
        terminal.tell(said)


if __name__ == "__main__":
    main()
