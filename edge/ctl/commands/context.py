"""`edgectl context`: manages the fleets that this machine knows."""

import time
from collections.abc import Iterable
from pathlib import Path

import click
import msgspec

from edge import names, tls
from edge.ctl.fleet.fleet import PORT
from edge.ctl.home import contexts, last_seen
from edge.ctl.home.contexts import Context
from edge.ctl.hub import web
from edge.ctl.hub.api import Hub
from edge.ctl.options import Chosen, completed, shared
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import first_call
from edge.errors import ConfigError


@click.group()
def context() -> None:
    """Manage and switch between fleets."""


@context.command("list")
@shared
def list_contexts(opts: Chosen) -> None:
    """List contexts; * marks the current one."""
    stored = contexts.load()
    rows = [
        {
            "name": name,
            "current": name == stored.current,
            "fleet": each.fleet,
            "hub": each.hub,
        }
        for name, each in sorted(stored.contexts.items())
    ]
    if opts.is_json:
        terminal.show(opts.data(rows))
        return
    lines = (
        ("*" if name == stored.current else "", name, each.fleet, each.hub)
        for name, each in sorted(stored.contexts.items())
    )
    terminal.show(tables.table(("", "NAME", "FLEET", "HUB"), lines))


@context.command()
@click.argument("name", shell_complete=completed("contexts"))
def use(name: str) -> None:
    """Switch to context NAME."""
    contexts.use(name)
    if (selected := contexts.meant(contexts.load())) != name:
        terminal.tell(f"warning: {contexts.CHOICE}={selected} overrides this; unset it")
        return
    terminal.tell(f"switched to context {name}")


@context.command()
@shared
def show(opts: Chosen) -> None:
    """Show the current context and where its files are."""
    name, current = contexts.get(opts.context)
    folder = contexts.context_folder(name)
    row = {
        "name": name,
        "fleet": current.fleet,
        "root": current.anchor,
        "hub": current.hub,
        "insecure_registries": current.insecure_registries,
        "folder": str(folder),
    }
    if opts.is_json:
        terminal.show(opts.data(row))
        return
    for key, value in row.items():
        text = ", ".join(value) if isinstance(value, tuple) else value
        terminal.show(f"{key:20} {text or tables.NOTHING}")


@context.command()
@click.argument("name", shell_complete=completed("contexts"))
@click.option("--yes", is_flag=True, help="Skip confirmation.")
def remove(name: str, *, yes: bool) -> None:
    """Delete context NAME and its keys.

    A fleet cannot be changed any more once its root key is lost.
    """
    contexts.get(name)
    if not yes:
        click.confirm(
            f"Permanently delete context {name} and its keys?", abort=True, err=True
        )
    contexts.remove(name)
    terminal.tell(f"removed {name}")


@context.command()
@click.argument("name")
@click.option("--fleet", required=True, help="The fleet's name.")
@click.option("--hub", "url", required=True, metavar="URL", help="https://host:port")
@click.option("--root", required=True, help="Fingerprint from `edgectl fleet show`.")
def add(name: str, fleet: str, url: str, root: str) -> None:
    """Add a fleet that was created on another machine.

    Only the root fingerprint is trusted. To sign here, create a key with `edgectl key
    make` and add it with the fleet's root key (`edgectl operator add`).
    """
    if not names.is_name(fleet):
        raise ConfigError(f"cannot name a fleet {fleet!r}: use {names.NAME_RULE}")
    address = web.address(url, port=PORT)
    added = Context(fleet=fleet, anchor=root, hub=str(address))
    with first_call(), web.Connection(address, tls.unverified_context()) as connection:
        envelopes = Hub(connection).trust_since(0)
    folder = contexts.create_context(name, added)
    try:
        _init_trust_store(folder, added, envelopes)
    except BaseException:
        contexts.remove(name)
        raise
    contexts.use(name)
    terminal.tell(f"switched to context {name}")


def _init_trust_store(folder: Path, added: Context, envelopes: Iterable[bytes]) -> None:
    """Create the trust store from the chain that the root fingerprint verifies."""
    store = last_seen.load(folder, added.fleet, added.anchor)
    for data in envelopes:
        verdict = store.take(data, time.time())
        last_seen.demand(verdict, f"the trust document of {added.hub}")
    if store.ledger.trust is None:
        raise ConfigError(f"cannot add the fleet: {added.hub} was not adopted yet")
    store.save()


@context.command("insecure-registry")
@click.argument("registry")
@click.option("--remove", "is_removal", is_flag=True, help="Require TLS again.")
@shared
def insecure_registry(opts: Chosen, registry: str, *, is_removal: bool) -> None:
    """Access REGISTRY (host:port) without TLS.

    This applies to this context only.
    """
    name, current = contexts.get(opts.context)
    others = set(current.insecure_registries) - {registry}
    registries = tuple(sorted(others if is_removal else others | {registry}))
    contexts.change(
        name, msgspec.structs.replace(current, insecure_registries=registries)
    )
