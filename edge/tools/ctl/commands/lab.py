"""`edgectl lab`: runs a test fleet on this machine, with fault injection."""

import os
import sys
from dataclasses import replace
from pathlib import Path

import click

from edge.errors import LabError, LabMissing
from edge.tools.ctl.home import contexts
from edge.tools.ctl.lab import lab_dashboard
from edge.tools.ctl.lab.lab_fleet import LabFleet, check_context_name_free
from edge.tools.ctl.options import GlobalOptions, global_options, make_shell_completer
from edge.tools.ctl.output import terminal
from edge.tools.lab import device_faults, layout, state
from edge.tools.lab.board import cgroups
from edge.tools.lab.controller import LabController
from edge.tools.lab.device_faults import DeviceFault
from edge.tools.lab.faults import CPU_HOG_SECONDS
from edge.tools.lab.network import switch
from edge.tools.lab.network.filters import TrafficDirection
from edge.tools.lab.registry import images
from edge.tools.lab.servers.squid import ProxyFault

NAME_OPTION = click.option(
    "--name",
    shell_complete=make_shell_completer("labs"),
    help="Lab name (default: the lab of the current context, or the only lab).",
)
NAME_OPTION_WITH_DEFAULT = click.option(
    "--name",
    default=layout.DEFAULT_LAB_NAME,
    shell_complete=make_shell_completer("labs"),
    help="Lab name (default: lab); several labs can run at once.",
)
NO_APPROVE_OPTION = click.option(
    "--no-approve", is_flag=True, help="Leave new devices unapproved, as in a real fleet."
)
MACHINE_ARGUMENT = click.argument("machine", shell_complete=make_shell_completer("machines"))


@click.group()
def lab() -> None:
    """Run a test fleet on this machine and inject faults."""


@lab.command()
@NAME_OPTION_WITH_DEFAULT
@click.option("--nodes", type=int, help="Number of devices (default: 3).")
@click.option(
    "--site", "sites", multiple=True, help="Number of devices at each site, such as a:3,b:2."
)
@click.option("--subnet", help="The lab's private /24 subnet (default: a free one).")
@click.option("--hubs", type=int, help="Number of hub instances (default: 1).")
@click.option(
    "--database",
    type=click.Choice(("sqlite", "postgresql")),
    help="The hubs' database (default: sqlite for one hub).",
)
@click.option(
    "--broker",
    type=click.Choice(("mosquitto", "cluster")),
    help="MQTT broker: Mosquitto (default), or a two-machine ejabberd cluster.",
)
@click.option(
    "--profile",
    type=click.Choice(layout.PROFILES),
    help="disk: give each device a disk of its own, for `lab break`. "
    "board: also limit it like a small board, with slow cores, 400 MiB and a slow disk.",
)
@click.option(
    "--proxy",
    "proxied_site",
    metavar="SITE",
    help="Put this site behind an HTTP proxy (Squid), and block its other ways out.",
)
@click.option(
    "--encrypt", is_flag=True, help="Encrypt the devices' disks; this implies --profile disk."
)
@click.option("--no-dashboard", is_flag=True, help="Do not start the dashboard.")
@NO_APPROVE_OPTION
@global_options
def up(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    *,
    name: str,
    nodes: int | None,
    sites: tuple[str, ...],
    subnet: str | None,
    hubs: int | None,
    database: str | None,
    broker: str | None,
    profile: str | None,
    proxied_site: str | None,
    encrypt: bool,
    no_dashboard: bool,
    no_approve: bool,
) -> None:
    """Start a lab (a test fleet on this machine) and switch to its context.

    Other commands then use this lab, unless --name selects another. If the lab already exists, its
    stopped machines and programs are restarted and its layout is kept. New devices are approved.

    Set EDGE_NODE_UPLINK to choose the devices' bandwidth profile; the lab remembers it.
    """
    existing = state.load_lab(name, _home())
    node_specs = layout.parse_nodes(nodes, ",".join(sites))
    if existing and nodes is None and not sites:
        node_specs = existing.node_specs
    if subnet is None:
        subnet = str(existing.subnet) if existing else _free_subnet()
    servers = layout.parse_server_options(1 if hubs is None else hubs, database, broker)
    if existing and not (hubs or database or broker):
        servers = existing.servers
    planned = layout.build_lab_layout(name, subnet, node_specs, _home(), servers)
    if existing:
        planned = replace(planned, client_specs=existing.client_specs)
        profile = profile or existing.profile
        proxied_site = proxied_site or existing.proxied_site
        encrypt = encrypt or existing.is_encrypted
    if encrypt:
        profile = profile or layout.DISK_PROFILE
    planned = replace(planned, profile=profile, is_encrypted=encrypt)
    if proxied_site:
        planned = layout.put_behind_proxy(planned, proxied_site)
    check_context_name_free(planned)
    fleet = LabFleet(LabController(planned), _log)
    fleet.up(has_dashboard=not no_dashboard, should_approve=not no_approve)
    if profile == layout.BOARD_PROFILE:
        _warn_if_host_is_busy(planned.nodes[0])
    _show(opts, fleet)


