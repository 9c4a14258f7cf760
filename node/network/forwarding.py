"""Keeps the nftables table loaded that separates a device's physical networks.

It is not part of the containers' table, because it must exist before that one: from the moment
that IP forwarding is on. `forwarding_rules` has the decisions.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from edge.errors import ConfigError, EdgeError, RuntimeFailure
from edge.install import oci_hook
from edge.services.firewalls import DOCKER_SYSCTL_FILE
from edge.util import files
from edge.util.async_events import wait_for_event
from netmesh import netlink
from node.desired.agent import Agent
from node.device.device import has_enrolled
from node.device.state_files import StateFile, StateFolder
from node.network import commands, firewall, forwarding_rules, link_monitor
from node.network.forwarding_rules import FAMILIES, TABLE_NAME, Family, Forwarding, Mode
from node.settings import Settings

RULES_FILE = Path(__file__).with_name("forwarding.nft")
CHOICE_FILE = StateFile("forwarding.json", Forwarding, on_damage="ignore")
ENABLED_MARKER = "enabled-forwarding"
"""The file in the run folder with which edge-node.service records that it turned forwarding on."""
KERNEL_SYSCTLS: dict[Family, str] = {
    "ipv4": "/proc/sys/net/ipv4/ip_forward",
    "ipv6": "/proc/sys/net/ipv6/conf/all/forwarding",
}
CHECK_INTERVAL = 60.0
"""Seconds between checks of the sysctl files and the saved choice."""
CHECK_DELAY = 1.0
"""Seconds for which events are collected, because each container start causes several."""
BOOT_PERIOD = 300.0
"""Seconds after a boot in which a router's second network may still get its address."""


def find_routed(choice: Forwarding) -> set[Family]:
    """Return the IP versions that may pass between the physical networks."""
    paths = (*sorted(Path("/etc/sysctl.d").glob("*.conf")), "/etc/sysctl.conf")
    own = (str(each) for each in (*paths, "/etc/ufw/sysctl.conf"))
    texts = (files.read_small_file_or_empty(each) for each in own if each != DOCKER_SYSCTL_FILE)
    return forwarding_rules.routed_families(choice, forwarding_rules.configured_families(texts))


def load_table(routed: set[Family], loaded: str = "") -> str:
    """Load the table, unless it has the elements ``loaded`` already; return its elements.

    This blocks, and may raise `RuntimeFailure` or `OSError`.
    """
    names = dict(socket.if_nameindex())
    physical = forwarding_rules.physical_interfaces(netlink.read_network_state(), names)
    elements = forwarding_rules.render_elements(routed, physical)
    if elements != loaded or firewall.is_table_missing(TABLE_NAME):
        script = RULES_FILE.read_text(encoding="utf-8") + elements
        commands.run_checked("nft", "-f", "-", text=script, timeout=firewall.FIRST_LOAD_TIMEOUT)
    return elements


def configure(state: Path, mode: Mode | None) -> set[Family]:
    """Save and apply an operator's ``mode``, if there is one; return the routed IP versions."""
    folder = StateFolder(state)
    if not os.access(state, os.W_OK):
        raise ConfigError(f"cannot use {state}: run this as root, after `edge-node install`")
    if mode is None:
        return find_routed(folder.load(CHOICE_FILE) or Forwarding())
    folder.save(CHOICE_FILE, Forwarding(mode))
    routed = find_routed(Forwarding(mode))
    load_table(routed)
    return routed


def prepare_installation(settings: Settings) -> None:
    """Make the first choice and load the table, before the test container turns forwarding on."""
    state = StateFolder(settings.state)
    if state.exists(CHOICE_FILE.name) or has_enrolled(settings.state):  # then the daemon decides
        return
    choice = Forwarding(inherited=_enabled_by_others(settings) if len(_networks()) > 1 else ())
    settings.state.mkdir(mode=files.PRIVATE_FOLDER_MODE, parents=True, exist_ok=True)
    state.save(CHOICE_FILE, choice)
    with suppress(RuntimeFailure):  # the daemon reports it
        load_table(find_routed(choice))


