"""Every `long` test, and more seeds for the random tests, by subject."""

from tests.night.steps import (
    STOCK_NETWORK,
    STOCK_SYSTEM,
    Part,
    Subject,
    firmware,
    firmware_with,
    firmware_without,
    integration,
    on_debian,
    stock,
)

RANDOM_CUTS = "upgrade_random_cuts"

FAILOVER = ("node/failover", "netmesh")
LEADER = ("docs/examples/shop", "node/leader", "node/lease")
LEADER_OPERATIONS = (
    "rollback,password,savepoints,full-disk,full-pool,alter-system,bulk-load,upgrade,"
    "power-cut:leader"
)
LEADER_BOARD_EVENTS = (
    "power-cut:leader,split:leader,power-cut:standby,power-cut:leader,cable:leader,split:standby,"
    "site-power-cut,site-power-cut:leader,update,reboot"
)
ROLLOUTS = ("node/rollout", "node/desired", "hub/rollouts", "edge/rollout")
REPLICATION = ("node/replication", "edge/status/replicated_data.py", "edge/placement/data_moves.py")
NETWORK = ("node/network", "node/containers/network", "edge/services")
SICKNESS = ("node/device/sickness.py", "node/disk", "node/failover", "node/replication")
PACKAGES = ("edge/tools/image/package", "edge/install", "node/systemd", "hub/systemd")
IMAGES = ("edge/tools/image", "firmware-images", "node/boot")
FORMATS = ("edge/documents", "edge/model", "edge/api", "node/device", "hub/store")
HTTP_PROXY = ("edge/web/tunnel.py", "node/uplink", "hub/router")
UPDATER = ("node/upgrade", "edge/tools/image/layout", "firmware-images")

SIMULATION_PARTS = {
    "unit": Part(
        15,
        "unit tests with new examples",
        ("unit-long", "untested"),
        ("edge", "hub", "netmesh", "node"),
    ),
    "adversary": Part(
        10,
        "100,000 forged messages",
        ("adversary",),
        (
            "edge/trust",
            "edge/documents",
            "edge/envelope.py",
            "edge/util/decoding.py",
            "hub/intake",
            "node/desired",
        ),
    ),
    "sim-general": Part(
        10,
        "simulated faults and packet loss",
        ("sim", "sim-quiet"),
        (*FAILOVER, "edge/tools/sim", "edge/placement", "hub/placement"),
    ),
    "sim-sites": Part(
        15,
        "simulated sites",
        ("sim-sites 1000",),
        (*FAILOVER, "edge/tools/sim", "edge/placement", "hub/placement"),
    ),
    "sim-strict-1": Part(
        30, "simulated strict leases", ("sim-strict 1000",), (*FAILOVER, "node/lease")
    ),
    "sim-strict-2": Part(
        30, "the same with other seeds", ("sim-strict 1000",), (*FAILOVER, "node/lease")
    ),
    "sim-strict-3": Part(
        30, "the same with other seeds", ("sim-strict 1000",), (*FAILOVER, "node/lease")
    ),
    "sim-jobs": Part(
        20, "simulated jobs", ("sim-jobs 1000",), ("node/runs", "node/lease", "edge/runs")
    ),
    "sim-upgrades": Part(
        20,
        "simulated upgrades",
        ("sim-upgrades 600",),
        ("node/upgrade", "hub/upgrades", "edge/upgrades"),
    ),
    "sim-data": Part(
        25,
        "simulated replication, edits and restores",
        ("sim-data 1000",),
        (*REPLICATION, "node/failover"),
    ),
    "sim-combined": Part(
        25,
        "simulated manifests, commands and faults together",
        ("sim-combined 600",),
        (*FAILOVER, "node/desired", "node/rollout", "hub/placement", "hub/rollouts", "edge/health"),
    ),
    "sim-layout": Part(
        25,
        "simulated renames and changes of groups, volumes and failover modes, with faults",
        ("sim-layout 400",),
        (*FAILOVER, *REPLICATION, "node/desired", "node/rollout", "hub/placement", "hub/rollouts"),
    ),
    "sim-transitions-1": Part(
        25,
        "each simulated change with each fault at each step: half of the cases",
        ("sim-transitions --shards 2 --shard 0",),
        (*FAILOVER, *REPLICATION, "node/desired", "node/rollout", "hub/placement", "hub/rollouts"),
    ),
    "sim-transitions-2": Part(
        30,
        "the other half, and mutations of the invariants",
        ("sim-transitions --shards 2 --shard 1", "unit-long tests/sim/test_invariant_mutations.py"),
        (*FAILOVER, *REPLICATION, "node/desired", "node/rollout", "hub/placement", "hub/rollouts"),
    ),
    "sim-unattended": Part(
        20,
        "simulated sites that nobody repairs",
        ("sim-unattended 100", "sim-unattended-long 10"),
        (*FAILOVER, *REPLICATION, "node/backup", "node/floating", "edge/health", "hub/alerts"),
    ),
    "sim-rollouts": Part(
        5, "simulated rollouts", ("sim-rollouts 300",), ("hub/rollouts", "edge/rollout")
    ),
    "lease-search": Part(
        5,
        "every order of events in small lease scenarios",
        ("unit-long tests/node/lease/test_search.py",),
        ("node/lease",),
    ),
    "leader-search": Part(
        5,
        "every order of events in small scenarios of leader election",
        ("unit-long tests/node/leader/test_lost_writes.py",),
        ("node/lease", "node/leader"),
    ),
}

