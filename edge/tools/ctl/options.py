"""Global options and the parameter types that commands share.

``-o json``, ``--context`` and ``--log-level`` may come before or after the command name.
"""

import functools
import re
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Concatenate, NamedTuple
lazy from datetime import UTC, datetime, tzinfo

import click
from click import Context, Parameter
lazy from msgspec.structs import replace

from edge.tools.ctl.output import terminal
from edge.util import debug_log, text_utils
from edge.util.units import DURATION_PATTERN, parse_seconds
lazy from edge import names
lazy from edge.tools.ctl import complete
lazy from edge.tools.ctl.compose.selection import ComposeOptions
lazy from edge.tools.ctl.output import tables

DURATION_MAX = 1e12  # seconds
OUTPUT_FORMATS = TABLE, WIDE, JSON, YAML = "table", "wide", "json", "yaml"
GLOBAL_OPTIONS = frozenset({"-o", "--output", "--context", "--log-level"})


class DefaultCommandGroup(click.Group):
    """A group that runs its first command unless the arguments name another."""

    def parse_args(self, ctx: Context, args: list[str]) -> list[str]:
        """Move the command's name to the front, or insert that of the default command."""
        at = 0
        while at < len(args) and args[at].partition("=")[0] in GLOBAL_OPTIONS:
            at += 1 if "=" in args[at] else 2
        if at < len(args) and args[at] in self.commands:
            args = [args[at], *args[:at], *args[at + 1 :]]
        elif not (ctx.resilient_parsing or args in (["-h"], ["--help"])):
            args = [next(iter(self.commands)), *args]
        return super().parse_args(ctx, args)


