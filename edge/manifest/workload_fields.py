"""The table of a workload's fields, for the parser, the JSON Schema and the support bundle.

The parser reads the fields in this order, and reports the first error.
"""

from edge.manifest import (
    backups,
    config_files,
    converters,
    deploy_keys,
    image_mounts,
    kernel,
    leaders,
    local_mounts,
    log_forwarding,
    metrics,
    mounts,
    readers,
    replication,
    scalars,
    sections,
    subtables,
)
from edge.manifest.declarations import (
    BOOLEAN,
    DURATION,
    PUBLISHED_PORT,
    SCALAR,
    SERVED_PORT,
    SIZE,
    TEXT,
    TEXT_OR_INTEGER,
    VOLUME,
    Field,
    Schema,
    choice,
    disclosures,
    integer,
    list_of,
    map_of,
    shown,
    table_of,
)
from edge.names import REPLICAS_MAX, SITE_PATTERN_SPELLING
from edge.util.units import MIB

MAX_STANDBY_DEVICES = 100
MIN_SHM_BYTES = MIB  # less means a missing unit
NETWORK_CHOICES = ("bridge", "host", "none")
ORDER_CHOICES = ("start-first", "stop-first")
TIMEZONE_CHOICES = ("local",)
LABELS: Schema = {"anyOf": [map_of(TEXT), list_of(TEXT)]}