DEPLOYMENT_PARTS = {
    "rollouts": Part(
        10,
        "canary and blue-green rollouts under faults",
        integration(
            "staged_deploy rollouts bake_time blue_green blue_green_site ctl_rollout deploy_output"
            " busy_updates default_rollout"
        ),
        (*ROLLOUTS, "edge/tools/ctl/rollout"),
    ),
    "fail-on": Part(
        5,
        "alert rules that judge a rollout",
        integration("fail_on"),
        (*ROLLOUTS, "node/readings", "node/reconcile"),
    ),
    "rollout-failover": Part(
        5,
        "failovers during and after a rollout",
        integration("rollout_failover"),
        (*ROLLOUTS, "node/failover"),
    ),
    "rollout-names": Part(
        4,
        "service names and ports in a paused and an aborted rollout",
        integration("rollout_names"),
        ("edge/services", "node/network"),
    ),
    "transitions-lab": Part(
        12,
        "a strict database through renames, canaries and drains with faults",
        integration("transitions"),
        (*ROLLOUTS, "node/failover", "node/lease", "hub/placement"),
    ),
    "layout-lab": Part(
        15,
        "ten layout edits of one PostgreSQL, half of them with a power cut or a split",
        integration("layout_edits"),
        (*ROLLOUTS, *REPLICATION, "node/desired", "node/failover", "node/lease", "hub/placement"),
    ),
    "placement": Part(
        4,
        "missing labels, refused drains and piled replicas",
        integration("placement_advice"),
        ("edge/placement", "hub/placement"),
    ),
    "deletions": Part(
        10,
        "thousands of deleted deployments, and a restored hub",
        integration("deleted_deployments"),
        ("node/desired", "hub/fleet", "hub/store"),
    ),
    "bundles": Part(
        5,
        "a site updated from an offline bundle",
        integration("offline_bundles ctl_bundles"),
        ("edge/bundles", "edge/tools/ctl/bundles", "node/bundles", "node/rollout"),
    ),
    "watch": Part(
        5,
        "`deploy --watch`, and large folders",
        integration("deploy_watch"),
        ("edge/tools/ctl/commands/autodeploy",),
    ),
}

SECURITY_PARTS = {
    "pipelines": Part(
        9,
        "deploy keys, read-only operators and root keys",
        integration("pipelines plain_words release_defaults root_keys"),
        ("edge/trust", "edge/tools/ctl/release", "edge/tools/ctl/apply"),
    ),
    "succession": Part(
        12,
        "replaced operators, devices, canaries and voters",
        integration(
            "operator_succession unverified_revisions replaced_canaries_and_voters approvals"
            " node_replace wipe held_sites site_windows hub_time"
        ),
        ("edge/trust", "edge/tools/ctl/fleet", "edge/tools/ctl/failover"),
    ),
    "keys": Part(
        15,
        "the runbooks for lost and stolen keys, with devices of the last release",
        integration("key_runbooks"),
        (
            "edge/trust",
            "edge/tools/ctl/fleet",
            "edge/tools/ctl/keys",
            "edge/tools/ctl/secrets",
            "hub/keys",
            "node/uplink",
        ),
    ),
    "unlocking": Part(
        20,
        "encrypted sites that boot, move, lose their hub or change its keys",
        integration("unlocking unlocking_choices unlocking_routes unlocking_postgres"),
        (
            "edge/encryption",
            "node/unlocking",
            "node/uplink/hub_slot.py",
            "hub/api/unlock_routes.py",
        ),
    ),
    "secrets": Part(
        5,
        "secret rotation under faults, removal, and values per site",
        integration("secret_rotation secret_removal site_secrets site_values backup_secrets"),
        (
            "edge/tools/ctl/secrets",
            "edge/restarts/secret_rotation.py",
            "node/rollout",
            "hub/rollouts",
        ),
    ),
    "site-import": Part(
        3,
        "50 sites from a spreadsheet, and devices that join with their files",
        integration("site_import"),
        ("edge/tools/ctl/apply", "edge/tools/ctl/commands/site_import.py"),
    ),
    "handover": Part(
        7,
        "a deployment moves between operator scopes; operators leave",
        integration("handover departures"),
        ("edge/trust", "edge/tools/ctl/secrets"),
    ),
    "recovery-file": Part(
        3,
        "the recovery file: lost machines, restored hubs and interrupted commands",
        integration("recovery_file"),
        (
            "edge/tools/ctl/keys",
            "edge/tools/ctl/fleet",
            "edge/tools/ctl/home",
            "edge/tools/ctl/secrets",
            "edge/trust",
        ),
    ),
    "operator-unlock": Part(
        10,
        "a plain neighbour, `node unlock` in all its forms, and a destroyed key",
        integration("operator_unlock"),
        ("edge/encryption", "edge/tools/ctl/actions", "node/unlocking"),
    ),
}

