"""Shell completion from locally cached names, without the hub or a prompt.

Imported when the user presses Tab (`edge.ctl.options.completer`). Unreadable files give
no completions.
"""

import os
from collections.abc import Callable, Iterable, Mapping

import click

from edge.ctl.home import contexts, last_seen
from edge.ctl.home.last_seen import Names
from edge.errors import EdgeError
from edge.lab import layout, state


def names(kind: str, ctx: click.Context, prefix: str) -> list[str]:
    """Return the names of a kind that begin with what was typed."""
    try:
        return sorted(name for name in KNOWN[kind](ctx) if name.startswith(prefix))
    except EdgeError:
        return []


def _cached_names(ctx: click.Context) -> Names:
    typed = (each.params.get("context_name") for each in (ctx, ctx.find_root()))
    name, _ = contexts.get(next(filter(None, typed), None))
    return last_seen.names(contexts.context_folder(name))


def _machines(ctx: click.Context) -> Iterable[str]:
    home = layout.homes(os.environ)
    name = ctx.params.get("name") or state.meant(contexts.meant(contexts.load()), home)
    lab = state.load(str(name), home)
    return [machine.name for machine in lab.machines] if lab else ()


KNOWN: Mapping[str, Callable[[click.Context], Iterable[str]]] = {
    "contexts": lambda _: contexts.load().contexts,
    "nodes": lambda ctx: _cached_names(ctx).nodes,
    "deployments": lambda ctx: _cached_names(ctx).deployments,
    "labs": lambda _: state.known(layout.homes(os.environ)),
    "machines": _machines,
}
