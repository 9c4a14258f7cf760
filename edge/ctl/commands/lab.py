"""``edgectl lab``: a whole fleet on this machine, with faults at hand."""

import os
import sys
from pathlib import Path

import click

from edge.ctl.commands import lab_dashboard
from edge.ctl.commands.lab_fleet import LabFleet, check_context
from edge.ctl.home import contexts
from edge.ctl.options import Chosen, completed, shared
from edge.ctl.output import terminal
from edge.errors import LabMissing
from edge.lab import layout, state
from edge.lab.faults import HOG_FOR
from edge.lab.network import cables
from edge.lab.network.filters import Direction
from edge.lab.registry import images
from edge.lab.substrate import Substrate

NAME_OPTION = click.option(
    "--name",
    shell_complete=completed("labs"),
    help="Which lab (the current context's, or the only one).",
)
EXACT_NAME_OPTION = click.option(
    "--name",
    default=layout.DEFAULT_NAME,
    shell_complete=completed("labs"),
    help="Which lab (lab); several may be up.",
)
MACHINE = click.argument("machine", shell_complete=completed("machines"))


@click.group()
def lab() -> None:
    """Bring up a fleet on this machine, break parts of it, and remove it."""


@lab.command()
@EXACT_NAME_OPTION
@click.option("--nodes", type=int, help="How many devices (default 3).")
@click.option("--site", "sites", help="Devices by site, such as a:3,b:2.")
@click.option("--subnet", help="A private /24 (one that is free).")
@click.option("--hubs", type=int, help="How many hubs, of which one leads (default 1).")
@click.option(
    "--database",
    type=click.Choice(("sqlite", "postgresql")),
    help="What hubs keep the fleet in (sqlite, if there is one hub).",
)
@click.option(
    "--broker",
    type=click.Choice(("mosquitto", "cluster")),
    help="The hub's own (default), or two machines with ejabberd.",
)
@click.option("--no-dashboard", is_flag=True, help="Serve no pages to a browser.")
@shared
def up(  # noqa: PLR0913 - what a lab may have
    chosen: Chosen,
    *,
    name: str,
    nodes: int | None,
    sites: str | None,
    subnet: str | None,
    hubs: int | None,
    database: str | None,
    broker: str | None,
    no_dashboard: bool,
) -> None:
    """Bring up a lab; its context becomes the current one.

    From then on the other commands mean this lab, unless --name says another. A lab
    that is there gets back what it lost, and stays as it was made.
    """
    before = state.load(name, _home())
    places = layout.parse_places(nodes, sites)
    if before and nodes is None and sites is None:
        places = before.places
    if subnet is None:
        subnet = str(before.subnet) if before else _free_subnet()
    servers = layout.parse_servers(1 if hubs is None else hubs, database, broker)
    if before and not (hubs or database or broker):
        servers = before.servers
    wanted = layout.plan(name, subnet, places, _home(), servers)
    check_context(wanted)
    fleet = LabFleet(Substrate(wanted), _say)
    fleet.up(has_dashboard=not no_dashboard)
    _show(chosen, fleet)


@lab.command()
@EXACT_NAME_OPTION
def down(name: str) -> None:
    """Remove a lab and all traces of it, also after a crash.

    Unlike the other commands this one does not guess: without --name it removes the
    lab called `lab`.
    """
    others = [each for each in state.known(_home()) if each != name]
    recovered = state.recover(name, _home())
    LabFleet(Substrate(recovered), _say).down()
    kept = f"; others stay: {', '.join(others)} (see --name)" if others else ""
    _say(f"lab {name} is removed{kept}")


@lab.command()
@NAME_OPTION
@shared
def status(chosen: Chosen, name: str | None) -> None:
    """Show the machines of a lab and what is true of them."""
    _show(chosen, _fleet(name or chosen.context))


@lab.command()
@NAME_OPTION
@MACHINE
def kill(machine: str, name: str | None) -> None:
    """Take a machine's power: link first, then every process and all its memory."""
    _fleet(name).substrate.kill(machine)
    _say(f"{machine} has no power")


@lab.command()
@NAME_OPTION
@MACHINE
def boot(machine: str, name: str | None) -> None:
    """Give a machine its power back."""
    _fleet(name).boot(machine)
    _say(f"{machine} boots")


@lab.command()
@NAME_OPTION
@MACHINE
def start(machine: str, name: str | None) -> None:
    """Start a machine's program again if it ended, as its init would."""
    _fleet(name).start(machine)


@lab.command()
@NAME_OPTION
@MACHINE
def cut(machine: str, name: str | None) -> None:
    """Pull a machine's cable."""
    _fleet(name).substrate.cut(machine)
    _say(f"{machine} is cut off")


@lab.command()
@NAME_OPTION
@click.argument("machine", default="", shell_complete=completed("machines"))
def heal(machine: str, name: str | None) -> None:
    """End every fault of a machine, or of the whole lab; power is `boot`'s."""
    _fleet(name).heal(machine or None)
    _say(f"{machine or 'every machine'} is connected")


@lab.command()
@NAME_OPTION
@MACHINE
@click.argument("share")
def loss(machine: str, share: str, name: str | None) -> None:
    """Lose a share of a machine's packets each way, such as 20%."""
    _fleet(name).substrate.lose(machine, layout.parse_percent(share))
    _say(f"{machine} loses {share} of its packets")