CONTAINERS_PARTS = {
    "workloads": Part(
        18,
        "Compose, autoscaling, VMs, the examples and the demo",
        integration("compose ctl examples fleet workloads scaling virtual_machines demo"),
        (
            "edge/manifest",
            "edge/tools/ctl/deploy",
            "hub/autoscaling",
            "node/containers",
            "docs/examples",
        ),
    ),
    "compose": Part(
        10,
        "the same Compose files under Docker Compose and Tutti",
        ("compose",),
        ("edge/tools/ctl/compose", "edge/tools/ctl/deploy/fitting"),
    ),
    "stacks": Part(
        5,
        "init programs in Compose services, Swarm stack files, and folders that cannot be sent",
        integration("compose_privileges compose_folders swarm_stack"),
        ("edge/tools/ctl/compose", "edge/tools/ctl/deploy/fitting"),
    ),
    "kubernetes": Part(
        10,
        "imports from Helm, Kustomize and a real API server, and their applications in a lab",
        integration("kubernetes_export kubernetes_lab"),
        ("edge/tools/ctl/kubernetes", "docs/guides/kubernetes.md", "docs/examples/entrance.toml"),
    ),
    "cdi": Part(
        5,
        "GPUs, with made-up CDI specs",
        integration("cdi"),
        ("node/device/cdi_specs.py", "node/device/cdi_watcher.py", "edge/placement/cdi.py"),
    ),
    "jobs": Part(
        15,
        "jobs and functions",
        integration(
            "runs runs_daemon runs_power"
            " update_order update_order_fleet functions function_summaries"
            " compose_health"
        ),
        ("node/runs", "node/functions", "node/reconcile", "edge/runs"),
    ),
    "runtime": Part(
        10,
        "container hardening, secret files, exec and mDNS",
        integration("hardening mounts secret_files peers podman_runtime exec_output exec_signals"),
        ("node/containers", "netmesh"),
    ),
    "self-healing": Part(
        6,
        "stale PID files, swapped adapters, and Podman's Btrfs driver",
        integration("self_healing stale_mounts storage_drivers"),
        ("node/containers", "node/reconcile"),
    ),
    "builds": Part(
        10,
        "images built with Podman and Docker",
        integration("image_builder builds build_options"),
        ("edge/tools/ctl/build", "edge/blobs"),
    ),
    "blob-store": Part(
        5,
        "the hub's images: followers, backups, releases",
        integration("image_store release_transfer"),
        ("hub/blobs", "edge/blobs", "node/upgrade"),
    ),
    "registries": Part(
        15,
        "registries and common container images",
        integration("common_deploys common_images registry_faults pulls image_collection"),
        ("node/images", "edge/registry", "edge/tools/ctl/registry", "edge/web"),
    ),
    "pack-pulls": Part(
        8,
        "pulls of packs, with faults",
        integration("pack_pulls hub_pulls pull_restarts"),
        ("node/images", "edge/blobs"),
    ),
    "sharing": Part(
        5,
        "a site downloads each image once",
        integration("image_sharing"),
        ("node/images", "edge/blobs"),
    ),
    "image-mounts": Part(
        6,
        "mounted images",
        integration("image_mounts"),
        ("node/containers", "edge/tools/ctl/build", "edge/tools/ctl/release"),
    ),
    "image-origin": Part(
        6,
        "images of deploy keys",
        integration("image_origin image_origin_site"),
        ("node/images", "edge/blobs"),
    ),
}

STORAGE_PARTS = {
    "volumes": Part(
        13,
        "volumes and their data",
        integration("data data_waits rename_in_outage image_volumes volume_seeds refusal_advice"),
        ("edge/tools/ctl/volumes", "node/remote/volumes", "node/containers"),
    ),
    "volume-versions": Part(
        20,
        "restore points, promotions and restores",
        integration("volume_versions volume_metadata from_docker"),
        (*REPLICATION, "edge/tools/ctl/volumes"),
    ),
    "replication": Part(
        20,
        "replicated volumes, and drains under load",
        integration(
            "replication replication_recovery lossless_drains replication_systemd failover_defaults"
        ),
        REPLICATION,
    ),
    "no-settings": Part(
        15,
        "PostgreSQL without settings, through failures, a drain, a rename and a bad revision",
        integration("no_settings"),
        ("node/failover", "edge/placement", "edge/tools/ctl/deploy"),
    ),
    "replication-boots": Part(
        15,
        "restored, outdated and damaged volumes, and the order of switching on",
        integration("replication_boots outlived_standby"),
        REPLICATION,
    ),
    "replication-nights": Part(
        30,
        "a site that is switched off for five nights, and one morning stays off",
        integration("nights"),
        REPLICATION,
    ),
    "replication-tails": Part(
        20,
        "repeated failovers on small disks",
        integration("replication_tails"),
        REPLICATION,
    ),
    "replication-engine": Part(
        8,
        "replicated databases through 200 power cuts, and full disks",
        integration("replication_power_cuts replication_engine"),
        ("node/replication/engine",),
    ),
    "backups": Part(
        20,
        "replaced devices restore PostgreSQL and SQLite from their backups",
        integration("backup_replacements backup_exclusions backup_jobs backup_promotions"),
        ("node/backup", "hub/placement/restores.py", "hub/fleet/backup_records.py"),
    ),
    "backup-files": Part(
        10,
        "single files return from backups and restore points, through edgectl and the console",
        integration("backup_files"),
        ("node/backup", "node/remote/volumes", "edge/tools/ctl/remote", "edge/tools/ctl/dashboard"),
    ),
    "backup-site-remove": Part(
        10,
        "a customer leaves, and a new one gets the site's name",
        integration("site_remove site_remove_leader"),
        ("edge/tools/ctl/actions", "edge/tools/ctl/commands/site_remove.py"),
    ),
    "backup-units": Part(
        15,
        "a backup, a wipe and a restore under systemd",
        integration("backup_units"),
        ("node/backup", "node/wipe.py", "node/systemd"),
    ),
    "backup-servers": Part(
        15,
        "backups with damaged, full, shared and append-only repositories",
        integration("backup_repositories backup_sites"),
        ("node/backup",),
    ),
    "backup-cuts": Part(
        25,
        "power cuts during backups and restores, and restore points on one device",
        integration("backup_power_cuts local_copies"),
        (*REPLICATION, "node/backup"),
    ),
}

