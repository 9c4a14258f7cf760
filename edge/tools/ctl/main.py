"""The `edgectl` entry point: the command table and error handling.

A command's module is imported only when the command is called, so `edgectl --help`
loads nothing but click. Every error is turned into a one-line message and an exit code here.
``EDGE_DEBUG=1`` adds the traceback.
"""

import gc
import importlib
import os
import sys
from collections.abc import Callable
lazy import traceback

import click
from click.exceptions import NoSuchCommand

from edge import __version__
from edge.errors import ConfigError, EdgeError, ManifestError, Unreachable
from edge.install import extras
from edge.tools.ctl import options
from edge.tools.ctl.examples import EXAMPLES
from edge.tools.ctl.options import GlobalOptions
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import ExitCode, exit_code_for, help_epilog
from edge.util import debug_log
lazy from edge.tools.ctl import suggestions

COMMANDS_PACKAGE = "edge.tools.ctl.commands"
# Heading in `--help` → command name → its "module:attribute" in that package, and its summary.
COMMAND_GROUPS = {
    "Everyday commands": {
        "deploy": ("deploy:deploy", "Sign and deploy a manifest."),
        "plan": ("plan:plan", "Preview what deploying a manifest would do."),
        "status": ("status:status", "Show the state of the fleet on one screen."),
        "ps": ("show:ps", "List replicas."),
        "logs": ("logs:logs", "Print container logs."),
        "get": ("show:get", "List devices, deployments, images or the inventory."),
        "describe": ("describe:describe", "Show a device or deployment in detail."),
        "exec": ("exec:execute", "Run a command in a container."),
        "restart": ("restart:restart", "Restart containers."),
        "rollout": ("rollout:rollout", "Watch, pause or roll back a rollout."),
        "dashboard": ("dashboard:dashboard", "Open the web dashboard."),
    },
    "Workloads and data": {
        "scale": ("scale:scale", "Change a workload's number of replicas."),
        "stop": ("scale:stop", "Stop a deployment or workload, and keep its data."),
        "start": ("scale:start", "Start a stopped deployment or workload."),
        "move": ("move:move", "Move a replica to another device, with its data."),
        "delete": ("deploy:delete", "Delete a deployment."),
        "run": ("run:run", "Run a job now."),
        "runs": ("run:runs", "List job runs and their results."),
        "secret": ("secret:secret", "Manage encrypted secrets."),
        "volumes": ("volumes:manage_volumes", "List, back up, restore or remove volumes."),
        "cp": ("cp:cp", "Copy files to or from a container or volume."),
        "port-forward": ("port_forward:port_forward", "Forward a local port to a container."),
    },
    "Manifests and images": {
        "init": ("init:init", "Create a manifest in the current folder."),
        "validate": ("validate:validate", "Check a manifest or Compose file offline."),
        "diff": ("plan:diff", "Compare a manifest with what is deployed."),
        "show": ("apply:show", "Print the manifest of a deployment."),
        "convert": ("convert:convert", "Convert a Compose file to a manifest."),
        "import": (
            "import_kubernetes:import_kubernetes",
            "Convert Kubernetes files to a manifest.",
        ),
        "schema": ("validate:schema", "Print the JSON Schema of the manifest."),
        "apply": ("apply:apply", "Deploy the changed manifests in a folder."),
        "pin": ("apply:pin", "Pin images to the digests that are healthy in staging."),
        "push": ("push:push", "Build images and upload them to the hub."),
        "release": ("release:release", "Roll out a new image, such as from a pipeline."),
        "registry": ("registry:registry", "Manage registry logins and mirrors."),
    },
    "Monitoring and troubleshooting": {
        "doctor": ("doctor:doctor", "Diagnose problems and suggest fixes."),
        "alerts": ("alerts:alerts", "List active alerts."),
        "events": ("events:events", "List events from the hub and devices."),
        "top": ("top:top", "Show resource usage of devices or replicas."),
        "metrics": ("metrics:metrics", "Show or export sensor readings and application metrics."),
        "why": ("why:why", "Explain why a replica runs where it does."),
        "net": ("net:net", "List services and test connectivity."),
        "cost": ("cost:cost", "Show network traffic and disk writes."),
        "maintenance": ("maintenance:maintenance", "Silence a site's alerts."),
        "integrations": ("integrations:integrations", "Connect Prometheus or Home Assistant."),
    },
    "Devices and sites": {
        "node": ("node:node", "Approve, label, drain, unlock, replace or revoke devices."),
        "token": ("token:token", "Manage join tokens for new devices."),
        "site": ("site:site", "Manage a site's address, DNS, quorum and time zone."),
        "upgrade": ("upgrade:upgrade", "Upgrade edge-node or the system of devices."),
        "image": ("image:image", "Build and flash bootable firmware images."),
        "bundle": ("bundle:bundle", "Update an offline site, or create a support bundle."),
        "lab": ("lab:lab", "Run a test fleet on this machine."),
        "simulate": ("simulate:simulate", "Test a manifest against failures."),
    },
    "Set-up and access": {
        "fleet": ("fleet:fleet", "Create or recover a fleet, or show its details."),
        "hub": ("hub:hub", "Add a hub to the fleet, or restore one."),
        "context": ("context:context", "Manage and switch between fleets."),
        "key": ("key:key", "Create, unlock or lock your operator key."),
        "operator": ("operator:operator", "Manage operators and their access."),
        "deploy-key": (
            "deploy_key:deploy_key",
            "Manage the keys with which pipelines release images.",
        ),
        "root": ("root:root", "Rotate, add or remove the fleet's root keys."),
        "trust": ("fleet:trust", "Show the keys that the fleet trusts."),
        "audit": ("audit:audit", "List who signed what, and when."),
        "mqtt": ("mqtt:mqtt", "Manage read-only MQTT certificates."),
        "completion": ("completion:completion", "Print a shell completion script."),
    },
}
COMMANDS = {name: entry for group in COMMAND_GROUPS.values() for name, entry in group.items()}
# Command name → why it runs only on Linux.
LINUX_ONLY_COMMANDS = {
    "image": "it uses Linux's disk and file system tools",
    "lab": "it uses network namespaces and cgroups",
}