@lab.command()
@NAME_OPTION
@MACHINE
@click.argument("direction", type=click.Choice(["in", "out"]))
def oneway(machine: str, direction: Direction, name: str | None) -> None:
    """Drop all that a machine sends (out), or all it would receive (in)."""
    _fleet(name).faults.one_way(machine, direction)
    way = {"in": f"nothing reaches {machine}", "out": f"nobody hears {machine}"}
    _say(way[direction])


@lab.command()
@NAME_OPTION
@MACHINE
@click.argument("span")
def delay(machine: str, span: str, name: str | None) -> None:
    """Hold up a machine's packets each way, such as 50ms-250ms; 0 ends it."""
    _fleet(name).faults.delay(machine, *layout.parse_delay(span))
    _say(f"{machine} is {span} late")


@lab.command()
@NAME_OPTION
@click.argument("groups", nargs=-1, required=True)
def partition(groups: tuple[str, ...], name: str | None) -> None:
    """Divide machines into groups that do not reach each other, such as n1,n2 n3."""
    _fleet(name).faults.partition(layout.parse_groups(groups))
    _say(f"divided: {' | '.join(groups)}; who is in no group reaches all")


@lab.command()
@NAME_OPTION
@MACHINE
def freeze(machine: str, name: str | None) -> None:
    """Stop a machine's program (SIGSTOP); its containers run on."""
    _fleet(name).freeze(machine)
    _say(f"{machine} is frozen")


@lab.command()
@NAME_OPTION
@MACHINE
def thaw(machine: str, name: str | None) -> None:
    """Let a machine's frozen program go on (SIGCONT)."""
    _fleet(name).thaw(machine)
    _say(f"{machine} goes on")


@lab.command()
@NAME_OPTION
@MACHINE
@click.option("--loops", default=2, help="How many processes (default 2).")
@click.option("--for", "seconds", default=HOG_FOR, help="Seconds (default 30).")
def hog(machine: str, loops: int, seconds: float, name: str | None) -> None:
    """Keep processors busy from a machine for a while."""
    _fleet(name).faults.hog(machine, loops, seconds)
    _say(f"{machine} is busy for {seconds:g} s")


@lab.command("exec", context_settings={"allow_interspersed_args": False})
@NAME_OPTION
@MACHINE
@click.argument("command", nargs=-1, type=click.UNPROCESSED, required=True)
def execute(machine: str, command: tuple[str, ...], name: str | None) -> None:
    """Run a command on a machine; `podman` there is the machine's own.

    What follows the machine's name belongs to the command.
    """
    behind, command = own_option(command)
    words = _fleet(behind or name).command(machine, command)
    sys.stdout.flush()
    os.execvp(words[0], words)  # noqa: S606 - becomes the command


@lab.command()
@NAME_OPTION
@click.argument("folder", type=click.Path(path_type=Path, exists=True))
@click.argument("image")
@click.option("--command", "words", multiple=True, help="What it runs, word by word.")
def image(folder: Path, image: str, words: tuple[str, ...], name: str | None) -> None:
    """Build an image from a root file system folder and push it to the registry."""
    settings = images.Settings(command=words) if words else images.Settings()
    click.echo(images.build(_fleet(name).lab, folder, image, settings))


def own_option(words: tuple[str, ...]) -> tuple[str | None, tuple[str, ...]]:
    """Return the lab's name where it stands before the command, and the command.

    `--name` may follow the machine in every other command, and no program is called so.
    """
    name = None
    if words[0] == "--name" and len(words) > 1:
        name, words = words[1], words[2:]
    elif words[0].startswith("--name="):
        name, words = words[0].partition("=")[2], words[1:]
    if words[:1] == ("--",):
        words = words[1:]
    if not words:
        raise click.UsageError("Missing argument 'COMMAND...'.")
    return name, words


def _home() -> Path:
    return layout.homes(os.environ)


def _free_subnet() -> str:
    """Return one that neither this machine nor another lab of it uses.

    A lab that is down since a reboot has no route, and comes back with its own.
    """
    others = state.subnets(_home())
    return layout.free_subnet([*others, *(network for _, network in cables.routes())])


def _fleet(name: str | None) -> LabFleet:
    if name is None:
        chosen = click.get_current_context().find_object(Chosen) or Chosen()
        name = state.meant(chosen.context or contexts.meant(contexts.load()), _home())
    found = state.load(name, _home())
    if found is None:
        raise LabMissing(f"cannot find lab {name}: bring it up with `edgectl lab up`")
    return LabFleet(Substrate(found), _say)


def _show(chosen: Chosen, fleet: LabFleet) -> None:
    if chosen.is_json:
        terminal.show(chosen.data(fleet.status()))
        return
    shown = fleet.lab
    click.echo(f"lab {shown.name}  hub {fleet.hub_url}  registry {shown.registry}")
    if link := lab_dashboard.link(shown):
        click.echo(f"in your browser  {link}  (good once; `lab status` has the next)")
    troubles = fleet.troubles()
    for condition in fleet.substrate.conditions():
        machine = condition.machine
        power = "on" if condition.powered else "off"
        cable = "connected" if condition.connected else "cut"
        lost = f"  loses {condition.loss:g}%" if condition.loss else ""
        click.echo(
            f"  {machine.name:<8} {machine.address:<14} {machine.site or '-':<12} "
            f"power {power:<4} {cable}{lost}"
            + "".join(f"  {trouble}" for trouble in troubles[machine.name])
        )


def _say(sentence: str) -> None:
    click.echo(f"lab: {sentence}", err=True)