class GlobalOptions(NamedTuple):
    """The values of ``--context`` and ``--output``."""

    context: str | None = None
    output: str = TABLE

    @property
    def is_json(self) -> bool:
        """Return whether the output is machine-readable: JSON or YAML."""
        return self.output in {JSON, YAML}

    @property
    def is_wide(self) -> bool:
        """Return whether ``-o wide`` asks for extra columns."""
        return self.output == WIDE

    def format_data(self, value: object) -> str:
        """Format a value as JSON or YAML."""
        return tables.to_yaml(value) if self.output == YAML else tables.to_json(value)

    def print_result(self, data: object, text: str) -> None:
        """Print ``data`` as JSON or YAML if ``--output`` asks for that, or else ``text``."""
        terminal.print_data(self.format_data(data) if self.is_json else text)

    def print_json(self, data: object) -> None:
        """Print ``data`` as JSON or YAML if ``--output`` asks for that, or else nothing."""
        if self.is_json:
            terminal.print_data(self.format_data(data))

    def print_table(self, data: object, head: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
        """Print ``data`` as JSON or YAML if ``--output`` asks for that, or else a table."""
        self.print_result(data, tables.format_table(head, rows))

    def format_stream_item(self, value: object) -> str:
        """Format one item of streamed output as a line of JSON, or as a YAML list item."""
        return tables.to_yaml_item(value) if self.output == YAML else tables.to_json_line(value)


class DurationParam(click.ParamType[float]):
    """A duration such as ``90s``, ``24h`` or ``365d``, converted to seconds."""

    name = "duration"

    def __init__(self, *, is_lifetime: bool = False) -> None:
        """With ``is_lifetime``, a duration of zero is rejected."""
        self._is_lifetime = is_lifetime

    def convert(self, value: object, param: Parameter | None, ctx: Context | None) -> float:
        """Return seconds, or fail with a usage error."""
        if isinstance(value, int | float):
            return float(value)
        text = str(value)
        seconds = parse_seconds(text) if re.fullmatch(DURATION_PATTERN, text) else None
        if seconds is None or seconds > DURATION_MAX:
            self.fail(f"{value!r} is not a duration; use 90s, 15m, 1h30m or 365d", param, ctx)
        if self._is_lifetime and not seconds:
            self.fail(f"{value!r} must be more than zero, such as 24h", param, ctx)
        return seconds


DURATION_PARAM = DurationParam()
LIFETIME_PARAM = DurationParam(is_lifetime=True)


class ParsedParam[ParsedT](click.ParamType[ParsedT]):
    """A click parameter type whose text is parsed by a function."""

    def __init__(self, name: str, parse: Callable[[str], ParsedT]) -> None:
        """``name`` appears in ``--help``; ``parse`` raises `click.BadParameter` on bad input."""
        self.name = name
        self._parse = parse

    def convert(self, value: object, param: Parameter | None, ctx: Context | None) -> ParsedT:  # noqa: ARG002
        return self._parse(str(value))


def _parse_name(text: str) -> str:
    if not names.is_name(text):
        raise click.BadParameter(f"{text!r} is not a valid name; use {names.NAME_RULE}")
    return text


def _parse_selector(text: str) -> dict[str, str]:
    """Parse a label selector such as ``role=sensor,floor=2``."""
    pairs = [each.partition("=") for each in text.split(",")]
    if not all(key and equals for key, equals, _ in pairs):
        raise click.BadParameter(f"{text!r} is not a selector such as role=sensor")
    return {key: wanted for key, _, wanted in pairs}


def _parse_time(text: str) -> float:
    return to_timestamp(_parse_local_time(text))


def to_timestamp(value: float | datetime, zone: tzinfo | None = None) -> float:
    """Resolve a `LOCAL_TIME_PARAM`. A time without an offset is in ``zone``, by default UTC."""
    if not isinstance(value, datetime):
        return value
    return value.replace(tzinfo=value.tzinfo or zone or UTC).timestamp()


def _parse_local_time(text: str) -> float | datetime:
    if re.fullmatch(DURATION_PATTERN, text):
        return time.time() - DURATION_PARAM.convert(text, None, None)
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        advice = "use an age such as 7d, or a time such as 2027-01-31 or 2027-01-31T14:00"
        raise click.BadParameter(f"{text!r} is not a time; {advice}") from None


def _parse_age(text: str) -> float:
    """Return how many seconds ago a time was, for data of sites that may have several zones."""
    if re.fullmatch(DURATION_PATTERN, text):
        return DURATION_PARAM.convert(text, None, None)
    value = _parse_local_time(text)
    if isinstance(value, datetime) and value.tzinfo is None:
        advice = f"add an offset, or Z for UTC: {value.isoformat()}Z"
        raise click.BadParameter(f"{text!r} has no time zone; {advice}")
    age = time.time() - to_timestamp(value)
    if age < 0:
        raise click.BadParameter(f"{text!r} is in the future")
    return age


AGE_PARAM = ParsedParam("time", _parse_age)
TIME_PARAM = ParsedParam("time", _parse_time)
LOCAL_TIME_PARAM = ParsedParam("time", _parse_local_time)
NAME_PARAM = ParsedParam("name", _parse_name)
SELECTOR_PARAM = ParsedParam("key=value", _parse_selector)


def make_shell_completer(kind: str) -> Callable[..., list[str]]:
    """Return click's shell completion callback for one kind of name, such as ``nodes``."""

    def ask(ctx: Context, _: Parameter, prefix: str) -> list[str]:
        return complete.matching_names(kind, ctx, prefix)

    return ask


def _single_site(_context: Context, _parameter: Parameter, sites: tuple[str, ...]) -> str:
    if len(set(sites)) > 1:  # click would silently use the last one
        raise click.BadParameter("name one site, and repeat the command for the others")
    return sites[0] if sites else ""


site_option = click.option(
    "--site",
    type=NAME_PARAM,
    multiple=True,
    callback=_single_site,
    metavar="SITE",
    help="Only this site.",
)
COMPLETE_NODES = make_shell_completer("nodes")
COMPLETE_DEPLOYMENTS = make_shell_completer("deployments")
output_option = click.option(
    "-o", "--output", "output_as", type=click.Choice(OUTPUT_FORMATS), help="Output format."
)
log_level_option = click.option(
    "--log-level",
    type=click.Choice(debug_log.LEVELS),
    expose_value=False,
    callback=lambda _ctx, _param, level: debug_log.configure(level) if level else None,
    help=debug_log.LOG_LEVEL_OPTION_HELP,
)
"""``--log-level``, which configures logging as soon as click parses it."""
yes_option = click.option("--yes", is_flag=True, help="Skip confirmation.")
unneeded_yes_option = click.option(
    "--yes", is_flag=True, expose_value=False, help="Has no effect: this command does not ask."
)


def _shorten_note(_context: Context, _option: Parameter, note: str) -> str:
    """Shorten a revision's note, which is often a whole commit message, to one line."""
    text = text_utils.replace_unprintable(" ".join(note.split()))
    return text_utils.truncate(text, NOTE_MAX_CHARACTERS)


NOTE_MAX_CHARACTERS = 256
note_option = click.option(
    "--note",
    default="",
    callback=_shorten_note,
    help="Text that is shown with the revision, such as a commit.",
)
allow_unplaced_option = click.option(
    "--allow-unplaced", is_flag=True, help="Succeed even if some replicas cannot be scheduled."
)
leave_data_option = click.option(
    "--leave-data",
    "leaves_data",
    is_flag=True,
    help="Let replicas start without their data, which is not deleted.",
)
deployment_argument = click.argument("name", shell_complete=COMPLETE_DEPLOYMENTS)
as_written_option = click.option(
    "--as-written", is_flag=True, help="Use the manifest's images instead of released ones."
)
context_option = click.option(
    "--context",
    "context_name",
    metavar="NAME",
    shell_complete=make_shell_completer("contexts"),
    help="Context (fleet) to use.",
)


def global_options[**Params](
    command: Callable[Concatenate[GlobalOptions, Params], int | None],
) -> Callable[..., int | None]:
    """Add ``-o``, ``--context`` and ``--log-level`` to a click command.

    The command receives a `GlobalOptions` as its first argument. If it returns a number, that is
    the exit code of `edgectl`.
    """

    @output_option
    @context_option
    @log_level_option
    @click.pass_context
    @functools.wraps(command)
    def run(ctx: Context, /, *args: Params.args, **kwargs: Params.kwargs) -> int | None:
        parent = ctx.find_object(GlobalOptions) or GlobalOptions()
        opts = GlobalOptions(
            context=str(name) if (name := kwargs.pop("context_name")) else parent.context,
            output=str(kwargs.pop("output_as") or parent.output),
        )
        return command(opts, *args, **kwargs)

    return run


def scope_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--scope`` and ``--fleet-wide``. The command receives ``scope``: a name, "" or None."""

    @click.option("--scope", metavar="NAME", help="Hand over to this operator scope, with secrets.")
    @click.option("--fleet-wide", is_flag=True, help="Take back from an operator scope.")
    @functools.wraps(command)
    def run(*args: object, scope: str | None, fleet_wide: bool, **rest: object) -> object:
        if scope == "" or (scope and fleet_wide):  # "" may be an unset shell variable
            raise click.UsageError("use either --scope with a name, or --fleet-wide")
        return command(*args, scope="" if fleet_wide else scope, **rest)

    return run


def build_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--build`` and the other build options. The command receives them as ``compose``."""

    @click.option(
        "--build",
        is_flag=True,
        help="Build even if a Compose service has an image, or images.lock pins the build.",
    )
    @click.option("--no-cache", is_flag=True, help="Build without the builder's cache.")
    @click.option("--pull", is_flag=True, help="Pull the base images of builds again.")
    @click.option(
        "--allow-outside-builds",
        is_flag=True,
        help="Let a folder's builds read untracked files outside it.",
    )
    @functools.wraps(command)
    def run(
        *args: object,
        build: bool,
        no_cache: bool,
        pull: bool,
        allow_outside_builds: bool,
        **rest: object,
    ) -> object:
        compose = ComposeOptions(
            prefers_build=build,
            no_cache=no_cache,
            pull=pull,
            allows_outside_builds=allow_outside_builds,
        )
        return command(*args, compose=compose, **rest)

    return run


def compose_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the Compose options (``-f``, ``--profile``, ``--on`` and others) to a click command.

    The command receives them as one argument, ``compose``.
    """

    @click.option(
        "-f",
        "--file",
        "compose_files",
        multiple=True,
        metavar="FILE",
        help="A Compose file to merge onto the earlier ones; repeatable.",
    )
    @click.option(
        "--env-file",
        "env_files",
        multiple=True,
        metavar="FILE",
        help="Read Compose variables from this file instead of .env; repeatable.",
    )
    @click.option(
        "--profile", "profiles", multiple=True, help="Include a Compose profile; repeatable."
    )
    @click.option(
        "--without", multiple=True, metavar="SERVICE", help="Omit a Compose service; repeatable."
    )
    @click.option(
        "--on",
        "node",
        default="",
        shell_complete=COMPLETE_NODES,
        metavar="NODE",
        help="Run all workloads on this device.",
    )
    @build_options
    @functools.wraps(command)
    def run(  # noqa: PLR0913 - one parameter for each option
        *args: object,
        compose: ComposeOptions,
        compose_files: Iterable[str],
        env_files: Iterable[str],
        profiles: Iterable[str],
        without: Iterable[str],
        node: str,
        as_written: bool = False,
        **rest: object,
    ) -> object:
        compose = replace(
            compose,
            profiles=frozenset(profiles),
            without=frozenset(without),
            node=node,
            is_as_written=as_written,
            more_files=tuple(compose_files),
            env_files=tuple(env_files),
        )
        return command(*args, compose=compose, **rest)

    return run