@lab.command()
@NAME_OPTION_WITH_DEFAULT
def down(name: str) -> None:
    """Remove a lab completely, even after a crash.

    Unlike the other lab commands, this one ignores the current context: without --name
    it removes the lab called `lab`.
    """
    others = [each for each in state.list_labs(_home()) if each != name]
    LabFleet(LabController(state.layout_of_crashed_lab(name, _home())), _log).down()
    remaining = f"; other labs remain: {', '.join(others)} (see --name)" if others else ""
    _log(f"lab {name} is removed{remaining}")


@lab.command()
@NAME_OPTION
@global_options
def status(opts: GlobalOptions, name: str | None) -> None:
    """Show a lab's machines, with their state and active faults."""
    _show(opts, _fleet(name or opts.context))


@lab.command()
@NAME_OPTION
@click.option(
    "--site", help="The machine's site; a device may start a new one (default: the only site)."
)
@click.option("--client", is_flag=True, help="Add a machine that is not part of the fleet.")
@click.option(
    "--join",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Enrol with this file from `edgectl token create`, at its site.",
)
@NO_APPROVE_OPTION
def add(
    *, name: str | None, site: str | None, client: bool, join: Path | None, no_approve: bool
) -> None:
    """Add a device or a client to a lab, and print its name.

    A device enrols and is approved before the command ends. A client (c1, c2, ...) is on the
    devices' LAN, like a till or a sensor: use `lab exec` to run programs on it, and `lab partition`
    to separate sites.
    """
    if join and (site or client):
        raise click.UsageError("--join cannot be combined with --site or --client")
    machine = _fleet(name).add(site, is_client=client, should_approve=not no_approve, join=join)
    _log(f"{machine.name} is at site {machine.site}, with the address {machine.address}")
    click.echo(machine.name)


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
@click.option(
    "--join",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Enrol with this file from `edgectl node replace`, and print the new device's ID.",
)
@NO_APPROVE_OPTION
def wipe(machine: str, name: str | None, join: Path | None, *, no_approve: bool) -> None:
    """Erase a lab device's disk, and enrol it again under its name.

    The device loses its keys, images and volumes, and its injected faults end. It joins like new
    hardware, through `edgectl token create --replaces`, so the hub must be reachable. It is
    approved, except with --join, where `edgectl node replace` does that.
    """
    device = _fleet(name).wipe(machine, join, should_approve=not no_approve)
    _log(f"{machine} is wiped, and has enrolled again")
    if join:
        click.echo(device)


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
def kill(machine: str, name: str | None) -> None:
    """Cut a lab machine's power.

    The machine first loses its network link, and then its processes and memory contents.
    """
    _fleet(name).substrate.kill(machine)
    _log(f"{machine} is powered off")


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
def shutdown(machine: str, name: str | None) -> None:
    """Shut a device down in order, as `poweroff` does.

    The device first hands its replicas over to its neighbours, and stops its containers.
    """
    _fleet(name).shut_down(machine)
    _log(f"{machine} is powered off")


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
def boot(machine: str, name: str | None) -> None:
    """Power a machine on again."""
    _fleet(name).boot(machine)
    _log(f"{machine} is booting")


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
def start(machine: str, name: str | None) -> None:
    """Start a lab machine's daemon (such as edge-node) if it has exited."""
    _fleet(name).start(machine)


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
def restart(machine: str, name: str | None) -> None:
    """Restart a machine's daemon, as `systemctl restart` does."""
    _fleet(name).restart(machine)


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
def cut(machine: str, name: str | None) -> None:
    """Disconnect a machine from the network."""
    _fleet(name).substrate.cut(machine)
    _log(f"{machine} is disconnected")


@lab.command()
@NAME_OPTION
@click.argument("machine", default="", shell_complete=make_shell_completer("machines"))
def heal(machine: str, name: str | None) -> None:
    """Clear the injected faults of MACHINE, or of all lab machines.

    This does not restore power; use `edgectl lab boot` for that. A read-only disk and a damaged
    Podman remain too (see `edgectl lab break`).
    """
    fleet = _fleet(name)
    fleet.heal(machine or None)
    _log(f"{machine or 'every machine'} is connected")
    for device, faults in device_faults.find_active(fleet.lab).items():
        if machine in {"", device}:
            for fault in faults:
                _log(f"warning: {device} still has the fault {fault}; {_remedy(device, fault)}")