MONITORING_PARTS = {
    "series-history": Part(
        10,
        "application metrics and daily totals at the hub",
        integration("series_history daily_totals"),
        ("hub/readings",),
    ),
    "log-forwarding": Part(
        7,
        "bursts of logs, and a log collector on a packaged device",
        integration("log_forwarding log_bursts"),
        ("node/logs",),
    ),
    "collect": Part(
        10,
        "readings from a site's MQTT broker",
        integration("collect collect_messages collect_gaps"),
        ("node/readings", "node/functions", "edge/mqtt"),
    ),
    "collect-losses": Part(
        15,
        "MQTT messages, alarms and passwords through an update, restarts and failovers",
        integration("collect_losses"),
        ("hub/readings", "node/readings", "node/functions", "edge/mqtt"),
    ),
    "collect-formats": Part(
        10,
        "the manual's rules for common sensors, from a broker to series and alerts",
        integration("collect_formats"),
        ("edge/telemetry", "node/readings", "hub/alerts"),
    ),
    "alerts": Part(15, "alerts and their notifications", integration("alerts"), ("hub/alerts",)),
    "interop": Part(
        25,
        "third-party programs",
        ("interop --ignore tests/interop/test_remote_write.py",),
        (
            "hub/integrations",
            "hub/telemetry",
            "node/telemetry",
            "edge/telemetry",
            "edge/tools/ctl/integrations",
        ),
    ),
    "remote-write": Part(
        20,
        "a week's backlog to Prometheus and VictoriaMetrics",
        ("interop -k remote_write",),
        ("hub/remote_write", "hub/readings", "node/readings"),
    ),
}

AVAILABILITY_PARTS = {
    "failover": Part(
        20,
        "failover and gossip",
        integration("failover each_site mesh mesh_flood indirect_reports stalls"),
        FAILOVER,
    ),
    "lease-stalls": Part(
        10,
        "30 link stalls of a strict replica with the shortest lease",
        integration("lease_stalls"),
        (*FAILOVER, "node/lease"),
    ),
    "slow-restarts": Part(
        10,
        "daemon restarts on small boards, also beside the last release",
        integration("slow_restarts"),
        (*FAILOVER, "node/lease"),
    ),
    "rounds": Part(
        20, "50 failovers of a strict replica", ("rounds 50",), (*FAILOVER, "node/lease")
    ),
    "floating-address": Part(
        20,
        "the floating address, on a lab and in the simulator",
        (*integration("floating_address"), "sim-addresses 1000"),
        ("node/floating", "node/network", "netmesh"),
    ),
    "leader-election": Part(
        15,
        "the leader socket of a shell program: in the lab, under systemd and beside 0.6.0",
        integration("leader_election leader_systemd leader_upgrade"),
        (*FAILOVER, "node/lease", "node/leader"),
    ),
    "leader-postgres": Part(
        30,
        "the shop's PostgreSQL with three copies: failures, updates, replacements and restores",
        integration("leader_postgres"),
        (*LEADER, "node/backup", "node/replication", "node/rollout"),
    ),
    "leader-postgres-guide": Part(
        30,
        "the PostgreSQL guides' commands: the import, a major upgrade, passwords, old data",
        integration("postgres_import leader_postgres_guide"),
        (*LEADER, "docs/guides/postgresql.md"),
    ),
    "leader-postgres-recipe": Part(
        20,
        "the recipe without a lab: limits, savepoints, full slots and disks, a password change",
        integration("postgres_operations"),
        ("docs/examples/shop/postgres", "node/leader"),
    ),
    "leader-postgres-witness": Part(
        30,
        "the same with two copies: outdated, blank and restored disks, and 2 GB under load",
        integration("leader_postgres_witness"),
        LEADER,
    ),
}

NETWORKING_PARTS = {
    "network": Part(
        10,
        "network policy, site gateways, the hub proxy and IPv6",
        integration(
            "networking compose_networks site_dns two_sites hub_proxy ipv6_fleet ipv6_ports "
            "discovery readings_uplink"
        ),
        (*NETWORK, "hub/relay", "node/uplink", "node/readings"),
    ),
    "network-faults": Part(
        18,
        "broken network programs, clients during updates, and changed addresses",
        integration("network_faults serving_container port_switch address_swap host_network"),
        NETWORK,
    ),
    "forwarding": Part(
        5, "routing between a device's networks", integration("forwarding"), ("node/network",)
    ),
    "network-trials": Part(
        15,
        "changes of a device's proxy: right, wrong, and with a power cut",
        integration("network_trials"),
        ("node/network_trial.py", "edge/tools/ctl/actions/network_trials.py"),
    ),
    "proxied-site": Part(
        20,
        "a site behind Squid: pulls, backups, the proxy's faults and its password",
        integration("proxied_site http_proxy"),
        ("edge/web", "edge/mqtt", "node/uplink", "node/backup", "node/device", "node/images"),
    ),
    "lan-faults": Part(
        12,
        "an MTU black hole and a duplicate address",
        integration("lan_faults"),
        ("node/diagnosis", "node/floating", "netmesh"),
    ),
    "connections": Part(
        8,
        "connections through link breaks, daemon restarts and power cuts",
        integration("connections conntrack shared_network"),
        NETWORK,
    ),
}

