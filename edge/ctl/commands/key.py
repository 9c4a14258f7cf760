"""`edgectl key`: creates the operator's key and unlocks it in the key agent."""

import shlex

import click

from edge.ctl.fleet.fleet import OPERATOR_KEY, open_fleet
from edge.ctl.home import agent, keys
from edge.ctl.home.keyring import HELD_MAX
from edge.ctl.options import DURATION, Chosen, shared
from edge.ctl.output import tables, terminal
from edge.ctl.standby import server
from edge.errors import ConfigError

HOLD_FOR = 8 * 3600.0  # a working day


@click.group()
def key() -> None:
    """Create, unlock or lock your operator key."""


@key.command()
@click.option(
    "--for",
    "hold_for",
    type=DURATION,
    default=HOLD_FOR,
    help="How long to keep it unlocked (default: 8h).",
)
@shared
def unlock(opts: Chosen, hold_for: float) -> None:
    """Keep your key unlocked in the key agent for a while."""
    if not 0 < hold_for <= HELD_MAX:
        raise ConfigError(f"cannot unlock a key for {hold_for:g} s: the limit is 7d")
    with open_fleet(opts.context) as fleet:
        operator_key, seeds = keys.unlock(fleet.folder / OPERATOR_KEY)
    agent.hold(operator_key.name, seeds, hold_for)
    server.begin()
    hours = hold_for / 3600
    terminal.tell(f"unlocked the key of {operator_key.name} for {hours:.3g} hours")


@key.command()
def lock() -> None:
    """Remove all keys from the key agent now."""
    was_running = agent.lock()
    server.end()
    terminal.tell("locked" if was_running else "nothing was unlocked")


@key.command("list")
@shared
def list_keys(opts: Chosen) -> None:
    """List the unlocked keys and their remaining time."""
    held = agent.shown()
    if opts.is_json:
        fields = ("name", "public", "left")
        terminal.show(opts.data([tables.picked(each, fields) for each in held]))
        return
    rows = ((each.name, each.public, f"{each.left / 3600:.1f}h") for each in held)
    terminal.show(tables.table(("NAME", "KEY", "EXPIRES IN"), rows))


@key.command()
@click.option("--name", required=True, help="Your operator name.")
@click.option("--no-passphrase", is_flag=True, help="Store the key unencrypted.")
@shared
def make(opts: Chosen, name: str, *, no_passphrase: bool) -> None:
    """Create an operator key, to be added with `edgectl operator add`."""
    with open_fleet(opts.context) as fleet:
        path = fleet.folder / OPERATOR_KEY
    if path.exists():
        raise ConfigError(f"cannot create a key: {path} already exists")
    passphrase = None if no_passphrase else keys.new_passphrase("the operator key")
    created = keys.make("operator", name, passphrase)
    keys.write(path, created)
    terminal.tell("on the machine with the root key, run:")
    options = f"--key={created.public} --seal={created.seal}"
    terminal.show(f"edgectl operator add {shlex.quote(name)} {options}")