@lab.command("break")
@NAME_OPTION
@MACHINE_ARGUMENT
@click.argument(
    "fault", type=click.Choice([*map(str, DeviceFault), *map(str, ProxyFault)]), metavar="FAULT"
)
def break_device(machine: str, fault: str, name: str | None) -> None:
    """Break a device's disk, Podman or tunnels while it stays online, or the proxy.

    \b
    FAULT            What happens                       Ended by
    read-only-disk   ext4 remounts itself read-only     a reboot
    hung-disk        every write blocks                 `lab heal` or a reboot
    hung-podman      Podman's API service is stopped    `lab heal` or a reboot
    damaged-podman   Podman's database is overwritten   `lab wipe`
    blocked-tunnels  WireGuard's UDP port is blocked    `lab heal`

    To reboot a device, run `lab shutdown` and `lab boot`. The two disk faults need a lab that was
    created with `--profile disk` or `--profile board`.

    The machine `proxy` of a lab that was created with `--proxy` has one of these faults at a time,
    until `lab heal`. Use `lab restart proxy` to restart it.

    \b
    refused-login    it rejects the devices' password
    refused-connect  it allows only port 443
    tls-inspection   it answers TLS with its own certificate
    idle-timeout     it closes connections that are idle for 60 s
    """  # noqa: D301 - click's mark for a paragraph that it must not wrap
    if fault in set(ProxyFault):
        if machine != layout.PROXY_MACHINE_NAME:
            raise LabError(f"cannot break {machine}: only the machine proxy has the fault {fault}")
        _fleet(name).set_proxy_fault(ProxyFault(fault))
        _log(f"{machine} has the fault {fault}; end it with `edgectl lab heal {machine}`")
        return
    _fleet(name).faults.break_device(machine, DeviceFault(fault))
    _log(f"{machine} has the fault {fault}; {_remedy(machine, DeviceFault(fault))}")


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
@click.argument("share")
def loss(machine: str, share: str, name: str | None) -> None:
    """Drop a share of a lab machine's packets in each direction, such as 20%."""
    _fleet(name).substrate.set_packet_loss(machine, layout.parse_percent(share))
    _log(f"{machine} loses {share} of its packets")


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
@click.argument("seconds")
def stall(machine: str, seconds: str, name: str | None) -> None:
    """Drop all of a machine's packets for SECONDS, like a Wi-Fi stall.

    The command returns at once. Unlike with `lab cut`, the machine's link stays up.
    """
    duration = layout.parse_stall(seconds)
    _fleet(name).faults.stall(machine, duration)
    _log(f"{machine} is stalled for {duration:g} s")


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
@click.argument("direction", type=click.Choice(["in", "out"]))
def oneway(machine: str, direction: TrafficDirection, name: str | None) -> None:
    """Drop a machine's outgoing (out) or incoming (in) packets."""
    _fleet(name).faults.block_one_direction(machine, direction)
    messages = {"in": f"{machine} cannot receive", "out": f"{machine} cannot send"}
    _log(messages[direction])


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
@click.argument("span")
def delay(machine: str, span: str, name: str | None) -> None:
    """Add latency to a machine, such as 50ms-250ms.

    It applies in each direction; 0 removes it.
    """
    _fleet(name).faults.delay(machine, *layout.parse_delay(span))
    _log(f"{machine} has a delay of {span}")


@lab.command()
@NAME_OPTION
@click.argument("groups", nargs=-1, required=True)
def partition(groups: tuple[str, ...], name: str | None) -> None:
    """Split the lab's network into GROUPS of machines, such as `n1,n2 n3`."""
    _fleet(name).faults.partition(layout.parse_partition_groups(groups))
    _log(f"partitioned: {' | '.join(groups)}; unlisted machines can still reach every group")


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
def freeze(machine: str, name: str | None) -> None:
    """Freeze a machine's daemon (SIGSTOP).

    Its containers keep running.
    """
    _fleet(name).freeze(machine)
    _log(f"{machine} is frozen")


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
def thaw(machine: str, name: str | None) -> None:
    """Resume a machine's frozen daemon (SIGCONT)."""
    _fleet(name).thaw(machine)
    _log(f"{machine} is resumed")


@lab.command()
@NAME_OPTION
@MACHINE_ARGUMENT
@click.option("--loops", default=2, help="Number of busy processes (default: 2).")
@click.option("--for", "seconds", default=CPU_HOG_SECONDS, help="Seconds (default: 30).")
def hog(machine: str, loops: int, seconds: float, name: str | None) -> None:
    """Generate CPU load on a machine for a while."""
    _fleet(name).faults.start_cpu_hog(machine, loops, seconds)
    _log(f"{machine} is busy for {seconds:g} s")