DEVICE_HEALTH_PARTS = {
    "full-disk": Part(
        20,
        "remote repair of a full disk",
        integration("disk_reserve full_disk full_disk_systemd"),
        ("node/disk", "node/device"),
    ),
    "no-false-sickness": Part(
        20,
        "boards under full load, and a full disk, are not sick",
        integration("no_false_sickness full_disk_is_no_sickness"),
        ("node/device/sickness.py", "node/disk", "node/reconcile", "node/network/monitor.py"),
    ),
    "full-disk-replication": Part(
        15,
        "a primary and a standby of `replicate` run out of blocks and inodes",
        integration("full_disk_replication"),
        ("node/disk", "node/replication", "hub/api/readiness.py"),
    ),
    "faults": Part(
        15,
        "damaged devices, outages, and the lab itself",
        integration(
            "outages device_faults crash_repair unattended lab_faults lab_machines lab_guests "
            "lab_changes lab_board lab_device_faults"
        ),
        ("node/boot", "node/device", "node/uplink", "edge/tools/lab", "edge/tools/ctl/lab"),
    ),
    "encrypted-disks": Part(
        30,
        "the raw disk of an encrypted device, and a device that stays locked",
        integration("encrypted_disk locked_device"),
        (
            "node/encryption",
            "node/boot/prepare_disk.py",
            "node/wipe.py",
            "node/daemon.py",
            *SICKNESS,
        ),
    ),
    "sick-primary": Part(
        25,
        "a broken disk, Podman or tunnel on the device that has the replicas and the address",
        (f"{integration('sick_devices')[0]} -k primary",),
        SICKNESS,
    ),
    "sick-standby": Part(
        30,
        "the same on a standby, and on the holder of the address",
        (f"{integration('sick_devices')[0]} -k \"'not primary'\"",),
        SICKNESS,
    ),
    "sick-commands": Part(
        20,
        "status, drain, promote and replace while a device is sick",
        integration("sick_commands"),
        (*SICKNESS, "edge/health", "edge/tools/ctl/waiting", "hub/fleet"),
    ),
    "reboots": Part(
        15,
        "planned reboots, also from the console, and the system's journal",
        integration("reboot package_reboot journal"),
        ("node/reboot",),
    ),
    "stop-order": Part(
        8,
        "dependants stop before what they need; the memory limit of all containers",
        integration("stop_order memory_reserve"),
        ("node/reconcile", "node/network", "node/containers"),
    ),
}

MANAGEMENT_PARTS = {
    "hub": Part(
        15,
        "one hub: crashes, restores, moves and external brokers",
        integration(
            "moved_hub replaced_hub rekeyed_hub rekeyed_hub_devices hub hub_address hub_restores "
            "replaced_device external_brokers"
        ),
        ("hub/store", "hub/broker", "hub/keys", "hub/intake", "edge/mqtt"),
    ),
    "hubs": Part(
        20,
        "leader election among several hubs",
        integration("hubs hubs_lab"),
        ("hub/leader_election", "hub/store"),
    ),
    "hub-container": Part(
        10,
        "the hub under Docker Compose: a new image, a crash and a restore",
        integration("hub_container"),
        (
            "hub/container",
            "hub/api_probe.py",
            "edge/tools/image/package",
            "docs/guides/hub-container.md",
        ),
    ),
    "shared-port": Part(
        5,
        "the API and the broker behind HAProxy",
        integration("shared_port"),
        ("hub/router", "hub/api/connections", "edge/trust/shared_port.py"),
    ),
    "console": Part(
        6,
        "the browser console: every action, and its isolation from the hub",
        integration("console console_isolation dashboard"),
        ("edge/tools/ctl/dashboard", "edge/tools/ctl/actions", "edge/web", "hub/dashboard"),
    ),
    "customers": Part(
        10,
        "links and alert receivers for one site, support keys and the console service",
        integration("site_links support_keys console_service"),
        ("hub/dashboard", "hub/alerts", "hub/readings", "edge/tools/ctl/dashboard", "edge/remote"),
    ),
    "operator": Part(
        10,
        "the dashboard, remote access, permissions and edgectl",
        integration(
            "browser pictures host_access command_server secret_recipients read_access macos audit "
            "dashboard_workers parallel_commands calls released_transfers"
        ),
        (
            "hub/dashboard",
            "hub/api",
            "hub/calls",
            "node/remote",
            "edge/remote",
            "edge/tools/ctl/remote",
            "edge/tools/ctl/home",
            "edge/tools/ctl/dashboard",
            "edge/tools/ctl/command_server",
            "edge/tools/ctl/audit",
        ),
    ),
    "device-access": Part(
        10,
        "ssh, rsync and Ansible to a packaged device whose Podman is stopped; the inventory",
        integration("device_access inventory ctl_device_access"),
        (
            "node/remote",
            "edge/remote",
            "edge/tools/ctl/commands/node_ssh.py",
            "hub/api/inventory_rows.py",
        ),
    ),
}