def _networks() -> list[str]:
    names = dict(socket.if_nameindex())
    return forwarding_rules.connected_networks(netlink.read_network_state(), names)


def _enabled_by_others(settings: Settings) -> tuple[Family, ...]:
    """Return the IP versions whose forwarding is on, unless Tutti has turned it on."""
    with suppress(RuntimeFailure):
        if not firewall.is_table_missing(TABLE_NAME):
            return ()
    if (settings.run / ENABLED_MARKER).exists():
        return ()
    values = {each: files.read_small_file_or_empty(KERNEL_SYSCTLS[each]) for each in FAMILIES}
    return tuple(family for family, value in values.items() if value.strip() == "1")


class ForwardingGuard:
    """Follows the device's interfaces and configuration, and reports whether it is a router."""

    def __init__(self, agent: Agent, settings: Settings, clock: Callable[[], float]) -> None:
        """``clock`` returns the seconds since boot."""
        self._agent = agent
        self._settings = settings
        self._clock = clock
        self._state: StateFolder = agent.device.store.state
        self._changed = asyncio.Event()
        self._loaded = ""
        self._was_forwarding: tuple[Family, ...] = ()

    async def start(self) -> None:
        """Load the table. Call this before the daemon counts its start, or starts a container."""
        if self._is_installed:
            with suppress(EdgeError):  # then the device counts as no router
                self._was_forwarding = self._find_earlier_forwarding()
            await self._check()

    async def run(self) -> None:
        """Keep the table current until cancelled."""
        with suppress(OSError):  # the periodic check remains
            link_monitor.watch(link_monitor.RTMGRP_LINK, lambda *_: True, self._changed.set)
        while True:
            await wait_for_event(self._changed, CHECK_INTERVAL)
            self._changed.clear()
            if self._is_installed:
                await self._check()
            await asyncio.sleep(CHECK_DELAY)

    def handle_ruleset_change(self) -> None:
        """Load the table again if another program has flushed it."""
        with suppress(EdgeError):
            if firewall.is_table_missing(TABLE_NAME):
                self._changed.set()

    @property
    def _is_installed(self) -> bool:
        """Without `edge-node install`, the daemon leaves the machine's network alone."""
        return (self._settings.hooks / oci_hook.HOOK_FILE_NAME).exists()

    def _find_earlier_forwarding(self) -> tuple[Family, ...]:
        """Return the IP versions that were forwarded without this table."""
        if self._agent.device.store.saved_boot_number():
            return FAMILIES  # release 0.6.0 forwards both, and an image's upgrade reboots
        return _enabled_by_others(self._settings)

    def _choose(self, networks: Sequence[str]) -> Forwarding:
        """Return the saved choice. The first one keeps a device that is a router working."""
        if self._state.exists(CHOICE_FILE.name):
            return self._state.load(CHOICE_FILE) or Forwarding()
        if len(networks) < 2 and self._clock() >= BOOT_PERIOD:  # noqa: PLR2004
            self._was_forwarding = ()
        choice = Forwarding(inherited=self._was_forwarding)
        if len(networks) > 1 or not choice.inherited:
            with suppress(EdgeError):  # the next check tries again
                self._state.save(CHOICE_FILE, choice)
        return choice

    async def _check(self) -> None:
        problems = self._agent.problems
        device = self._agent.device.name
        try:
            networks = _networks()
            routed = find_routed(self._choose(networks))
            self._loaded = await asyncio.to_thread(load_table, routed, self._loaded)
        except (EdgeError, OSError) as error:
            summary = f"cannot keep the device from routing between its networks: {error}"
            problems.report("forwarding", summary, f"on {device}: repair nftables")
            return
        if routed and len(networks) > 1:
            summary = f"routes packets between its networks {', '.join(networks)}"
            advice = f"unless it must be a router, run `edge-node forwarding block` on {device}"
            problems.report("forwarding", summary, advice, is_limitation=True)
        else:
            problems.resolve("forwarding")