class LazyGroup(click.Group):
    """A click group that imports a command's module only when the command is called."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002
        """Return the command names in the order of typical use, as COMMANDS lists them."""
        return list(COMMANDS)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Return the requested command; suggest a similar name if it is unknown."""
        reason = LINUX_ONLY_COMMANDS.get(args[0])
        if reason and sys.platform != "linux" and not ctx.resilient_parsing:
            advice = "run it on a Linux machine or in a Linux virtual machine"
            raise ConfigError(f"`edgectl {args[0]}` needs Linux, because {reason}; {advice}")
        try:
            return super().resolve_command(ctx, args)
        except NoSuchCommand as error:
            raise NoSuchCommand(error.command_name, possibilities=COMMANDS, ctx=ctx) from error

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002
        """Return a command, importing its module; None for an unknown name."""
        if cmd_name not in COMMANDS:
            return None
        module, attribute = COMMANDS[cmd_name][0].split(":")
        # Imported objects stay alive, and collecting among them costs a deploy 50 ms.
        gc.disable()
        extras.import_msgspec()
        command = getattr(importlib.import_module(f"{COMMANDS_PACKAGE}.{module}"), attribute)
        gc.freeze()
        gc.enable()
        assert isinstance(command, click.Command)  # noqa: S101 - a typo in COMMANDS
        _add_examples(command, cmd_name)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        """Write the list of commands without importing any."""
        width = max(map(len, COMMANDS))
        for heading, group in COMMAND_GROUPS.items():
            with formatter.section(heading):
                formatter.write_dl([(name.ljust(width), text) for name, (_, text) in group.items()])


def _add_examples(command: click.Command, path: str) -> None:
    """End the help of a command and its subcommands with their examples."""
    if examples := EXAMPLES.get(path):
        width = max(map(len, examples))
        lines = (f"  edgectl {path} {words:{width}}  # {text}" for words, text in examples.items())
        command.epilog = "\n".join(("\b", "Examples:", *lines))  # \b keeps click from wrapping
    if isinstance(command, click.Group):
        for name, subcommand in command.commands.items():
            _add_examples(subcommand, f"{path} {name}")