VERSIONS_PARTS = {
    "upgrade-last": Part(
        16,
        "upgrades from the last release, also while `apply` runs on a timer",
        integration("upgrade upgrade_defaults"),
        FORMATS,
    ),
    "version-skew": Part(
        10,
        "upgrade loops, outdated devices, and installation with pip",
        integration(
            "upgrade_loop outdated_devices install encrypted_install pip system_certificates"
        ),
        ("edge/documents", "edge/model", "edge/api", "edge/install", "node/device", "hub/store"),
    ),
    "compatibility": Part(
        15,
        "the same stories with the last release and with this one",
        integration("released_stories"),
        (
            *("edge/tools/ctl/commands", "edge/tools/ctl/compose", "edge/manifest", "edge/api"),
            *("edge/events", "edge/health", "hub/alerts", "hub/telemetry"),
        ),
    ),
    "package-upgrades": Part(
        25,
        "`edgectl upgrade` of packaged devices under systemd",
        integration("package_upgrades"),
        (*PACKAGES, "node/upgrade", "edge/tools/ctl/upgrade"),
    ),
    "package-last": Part(
        20,
        "a packaged fleet of the last release fails one trial, and commits the next",
        integration("package_last_release"),
        (*PACKAGES, "node/upgrade", "node/systemd", "hub/self_upgrade", "hub/placement"),
    ),
    "package-outdated": Part(
        30,
        "a device of 0.4.0 or 0.3.0 returns with old data, and upgrades directly",
        integration("package_outdated"),
        ("edge/documents", "hub/placement", "hub/upgrades", "netmesh", "node/upgrade"),
    ),
    "package-python": Part(
        25,
        "the packages' own Python: upgrades from Debian's, memory, size and a failed disk",
        integration("package_python package_failed_disk"),
        (*PACKAGES, "node/upgrade", "node/disk", "hub/self_upgrade", "requirements.lock"),
    ),
    "pip-upgrade": Part(
        10,
        "a pip installation of the last release moves to Python 3.15",
        integration("pip_upgrade"),
        ("edge/install", "node/systemd", "pyproject.toml"),
    ),
    "package-build": Part(
        25,
        "the README's installation from a clean clone, a second build, and arm64 under qemu-user",
        integration("release_build"),
        (*PACKAGES, "README.md", "dev"),
    ),
    "package-12-to-13": Part(
        20,
        "a site with a hub, pip, a leader and a copy goes from Debian 12 to 13",
        integration("distribution_upgrade"),
        (*PACKAGES, "node/upgrade", "docs/guides/distribution-upgrade.md"),
    ),
    "package-address": Part(
        15,
        "the floating address through an upgrade, a restart and a shutdown",
        integration("package_address"),
        ("node/floating", "node/network/dns", "node/systemd"),
    ),
    "package-data": Part(
        10,
        "replicated data after an upgrade from the last release, and its rollback",
        integration("package_data"),
        (*REPLICATION, "node/upgrade", "node/systemd"),
    ),
    "hub-upgrade": Part(
        15,
        "`edge-hub upgrade` under systemd",
        integration("hub_upgrade"),
        ("hub/self_upgrade", "hub/systemd", "edge/tools/image/package"),
    ),
}

EXAMPLES_PARTS = {
    "tutorials": Part(
        12,
        "tutorials and README",
        integration("tutorial first_fleet readme api_example"),
        (
            *("README.md", "docs/start", "docs/guides/cold-rooms.md", "docs/examples/api"),
            "edge/tools/ctl/commands",
        ),
    ),
    "getting-started": Part(
        12,
        "the six pages from nothing to production, with a failover and two restores",
        integration("getting_started"),
        ("docs/start", "edge/tools/ctl/commands"),
    ),
    "cold-rooms": Part(
        30,
        "the example cold rooms, through outages of the uplink and the hub",
        integration("cold_rooms"),
        ("docs/examples/cold-rooms", "node/readings", "hub/readings", "hub/alerts"),
    ),
    "gateways": Part(
        20,
        "the example gateways with Node-RED and a Modbus meter, through a device's replacement",
        integration("gateways"),
        ("docs/examples/gateways", "edge/tools/ctl/compose", "node/readings", "node/backup"),
    ),
    "inspection": Part(
        25,
        "the example inspection at three sites: windows, busy lines, a bad model and `undo --now`",
        integration("inspection"),
        ("docs/examples/inspection", "hub/rollouts", "node/rollout", "node/desired"),
    ),
    "shop": Part(
        20,
        "the example shop at three sites, through updates and failures",
        integration("shop"),
        ("docs/examples/shop", "hub/rollouts", "node/desired", "node/failover", "node/replication"),
    ),
    "workflows": Part(1, "the GitHub workflows, with actionlint", ("workflows",), (".github",)),
}

