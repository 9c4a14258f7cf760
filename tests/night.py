"""The parts of `./dev night`: every `long` test, and more seeds for the random tests.

A release needs all parts to pass. `dev` installs packages by the name of the part.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Part:
    """Steps that run one after another, independently of the other parts."""

    minutes: int
    """An estimate for two idle cores. Split a part that takes more than 30."""
    summary: str
    steps: tuple[str, ...]


def integration(names: str) -> tuple[str]:
    """Return the step that runs all tests of some files in tests/integration."""
    files = (f"tests/integration/test_{name}.py" for name in names.split())
    return (f"integration-long {' '.join(files)}",)


def firmware(names: str) -> tuple[str]:
    """Return the step that runs all tests of some files in tests/firmware."""
    files = (f"tests/firmware/test_{name}.py" for name in names.split())
    return (f"_firmware {' '.join(files)}",)


def firmware_with(name: str, word: str) -> tuple[str]:
    """Return the step that runs the tests of a file in tests/firmware whose names have a word."""
    return (f"{firmware(name)[0]} -k {word}",)


def firmware_without(name: str, *words: str) -> tuple[str]:
    """Return the step that runs the tests which `firmware_with` leaves for these words."""
    selection = " and ".join(f"not {word}" for word in words)
    return firmware_with(name, f"\"'{selection}'\"")


def on_debian(release: int, name: str) -> tuple[str]:
    """Return the step that runs a file of tests/integration on one Debian release."""
    return (f"{integration(name)[0]} -k {DEBIAN_SELECTIONS[release]}",)


def stock(release: int, wanted: str) -> tuple[str]:
    """Return the step that runs some files of tests/stock on one Debian release."""
    others = (name for name in STOCK_FILES.split() if name not in wanted.split())
    ignored = (f"--ignore=tests/stock/test_{name}.py" for name in others)
    return (f"stock -k {DEBIAN_SELECTIONS[release]} {' '.join(ignored)}",)


DEBIAN_SELECTIONS = {12: "bookworm", 13: "\"'not bookworm'\""}
STOCK_SYSTEM, STOCK_NETWORK = "apparmor compose hub sandbox uninstall", "firewalls tunnel"
RANDOM_CUTS = "upgrade_random_cuts"
STOCK_FILES = f"{STOCK_SYSTEM} {STOCK_NETWORK} shipping soak"

PARTS = {
    "unit": Part(15, "unit tests with new examples", ("unit-long", "untested")),
    "adversary": Part(10, "100,000 forged messages", ("adversary",)),
    "sim-general": Part(10, "simulated faults and packet loss", ("sim", "sim-quiet")),
    "sim-sites": Part(15, "simulated sites", ("sim-sites 1000",)),
    "sim-strict-1": Part(20, "simulated strict leases", ("sim-strict 1000",)),
    "sim-strict-2": Part(20, "the same with other seeds", ("sim-strict 1000",)),
    "sim-strict-3": Part(20, "the same with other seeds", ("sim-strict 1000",)),
    "sim-jobs": Part(20, "simulated jobs", ("sim-jobs 1000",)),
    "sim-upgrades": Part(5, "simulated upgrades", ("sim-upgrades 3000",)),
    "sim-data": Part(25, "simulated replication, edits and restores", ("sim-data 1000",)),
    "sim-rollouts": Part(5, "simulated rollouts", ("sim-rollouts 300",)),
    "rollouts": Part(
        10,
        "canary and blue-green rollouts under faults",
        integration("staged_deploy rollouts bake_time blue_green blue_green_site ctl_rollout"),
    ),
    "rollout-failover": Part(
        5, "failovers during and after a rollout", integration("rollout_failover")
    ),
    "placement": Part(
        4, "missing labels, refused drains and piled replicas", integration("placement_advice")
    ),
    "deletions": Part(
        10,
        "thousands of deleted deployments, and a restored hub",
        integration("deleted_deployments"),
    ),
    "bundles": Part(
        5, "a site updated from an offline bundle", integration("offline_bundles ctl_bundles")
    ),
    "pipelines": Part(
        8, "deploy keys and read-only operators", integration("pipelines release_defaults")
    ),
    "succession": Part(
        8,
        "replaced operators, canaries and voters",
        integration(
            "operator_succession unverified_revisions replaced_canaries_and_voters approvals"
        ),
    ),
    "secrets": Part(
        5,
        "secret rotation under faults, and removal",
        integration("secret_rotation secret_removal"),
    ),
    "handover": Part(5, "a deployment moves between operator scopes", integration("handover")),
    "workloads": Part(
        18,
        "Compose, autoscaling, VMs, the examples and the demo",
        integration(
            "compose ctl examples offsite_backup fleet workloads scaling virtual_machines demo"
        ),
    ),
    "compose": Part(10, "the same Compose files under Docker Compose and Tutti", ("compose",)),
    "stacks": Part(
        5,
        "init programs in Compose services, Swarm stack files, and revisions of earlier releases",
        integration("compose_privileges compose_readings swarm_stack"),
    ),
    "cdi": Part(5, "GPUs, with made-up CDI specs", integration("cdi")),
    "builds": Part(
        10, "images built with Podman and Docker", integration("image_builder builds build_options")
    ),
    "blob-store": Part(
        5,
        "the hub's images: followers, backups, releases",
        integration("image_store release_transfer"),
    ),
    "watch": Part(5, "`deploy --watch`, and large folders", integration("deploy_watch")),
    "volumes": Part(
        10,
        "volumes and their data",
        integration("data duplicate_volumes rename_in_outage image_volumes volume_seeds"),
    ),
    "full-disk": Part(
        20, "remote repair of a full disk", integration("disk_reserve full_disk full_disk_systemd")
    ),
    "log-forwarding": Part(
        6, "a log collector on a packaged device", integration("log_forwarding")
    ),
    "replication": Part(
        20,
        "replicated volumes, and drains under load",
        integration("replication replication_recovery lossless_drains replication_systemd"),
    ),
    "replication-boots": Part(
        10, "restored, outdated and damaged volumes", integration("replication_boots")
    ),
    "replication-mixed": Part(
        20, "replication with devices of 0.3.0", integration("replication_upgrade")
    ),
    "volume-versions": Part(
        20, "restore points, promotions and restores", integration("volume_versions")
    ),
    "replication-engine": Part(
        8,
        "replicated databases through 200 power cuts, and full disks",
        integration("replication_power_cuts replication_engine"),
    ),
    "jobs": Part(
        15,
        "jobs and functions",
        integration("runs runs_power update_order update_order_fleet functions compose_health"),
    ),
    "alerts": Part(15, "alerts and their notifications", integration("alerts")),
    "failover": Part(
        15,
        "failover and gossip",
        integration("failover each_site mesh mesh_flood indirect_reports"),
    ),
    "network": Part(
        10,
        "network policy, site gateways, the hub proxy and IPv6",
        integration(
            "networking compose_networks site_dns two_sites hub_proxy ipv6_fleet ipv6_ports "
            "discovery"
        ),
    ),
    "network-faults": Part(
        15,
        "broken network programs, clients during updates, and changed addresses",
        integration("network_faults serving_container address_swap"),
    ),
    "connections": Part(
        8,
        "connections through link breaks, daemon restarts and power cuts",
        integration("connections conntrack shared_network"),
    ),
    "faults": Part(
        15,
        "damaged devices, outages, and the lab itself",
        integration(
            "outages device_faults crash_repair unattended lab_faults lab_machines lab_guests "
            "lab_changes"
        ),
    ),
    "hub": Part(
        15,
        "one hub: crashes, restores, moves and external brokers",
        integration(
            "moved_hub replaced_hub hub hub_address hub_restores replaced_device external_brokers"
        ),
    ),
    "runtime": Part(
        10,
        "container hardening, secret files and mDNS",
        integration("hardening mounts secret_files peers"),
    ),
    "self-healing": Part(
        6,
        "stale PID files, swapped adapters, and Podman's Btrfs driver",
        integration("self_healing storage_drivers"),
    ),
    "hubs": Part(20, "leader election among several hubs", integration("hubs hubs_lab")),
    "operator": Part(
        10,
        "the dashboard, remote access, permissions and edgectl",
        integration(
            "browser pictures host_access command_server secret_recipients read_access macos audit "
            "dashboard_workers parallel_commands"
        ),
    ),
    "registries": Part(
        15,
        "registries and common container images",
        integration("common_deploys common_images registry_faults pulls image_collection"),
    ),
    "pack-pulls": Part(
        8, "pulls of packs, with faults", integration("pack_pulls hub_pulls pull_restarts")
    ),
    "sharing": Part(5, "a site downloads each image once", integration("image_sharing")),
    "image-origin": Part(6, "images of deploy keys", integration("image_origin image_origin_site")),
    "upgrade": Part(
        28,
        "upgrades from earlier releases, and installation with pip",
        integration("upgrade upgrade_loop device_downgrade install pip distribution"),
    ),
    "image-bridge": Part(30, "upgrades of an image of 0.2.0", firmware_without("bridge", "failed")),
    "image-bridge-back": Part(22, "a rollback to that image", firmware_with("bridge", "failed")),
    "package-upgrades": Part(
        25, "`edgectl upgrade` of packaged devices under systemd", integration("package_upgrades")
    ),
    "hub-upgrade": Part(15, "`edge-hub upgrade` under systemd", integration("hub_upgrade")),
    "reboots": Part(10, "planned reboots, and the system's journal", integration("reboot journal")),
    "tutorials": Part(8, "tutorials and README", integration("tutorial first_fleet readme")),
    "interop": Part(25, "third-party programs", ("interop",)),
    "chaos": Part(15, "ten minutes of random faults in a lab", ("chaos 600",)),
    "soak-short": Part(5, "a real application through five fixed events", integration("soak")),
    "soak-1": Part(30, "a real application through 100 random events", ("soak 100",)),
    "soak-2": Part(30, "the same with another seed", ("soak 100 +1",)),
    "rounds": Part(20, "50 failovers of a strict replica", ("rounds 50",)),
    "stock-12": Part(20, "packages and units on Debian 12", stock(12, STOCK_SYSTEM)),
    "stock-13": Part(20, "the same on Debian 13", stock(13, STOCK_SYSTEM)),
    "stock-12-network": Part(25, "firewalls and WireGuard on Debian 12", stock(12, STOCK_NETWORK)),
    "stock-13-network": Part(25, "the same on Debian 13", stock(13, STOCK_NETWORK)),
    "stock-12-shipping": Part(20, "built images and bundles on Debian 12", stock(12, "shipping")),
    "stock-13-shipping": Part(20, "the same on Debian 13", stock(13, "shipping")),
    "stock-12-events": Part(25, "soak events on Debian 12", stock(12, "soak")),
    "stock-13-events": Part(25, "the same on Debian 13", stock(13, "soak")),
    "debian-install-12": Part(30, "the install guide on Debian 12", on_debian(12, "bare_debian")),
    "debian-install-13": Part(30, "the same on Debian 13", on_debian(13, "bare_debian")),
    "debian-runtime-12": Part(30, "Podman and crun of Debian 12", on_debian(12, "debian_runtime")),
    "debian-runtime-13": Part(30, "the same on Debian 13", on_debian(13, "debian_runtime")),
    "image-build": Part(
        20,
        "building, flashing and booting a device image",
        (*integration("image_flash image_boot"), *firmware("page arm64")),
    ),
    "image-cuts": Part(30, "a power cut at each upgrade step", firmware("upgrade_power_cuts")),
    "image-random-1": Part(
        28, "power cuts at random moments of an upgrade", firmware_with(RANDOM_CUTS, "first")
    ),
    "image-random-2": Part(28, "the same at other moments", firmware_with(RANDOM_CUTS, "second")),
    "image-random-3": Part(
        28, "the same at other moments", firmware_without(RANDOM_CUTS, "first", "second")
    ),
    "image-rollback": Part(
        28,
        "systems that crash, hang or cannot start containers",
        firmware_without("upgrade_rollbacks", "network", "nftables", "healthy"),
    ),
    "image-offline": Part(
        25, "a system that loses the network", firmware_with("upgrade_rollbacks", "network")
    ),
    "image-nftables": Part(
        20, "a system whose nft fails", firmware_with("upgrade_rollbacks", "nftables")
    ),
    "image-u-boot": Part(20, "a rollback and an upgrade under U-Boot", firmware("u_boot")),
    "image-abort": Part(
        20, "a healthy system, and its abort", firmware_with("upgrade_rollbacks", "healthy")
    ),
    "image-site": Part(15, "a new system at a site, under requests", firmware("upgrade_site")),
    "image-devices": Part(30, "faults on booted images", firmware("image")),
    "image-boards": Part(20, "Wi-Fi and USB on a booted image", firmware("boards")),
    "image-arm64": Part(20, "the arm64 image, emulated", ("image-test-arm64",)),
    "arm64-package": Part(
        30, "the arm64 package, emulated", ("_emulation", *firmware("arm64_package"))
    ),
    "image-pi": Part(
        30, "building the Raspberry Pi image", ("_emulation", *firmware("raspberry_pi"))
    ),
}


def usage() -> str:
    """Return the list of parts."""
    rows = (f"{name:<16}{part.minutes:>7}  {part.summary}" for name, part in PARTS.items())
    header = f"{'PART':<16}MINUTES  CONTENT"
    return "\n".join(("usage: ./dev night PART... | all", "", header, *rows))