@click.group(
    cls=LazyGroup, epilog=help_epilog(), context_settings={"help_option_names": ["-h", "--help"]}
)
@click.version_option(__version__, message="%(version)s")
@options.output_option
@options.context_option
@options.log_level_option
@click.pass_context
def cli(ctx: click.Context, context_name: str | None, output_as: str | None) -> None:
    """Run containers on fleets of small devices, even while the hub is down."""
    ctx.obj = GlobalOptions(context=context_name, output=output_as or options.TABLE)


def main(arguments: list[str] | None = None) -> None:
    """Run an edgectl command and exit the process.

    If ``arguments`` are given, raise `SystemExit` instead, so that the caller can continue.
    """
    debug_log.configure(None)
    code = run(lambda: cli.main(arguments, "edgectl", standalone_mode=False))
    for stream in (sys.stdout, sys.stderr):
        try:
            if stream is not None:  # Python uses None for a closed stream
                stream.flush()
        except BrokenPipeError:
            continue
        except OSError:  # the failed write was reported already
            code = code or ExitCode.FAILURE
    if arguments is None:
        # A thread may still be querying a registry. `exit` makes OpenSSL free memory
        # that the thread uses, and the process would crash instead of returning its
        # exit code.
        os._exit(code)
    sys.exit(code)


def run(command: Callable[[], object]) -> int:
    """Run a command and return its exit code; print any error as one sentence."""
    try:
        result = command()
    except click.ClickException as error:
        _with_suggestion(error).show()
        return ExitCode.USAGE
    except (KeyboardInterrupt, click.Abort) as error:
        return _report_interrupt(error)
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return ExitCode.FAILURE
    except EdgeError as error:
        _report(error, f"{error}; {HUB_DOWN_HINT}" if isinstance(error, Unreachable) else "")
        return exit_code_for(error)
    except Exception as error:  # noqa: BLE001 - report it without a traceback
        defect = f"unexpected error: {type(error).__name__}: {error}; {BUG_HINT}"
        _report(error, extras.explain_import_error(error, "cli") or defect)
        return ExitCode.FAILURE
    return result if isinstance(result, int) else ExitCode.OK


def _with_suggestion(error: click.ClickException) -> click.ClickException:
    """For a command of Docker or kubectl, suggest its equivalent instead of a similar spelling."""
    if not isinstance(error, NoSuchCommand) or error.ctx is None:
        return error
    typed = " ".join((*error.ctx.command_path.split()[1:], error.command_name))
    if meant := " or ".join(f"'edgectl {each}'" for each in suggestions.suggest_commands(typed)):
        return click.UsageError(f"No such command {typed!r}. Did you mean {meant}?", error.ctx)
    return error


def _report_interrupt(error: BaseException) -> int:
    """Report Ctrl-C, or a prompt that failed for lack of a terminal; return the exit code."""
    if isinstance(error.__context__, EOFError) and not sys.stdin.isatty():
        terminal.print_message(f"edgectl: {NO_TERMINAL_ERROR}")
        return ExitCode.FAILURE
    # A command adds a note to the interrupt if it knows what goes on. click wraps the interrupt.
    notes = getattr(error.__cause__ or error, "__notes__", ())
    effect = "; ".join(notes) or "changes that were already submitted still take effect"
    terminal.print_message(f"interrupted; {effect}")
    return ExitCode.INTERRUPTED


NO_TERMINAL_ERROR = "cannot prompt without a terminal: confirm with --yes (see --help)"
HUB_DOWN_HINT = "devices keep running without the hub; run `edgectl doctor` to diagnose"
BUG_HINT = "this is a bug in edgectl; set EDGE_DEBUG=1 for a traceback"


def _report(error: Exception, sentence: str = "") -> None:
    if os.environ.get("EDGE_DEBUG"):
        traceback.print_exception(error)
    message = f"edgectl: {sentence or error}"
    if isinstance(error, ManifestError):  # one line for each error in the user's file
        terminal.print_lines(message)
    else:
        terminal.print_message(message)


if __name__ == "__main__":
    main()