SOAK_PARTS = {
    "chaos": Part(
        15, "ten minutes of random faults in a lab", ("chaos 600",), (*FAILOVER, "node/reconcile")
    ),
    "soak-leader-3": Part(
        30, "a `leader` database with three copies through 25 failures", ("soak-leader 25",), LEADER
    ),
    "soak-leader-2": Part(
        30, "the same with two copies and a witness", ("soak-leader 25 --copies 2",), LEADER
    ),
    "soak-leader-18": Part(
        15, "ten such failures with PostgreSQL 18", ("soak-leader 10 --postgres 18",), LEADER
    ),
    "soak-leader-operations": Part(
        25,
        "a rollback, a password change, imports and a full disk, each with a failure",
        (f"soak-leader {LEADER_OPERATIONS}",),
        (*LEADER, "node/desired", "hub/rollouts"),
    ),
    "soak-leader-board": Part(
        25,
        "the outages of failures, an update and reboots on small boards",
        (f"soak-leader {LEADER_BOARD_EVENTS} --profile board",),
        LEADER,
    ),
    "soak-short": Part(
        10,
        "a real application through five fixed events",
        integration("soak"),
        (*NETWORK, "node/failover", "node/reconcile"),
    ),
    "soak-1": Part(
        30,
        "a real application through 100 random events",
        ("soak 100",),
        (*NETWORK, "node/failover", "node/reconcile"),
    ),
    "soak-2": Part(
        30,
        "the same with another seed",
        ("soak 100 +1",),
        (*NETWORK, "node/failover", "node/reconcile"),
    ),
    "soak-unattended-3": Part(
        30,
        "the shop on three small disks through 14 events, without repairs",
        ("soak-unattended 14 --small-disks",),
        (*FAILOVER, "docs/examples/shop", "hub/alerts", "node/lease", "node/replication"),
    ),
    "soak-unattended-2": Part(
        30,
        "the shop on two devices through 14 events, without repairs",
        ("soak-unattended 14 --devices 2",),
        (*FAILOVER, "docs/examples/shop", "hub/alerts", "node/replication"),
    ),
    "soak-board": Part(
        30,
        "25 random events on small boards",
        ("soak 25 +2 --profile board",),
        ("edge/tools/lab/board", "node/failover", "node/lease", "node/replication"),
    ),
}

DEBIAN_PARTS = {
    "stock-12": Part(20, "packages and units on Debian 12", stock(12, STOCK_SYSTEM), PACKAGES),
    "stock-13": Part(20, "the same on Debian 13", stock(13, STOCK_SYSTEM), PACKAGES),
    "stock-13-first-fleet": Part(
        20,
        "a first fleet from the apt repository on Debian 13",
        stock(None, "first_fleet"),
        (*PACKAGES, "docs/start/install.md", "docs/guides/installation.md"),
    ),
    "stock-12-network": Part(
        25,
        "firewalls and WireGuard on Debian 12",
        stock(12, STOCK_NETWORK),
        (*NETWORK, "node/systemd"),
    ),
    "stock-13-network": Part(
        25, "the same on Debian 13", stock(13, STOCK_NETWORK), (*NETWORK, "node/systemd")
    ),
    "stock-12-address": Part(
        25,
        "the floating address with systemd-networkd and NetworkManager on Debian 12",
        stock(12, "floating_address"),
        ("node/floating", "node/systemd"),
    ),
    "stock-13-address": Part(
        25,
        "the floating address with systemd-networkd and NetworkManager on Debian 13",
        stock(13, "floating_address"),
        ("node/floating", "node/systemd"),
    ),
    "stock-12-shipping": Part(
        20,
        "built images and bundles on Debian 12",
        stock(12, "shipping"),
        ("node/systemd", "node/images", "node/bundles"),
    ),
    "stock-13-shipping": Part(
        20,
        "the same on Debian 13",
        stock(13, "shipping"),
        ("node/systemd", "node/images", "node/bundles"),
    ),
    "stock-13-replication": Part(
        30,
        "a replicated database through a reboot and power cuts on two Debian 13 devices",
        stock(None, "replication"),
        (*REPLICATION, "node/systemd"),
    ),
    "stock-13-proxy": Part(
        30,
        "Debian 13 behind a proxy that allows only port 443",
        stock(None, "proxy"),
        (
            *HTTP_PROXY,
            "edge/tools/ctl/fleet/join_command.py",
            "edge/tools/image/package",
            "node/systemd",
        ),
    ),
    "stock-12-to-13": Part(
        30,
        "a device with workloads goes from Debian 12 to 13, as the manual describes",
        stock(None, "distribution_upgrade"),
        (*PACKAGES, "docs/guides/distribution-upgrade.md"),
    ),
    "stock-12-sick": Part(
        20,
        "a failed disk, a hung Podman and exhausted memory on Debian 12",
        stock(12, "sick_device"),
        ("node/systemd", "node/disk", "node/reboot", "node/remote", "node/upgrade"),
    ),
    "stock-13-sick": Part(
        20,
        "the same on Debian 13",
        stock(13, "sick_device"),
        ("node/systemd", "node/disk", "node/reboot", "node/remote", "node/upgrade"),
    ),
    "stock-12-encryption": Part(
        25,
        "an encrypted device from its installation to its removal, on Debian 12",
        stock(12, "encryption"),
        (*PACKAGES, "node/boot", "node/encryption"),
    ),
    "stock-13-encryption": Part(
        25,
        "the same on Debian 13",
        stock(13, "encryption"),
        (*PACKAGES, "node/boot", "node/encryption"),
    ),
    "stock-12-shutdown": Part(
        15, "shutdown and forwarding under systemd on Debian 12", stock(12, "shutdown"), PACKAGES
    ),
    "stock-13-shutdown": Part(15, "the same on Debian 13", stock(13, "shutdown"), PACKAGES),
    "stock-12-events": Part(25, "soak events on Debian 12", stock(12, "soak"), PACKAGES),
    "stock-13-events": Part(25, "the same on Debian 13", stock(13, "soak"), PACKAGES),
    "debian-install-12": Part(
        30, "the install guide on Debian 12", on_debian(12, "bare_debian"), PACKAGES
    ),
    "debian-install-13": Part(30, "the same on Debian 13", on_debian(13, "bare_debian"), PACKAGES),
    "debian-runtime-12": Part(
        30, "Podman and crun of Debian 12", on_debian(12, "debian_runtime"), ("node/containers",)
    ),
    "debian-runtime-13": Part(
        30, "the same on Debian 13", on_debian(13, "debian_runtime"), ("node/containers",)
    ),
    "arm64-package": Part(
        30, "the arm64 package, emulated", ("_emulation", *firmware("arm64_package")), PACKAGES
    ),
}