WORKLOAD_FIELDS = {
    "name": Field(read=lambda table: table.name, bundle="value"),
    "replicas": Field(
        {"anyOf": [integer(0, REPLICAS_MAX), table_of(subtables.AUTOSCALING, ["max"])]},
        "The number of replicas in the fleet or at each site, or an autoscaling range. Default: 1.",
        read=readers.read_replicas,
        bundle="value",
    ),
    "scale": Field(read=readers.read_scale, bundle=shown("max cpu")),
    "every": Field(
        TEXT,
        'One replica per device with a label ("role=x"), device ("*") or "site".',
        parse=converters.parse_every_setting,
        bundle="value",
    ),
    "failover": Field(
        choice(readers.FAILOVER_CHOICES),
        'Whether a replica moves if its device fails. "strict" runs it only under a lease. Default:'
        ' "strict" with `replicate`, "none" with other data, and otherwise "available".',
        read=readers.read_failover,
        bundle="value",
    ),
    "rejoin": Field(
        choice(readers.REJOIN_CHOICES),
        "Which copy survives a network split.",
        read=readers.read_rejoin,
        bundle="value",
    ),
    "lease": Field(
        DURATION,
        'The lease duration for failover = "strict". Default: "8s".',
        read=readers.read_lease,
        bundle="value",
    ),
    "require": Field(
        LABELS, "Labels that a device must have.", read=readers.read_require, bundle={"*": "value"}
    ),
    "prefer": Field(
        LABELS,
        "Labels that the scheduler prefers among otherwise equal devices.",
        read=lambda table: readers.read_labels(table, "prefer"),
        bundle={"*": "value"},
    ),
    "sites": Field(
        list_of({**TEXT, "pattern": f"^{SITE_PATTERN_SPELLING}$"}),
        'The sites in which the workload can run, such as "shop-*". Default: all.',
        parse=converters.parse_site_pattern,
        bundle="value",
    ),
    "command": Field(
        list_of(TEXT),
        "The command and its arguments. No shell is involved.",
        read=lambda table: sections.read_command(table, "command"),
        bundle="program",
    ),
    "entrypoint": Field(
        list_of(TEXT),
        "The entrypoint and its arguments.",
        read=lambda table: sections.read_command(table, "entrypoint"),
        bundle="program",
    ),
    "env": Field(
        map_of(SCALAR),
        "Environment variables. Use `secrets` for passwords.",
        read=readers.read_environment,
        bundle="keys",
    ),
    "values": Field(read=readers.read_placeholder_labels, bundle="value"),
    "reload": Field(
        TEXT,
        'The signal that reloads `files` and secret files, such as "HUP".',
        read=config_files.read_reload_signal,
        bundle="value",
    ),
    "user": Field(
        TEXT,
        'The user inside the container: "1000", "app" or "app:app".',
        parse=converters.parse_user,
        bundle="value",
    ),
    "working_folder": Field(
        TEXT,
        "The working directory of the container's process.",
        parse=converters.parse_working_folder,
        bundle="value",
    ),
    "network": Field(
        choice(NETWORK_CHOICES),
        'The network mode. Default: "bridge".',
        parse=scalars.choice_parser(NETWORK_CHOICES),
        bundle="value",
    ),
    "ports": Field(
        list_of(PUBLISHED_PORT),
        'Ports to publish on the device: "8080:80", "53/udp".',
        read=readers.read_ports,
        bundle=shown("host container protocol address"),
    ),
    "volumes": Field(
        list_of(VOLUME),
        'Volumes and host folders: "data:/data", "tiles:/tiles:cache", "/srv/x:/x:ro".',
        read=mounts.read_volumes,
        bundle=shown("source target read_only size create"),
    ),
    "devices": Field(
        list_of(TEXT),
        'Hardware to pass in: "/dev/video0", "nvidia.com/gpu=all".',
        parse=converters.parse_device_file_path,
        bundle="value",
    ),
    "secrets": Field(
        map_of(TEXT),
        'Secrets, as name = "/path/of/file" or name = "$VARIABLE".',
        read=mounts.read_secrets,
        bundle="keys",
    ),
    "permissions": Field(
        map_of(table_of(subtables.PERMISSIONS)),
        "Mode and owner of secret and mounted files.",
        read=local_mounts.read_permissions,
        bundle={"*": disclosures(subtables.PERMISSIONS)},
    ),
    "timezone": Field(
        choice(TIMEZONE_CHOICES),
        "Use the device's time zone.",
        parse=scalars.choice_parser(TIMEZONE_CHOICES),
        bundle="value",
    ),
    "resources": Field(
        table_of(subtables.RESOURCES),
        "The resource limits of each container.",
        read=sections.read_resources,
        bundle=disclosures(subtables.RESOURCES),
    ),
    "security": Field(
        table_of(subtables.SECURITY),
        "Capabilities and other security settings.",
        read=sections.read_security,
        bundle=disclosures(subtables.SECURITY),
    ),
    "health": Field(
        {**table_of(subtables.HEALTH), "oneOf": [*subtables.ANY_PROBE, subtables.IMAGE_PROBE]},
        "The health check. Set one of `http`, `tcp` and `command`.",
        read=sections.read_health_check,
        bundle=disclosures(subtables.HEALTH),
    ),
    "busy": Field(
        {**table_of(subtables.BUSY), "oneOf": subtables.ANY_PROBE},
        "A probe that delays a planned reboot, and optionally updates, for as long as it succeeds.",
        read=sections.read_busy_probe,
        bundle=disclosures(subtables.BUSY),
    ),
    "replicate": Field(
        {"anyOf": [BOOLEAN, table_of(subtables.REPLICATE)]},
        "Keep copies of the volumes on other devices of the site.",
        read=replication.read_replicate,
        bundle=disclosures(subtables.REPLICATE),
    ),
    "leader": Field(
        {"anyOf": [BOOLEAN, table_of(subtables.LEADER)]},
        "Elect one replica at each site as the leader, to which the workload's name leads.",
        read=leaders.read_leader,
        bundle=disclosures(subtables.LEADER),
    ),
    "backup": Field(
        table_of(subtables.BACKUP, required=backups.REQUIRED_KEYS),
        "Back up the volumes with restic, and restore them on a replacement device.",
        read=backups.read_backup,
        bundle=disclosures(subtables.BACKUP),
    ),
    "deploy_keys": Field(
        list_of(TEXT),
        "The deploy keys that may change the workload's image.",
        read=deploy_keys.read_deploy_keys,
        bundle="value",
    ),
    "deploy_key_uploads": Field(
        BOOLEAN,
        "Let those keys upload images to the hub. Default: false.",
        read=deploy_keys.read_uploads,
        bundle="value",
    ),
    "run": Field(
        table_of(subtables.RUN),
        "Makes the workload a job, which runs to completion.",
        read=sections.read_job_settings,
        bundle=disclosures(subtables.RUN),
    ),
    "order": Field(
        choice(ORDER_CHOICES),
        "Whether an update starts the new container before it stops the old one.",
        parse=scalars.choice_parser(ORDER_CHOICES),
        bundle="value",
    ),
    "needs": Field(
        list_of(TEXT),
        "The workloads that must be ready before this one starts.",
        read=lambda table: sections.read_dependencies(table, table.name),
        bundle="value",
    ),
    "hours": Field(
        table_of(subtables.HOURS, required=("opens", "lasts")),
        "The times at which the workload runs. Default: always.",
        read=sections.read_operating_hours,
        bundle=disclosures(subtables.HOURS),
    ),
    "init": Field(
        BOOLEAN,
        "Run a small init process as PID 1. Default: true.",
        parse=scalars.parse_bool,
        bundle="value",
    ),
    "stop_signal": Field(
        TEXT,
        'The signal that stops the container, such as "SIGTERM".',
        parse=kernel.parse_signal,
        bundle="value",
    ),
    "stop_after": Field(
        DURATION,
        'The grace period before SIGKILL. Default: "10s".',
        read=readers.read_stop_after,
        bundle="value",
    ),
    "takers": Field(
        integer(0, MAX_STANDBY_DEVICES),
        "The number of standby devices that receive the secrets in advance. Default: 2.",
        parse=scalars.int_parser(0, MAX_STANDBY_DEVICES),
        bundle="value",
    ),
    "tmpfs": Field(
        list_of(TEXT),
        'In-memory folders: "/run", "/cache:size=64MiB".',
        read=mounts.read_tmpfs,
        bundle=shown("target size mode exec"),
    ),
    "shm_size": Field(
        SIZE,
        'The size of /dev/shm. Default: "64MB".',
        parse=scalars.size_parser(MIN_SHM_BYTES),
        bundle="value",
    ),
    "ulimits": Field(
        map_of({"anyOf": [subtables.LIMIT, table_of(subtables.ULIMIT)]}),
        "Per-process limits; -1 is unlimited.",
        read=readers.read_ulimits,
        bundle={"*": disclosures(subtables.ULIMIT)},
    ),
    "sysctls": Field(
        map_of(TEXT_OR_INTEGER),
        "Kernel parameters of the container's namespaces.",
        read=readers.read_sysctls,
        bundle={"*": "value"},
    ),
    "groups": Field(
        list_of(TEXT_OR_INTEGER),
        "Supplementary groups of the container's user.",
        parse=converters.parse_unix_group,
        bundle="value",
    ),
    "hostname": Field(
        TEXT, "The host name inside the container.", parse=converters.parse_hostname, bundle="value"
    ),
    "hosts": Field(
        map_of(TEXT),
        "Extra entries for /etc/hosts, as name = address.",
        read=sections.read_extra_hosts,
        bundle={"*": "value"},
    ),
    "log": Field(
        table_of(subtables.LOG),
        "Log retention on the device.",
        read=sections.read_log_settings,
        bundle=disclosures(subtables.LOG),
    ),
    "logs_from": Field(
        list_of(TEXT),
        'Workloads whose logs this one collects: "shop/web".',
        read=lambda table: log_forwarding.read_producers(table, table.deployment, table.name),
        bundle="value",
    ),
    "logs_to": Field(
        list_of(TEXT),
        "Workloads of other deployments that can collect these logs.",
        read=lambda table: log_forwarding.read_collectors(table, table.deployment),
        bundle="value",
    ),
    "telemetry": Field(
        BOOLEAN,
        "Let the workload publish custom metrics. Default: false.",
        parse=scalars.parse_bool,
        bundle="value",
    ),
    "collect": Field(
        list_of(table_of(metrics.COLLECT, required=("topic", "values"))),
        "MQTT topics whose messages the device records as metrics.",
        read=metrics.read_collect,
        bundle=disclosures(metrics.COLLECT),
    ),
    "alerts": Field(
        map_of(
            table_of(metrics.ALERT, required=("metric",))
            | {"anyOf": [{"required": [key]} for key in metrics.CONDITION_KEYS]}
        ),
        "Alert rules for the workload's metrics, by name.",
        read=metrics.read_alerts,
        bundle={"*": disclosures(metrics.ALERT)},
    ),
    "stale_after": Field(
        DURATION,
        'How long a reading counts as the current value. Default: "15m".',
        read=metrics.read_stale_after,
        bundle="value",
    ),
    "serves": Field(
        list_of(SERVED_PORT),
        'Ports on which other workloads reach this one: 5432, "80:8080".',
        read=lambda table: sections.read_service_ports(table, table.name),
        bundle=shown("port protocol target"),
    ),
    "aliases": Field(
        list_of(TEXT),
        "Additional DNS names within the deployment.",
        read=lambda table: sections.read_dns_aliases(table, table.name),
        bundle="value",
    ),
    "networks": Field(
        list_of(TEXT),
        "Workloads that share a network reach each other on all ports.",
        read=lambda table: sections.read_networks(table, table.name),
        bundle="value",
    ),
    "network_from": Field(
        TEXT,
        "The workload whose network namespace this one joins.",
        parse=converters.parse_name,
        bundle="value",
    ),
    "internal": Field(
        BOOLEAN,
        "Allow connections only to other workloads. Default: false.",
        read=sections.read_internal,
        bundle="value",
    ),
    "calls": Field(
        list_of(TEXT),
        'Workloads of other deployments that this one calls: "shop/db".',
        read=lambda table: sections.read_allowed_egress(table, table.deployment),
        bundle="value",
    ),
    "accepts": Field(
        list_of(TEXT),
        "Workloads of other deployments that can connect to this one.",
        read=lambda table: sections.read_allowed_ingress(table, table.deployment),
        bundle="value",
    ),
    "publish": Field(
        choice(sections.PUBLISH_CHOICES),
        'Open `ports` on the replica\'s device ("node") or on every device of its "site".',
        read=sections.read_port_publish_mode,
        bundle="value",
    ),
    "reach": Field(
        choice(sections.REACH_CHOICES),
        'Where clients can be. Default: "site".',
        read=sections.read_service_visibility,
        bundle="value",
    ),
    "load_balancing": Field(
        choice(sections.LOAD_BALANCING_CHOICES),
        'Whether clients prefer a replica on their own device. Default: "auto".',
        read=sections.read_load_balancing,
        bundle="value",
    ),
    # `edge.manifest.parser` derives these from the whole manifest.
    "site_needs": Field(bundle="value"),
    "value_tables": Field(bundle="keys"),
    "site_values": Field(bundle="keys"),
    "secrets_per": Field(bundle={"*": "value"}),
    "held": Field(),  # from `edgectl rollout hold`
    # `edge.manifest.workloads` reads these into the `Draft`, as they need a registry or files.
    "image": Field(
        TEXT,
        'The image, with its registry: "docker.io/library/nginx:1.28".',
        bundle=subtables.IMAGE_DISCLOSURE,
    ),
    "build": Field(
        {"anyOf": [TEXT, table_of(subtables.BUILD)]},
        "The folder to build the image from. Use it instead of `image`.",
    ),
    "via_hub": Field(BOOLEAN, "Send the image to devices through the hub. Default: false."),
    "disk": Field(
        TEXT,
        "The boot disk image of a virtual machine. Use it instead of `image`.",
        bundle=subtables.IMAGE_DISCLOSURE,
    ),
    "qemu": Field(TEXT, "The QEMU image that runs a virtual machine."),
    "files": Field(
        map_of(TEXT), "Configuration files, as path in the container = local file.", bundle="keys"
    ),
    "seeds": Field(
        map_of(TEXT),
        'What new volumes start with, as volume name = local folder or "".',
        bundle="keys",
    ),
    "mounts": Field(
        map_of({"anyOf": [TEXT, subtables.IMAGE_MOUNT_TABLE]}),
        "Read-only files, folders and images, as container path = local path or table.",
        bundle="keys",
    ),
    "image_mounts": Field(read=image_mounts.read_image_mounts, bundle="keys"),
}