@lab.command("exec", context_settings={"allow_interspersed_args": False})
@NAME_OPTION
@MACHINE_ARGUMENT
@click.argument("command", nargs=-1, type=click.UNPROCESSED, required=True)
def execute(machine: str, command: tuple[str, ...], name: str | None) -> None:
    """Run a command on a lab machine.

    All arguments after MACHINE belong to the command. There, `podman` talks to that machine's
    containers.
    """
    trailing_name, command = split_name_option(command)
    argv = _fleet(trailing_name or name).command(machine, command)
    sys.stdout.flush()
    os.execvp(argv[0], argv)  # noqa: S606 - becomes the command


@lab.command()
@NAME_OPTION
@click.argument("folder", type=click.Path(path_type=Path, exists=True))
@click.argument("image")
@click.option(
    "--command", "words", multiple=True, help="The image's command; repeat for each argument."
)
def image(folder: Path, image: str, words: tuple[str, ...], name: str | None) -> None:
    """Build an image from FOLDER and push it to the lab registry.

    FOLDER is the image's root file system.
    """
    settings = images.LabImageConfig(command=words) if words else images.LabImageConfig()
    click.echo(images.build_and_push(_fleet(name).lab, folder, image, settings))


def split_name_option(arguments: tuple[str, ...]) -> tuple[str | None, tuple[str, ...]]:
    """Split the arguments of `lab exec` into the lab name (``--name``) and the command.

    A leading ``--name`` is read as an option, because other lab commands also accept it after the
    machine name.
    """
    name = None
    if arguments[0] == "--name" and len(arguments) > 1:
        name = arguments[1]
        arguments = arguments[2:]
    elif arguments[0].startswith("--name="):
        name = arguments[0].partition("=")[2]
        arguments = arguments[1:]
    if arguments[:1] == ("--",):
        arguments = arguments[1:]
    if not arguments:
        raise click.UsageError("Missing argument 'COMMAND...'.")
    return name, arguments


def _remedy(machine: str, fault: DeviceFault) -> str:
    verbs = {DeviceFault.READ_ONLY_DISK: ("kill", "boot"), DeviceFault.DAMAGED_PODMAN: ("wipe",)}
    commands = (f"`edgectl lab {verb} {machine}`" for verb in verbs.get(fault, ("heal",)))
    return f"end it with {' and '.join(commands)}"


def _home() -> Path:
    return layout.labs_dir(os.environ)


def _free_subnet() -> str:
    """Return a subnet that neither this machine nor another lab uses.

    Stopped labs count too: they have no route now, but reuse their subnet when they start.
    """
    others = state.used_subnets(_home())
    return layout.find_free_subnet([*others, *(network for _, network in switch.host_routes())])


def _warn_if_host_is_busy(board: layout.LabMachine) -> None:
    share = cgroups.measure_quota_share(board)
    if share < cgroups.MIN_QUOTA_SHARE:
        _log(f"warning: this machine is busy, so a board gets only {share:.0%} of its CPU quota")


def _fleet(name: str | None) -> LabFleet:
    if name is None:
        opts = click.get_current_context().find_object(GlobalOptions) or GlobalOptions()
        context = opts.context or contexts.selected_context_name(contexts.load())
        name = state.default_lab_name(context, _home())
    stored = state.load_lab(name, _home())
    if stored is None:
        raise LabMissing(f"cannot find lab {name}: bring it up with `edgectl lab up`")
    return LabFleet(LabController(stored), _log)


def _show(opts: GlobalOptions, fleet: LabFleet) -> None:
    if opts.is_json:
        terminal.print_data(opts.format_data(fleet.status()))
        return
    spec = fleet.lab
    profile = f"  profile {spec.profile}" if spec.profile else ""
    click.echo(f"lab {spec.name}  hub {fleet.hub_url}  registry {spec.registry}{profile}")
    if fleet.proxy_url:
        click.echo(f"proxy      {fleet.proxy_url}  (the only way out of site {spec.proxied_site})")
    if link := lab_dashboard.current_login_link(spec):
        click.echo(f"dashboard  {link}  (one-time login; `lab status` shows a new link)")
    if link := lab_dashboard.current_console_link(spec):
        if not sys.stdout.isatty():  # the readers of a log must not be able to sign
            link = "run `edgectl lab status` in a terminal for its link"
        click.echo(f"console    {link}  (the dashboard with logs and actions)")
    faults = fleet.active_faults()
    for machine_status in fleet.substrate.machine_statuses():
        machine = machine_status.machine
        power = "on" if machine_status.powered else "off"
        link_state = "connected" if machine_status.connected else "cut"
        lost = f"  loses {machine_status.loss:g}%" if machine_status.loss else ""
        click.echo(
            f"  {machine.name:<8} {machine.address:<14} {machine.site or '-':<12} "
            f"power {power:<4} {link_state}{lost}"
            + "".join(f"  {fault}" for fault in faults[machine.name])
        )


def _log(sentence: str) -> None:
    click.echo(f"lab: {sentence}", err=True)