FIRMWARE_PARTS = {
    "image-debian-13": Part(
        30,
        "an image of the last release goes from Debian 12 to 13, and fails over",
        firmware_with("debian_upgrade", "healthy"),
        (*UPDATER, *IMAGES),
    ),
    "image-debian-13-back": Part(
        30,
        "rollbacks from a broken Debian 13, and after power cuts",
        firmware_without("debian_upgrade", "healthy"),
        (*UPDATER, *IMAGES),
    ),
    "image-size": Part(5, "the largest system fits every card", firmware("image_size"), IMAGES),
    "image-proxy": Part(
        15,
        "an image behind a proxy that allows only port 443",
        firmware("proxy"),
        (*HTTP_PROXY, "node/boot"),
    ),
    "image-build": Part(
        20,
        "building, flashing and booting a device image",
        (*integration("image_flash image_boot"), *firmware("page arm64")),
        IMAGES,
    ),
    "image-cuts": Part(
        30, "a power cut at each upgrade step", firmware("upgrade_power_cuts"), UPDATER
    ),
    "image-random-1": Part(
        28,
        "power cuts at random moments of an upgrade",
        firmware_with(RANDOM_CUTS, "first"),
        UPDATER,
    ),
    "image-random-2": Part(
        28, "the same at other moments", firmware_with(RANDOM_CUTS, "second"), UPDATER
    ),
    "image-random-3": Part(
        28, "the same at other moments", firmware_without(RANDOM_CUTS, "first", "second"), UPDATER
    ),
    "image-rollback": Part(
        28,
        "systems that crash, hang or cannot start containers",
        firmware_without("upgrade_rollbacks", "network", "nftables", "healthy"),
        UPDATER,
    ),
    "image-offline": Part(
        25,
        "a system that loses the network",
        firmware_with("upgrade_rollbacks", "network"),
        UPDATER,
    ),
    "image-nftables": Part(
        20, "a system whose nft fails", firmware_with("upgrade_rollbacks", "nftables"), UPDATER
    ),
    "image-encryption": Part(
        25,
        "an encrypted image: an upgrade, and damage to its state partition",
        firmware_without("encryption", "trial"),
        (*IMAGES, "node/encryption"),
    ),
    "image-locked-trial": Part(
        25,
        "a system that cannot unlock its disk",
        firmware_with("encryption", "trial"),
        (*UPDATER, "node/unlocking"),
    ),
    "image-u-boot": Part(20, "a rollback and an upgrade under U-Boot", firmware("u_boot"), UPDATER),
    "image-abort": Part(
        20,
        "a healthy system, and its abort",
        firmware_with("upgrade_rollbacks", "healthy"),
        UPDATER,
    ),
    "image-site": Part(
        15, "a new system at a site, under requests", firmware("upgrade_site"), UPDATER
    ),
    "image-devices": Part(30, "faults on booted images", firmware("image"), IMAGES),
    "image-network": Part(
        30,
        "changes of network.toml: right, wrong, and with a power cut",
        firmware("network_trials"),
        (*IMAGES, "node/network_trial.py"),
    ),
    "image-boards": Part(20, "Wi-Fi and USB on a booted image", firmware("boards"), IMAGES),
    "image-arm64": Part(20, "the arm64 image, emulated", ("image-test-arm64",), IMAGES),
    "image-pi": Part(
        30,
        "the Raspberry Pi image: its build, and an emulated first boot",
        ("_emulation", *firmware("raspberry_pi raspberry_pi_boot")),
        IMAGES,
    ),
    "image-pi-upgrade": Part(
        30,
        "its upgrade and a rollback; reuses the build of image-pi",
        ("_emulation", *firmware("raspberry_pi_upgrade")),
        UPDATER,
    ),
}

EXHAUSTIVE_SUBJECTS = {
    "simulation": Subject("simulated fleets, forged messages and unit tests", SIMULATION_PARTS),
    "deployment": Subject("rollouts, placement, bundles and deletions", DEPLOYMENT_PARTS),
    "security": Subject("keys, operators and secrets", SECURITY_PARTS),
    "containers": Subject("workloads, Compose, Kubernetes and registries", CONTAINERS_PARTS),
    "storage": Subject("volumes, replication and backups", STORAGE_PARTS),
    "monitoring": Subject("readings, alerts, logs and third-party programs", MONITORING_PARTS),
    "availability": Subject(
        "failover, leader election and the floating address", AVAILABILITY_PARTS
    ),
    "networking": Subject("service networks, proxies and network faults", NETWORKING_PARTS),
    "device-health": Subject("full disks, sick devices and reboots", DEVICE_HEALTH_PARTS),
    "management": Subject("the hub, the dashboard and remote access", MANAGEMENT_PARTS),
    "versions": Subject("upgrades, rollbacks and compatibility", VERSIONS_PARTS),
    "examples": Subject("tutorials, examples and GitHub workflows", EXAMPLES_PARTS),
    "soak": Subject("real applications through random faults", SOAK_PARTS),
    "debian": Subject("the packages on Debian, in virtual machines", DEBIAN_PARTS),
    "firmware": Subject("device images, in virtual machines", FIRMWARE_PARTS),
}
