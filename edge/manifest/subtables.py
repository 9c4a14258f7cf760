"""The keys of the tables within a workload. `edge.manifest.sections` and others read them."""

from edge.manifest import converters, sections
from edge.manifest.declarations import (
    BOOLEAN,
    DURATION,
    NAME,
    PLACEHOLDER_PATTERN,
    SCALAR,
    SIZE,
    TEXT,
    Disclosure,
    Field,
    Schema,
    choice,
    integer,
    list_of,
    map_of,
    shown,
    table_of,
)
from edge.model.folders import MAX_USER_ID
from edge.model.replication import MAX_COPIES
from edge.model.workloads import MIN_COPIES_MAX
from edge.names import REPLICAS_MAX

LIMIT: Schema = {"type": "integer", "minimum": -1}
CPUS: Schema = {"type": "number", "minimum": sections.CPUS_MIN, "maximum": sections.CPUS_MAX}
ANY_PROBE = [{"required": [probe]} for probe in sections.PROBE_KINDS]
IMAGE_PROBE = {"required": ["from_image"], "not": {"anyOf": ANY_PROBE}}
IMAGE_DISCLOSURE: Disclosure = {
    **shown("reference digest tag on_hub"),
    "platforms": shown("architecture manifest image_id"),
}

SECRET_SOURCES = {
    "file": Field(TEXT, "The file with the secret, relative to the manifest."),
    "env": Field(TEXT, "The environment variable with the secret."),
}
BUILD_SECRET = {
    **table_of(SECRET_SOURCES),
    "oneOf": [{"required": [key]} for key in SECRET_SOURCES],
}
BUILD = {
    "context": Field(TEXT, 'The folder to build, relative to the manifest. Default: ".".'),
    "file": Field(TEXT, 'The Dockerfile, relative to the context. Default: "Dockerfile".'),
    "inline": Field(TEXT, "The text of the Dockerfile. Use it instead of `file`."),
    "target": Field(TEXT, "The stage to build. Default: the last one."),
    "args": Field(map_of(SCALAR), "Build arguments."),
    "secrets": Field(map_of(BUILD_SECRET), "Secrets for `RUN --mount=type=secret`, by ID."),
    "no_cache": Field(BOOLEAN, "Build without the builder's cache."),
    "pull": Field(BOOLEAN, "Pull the base images for each build."),
}
IMAGE_MOUNT = {
    "image": Field(TEXT, "The image to mount."),
    "build": Field(TEXT, "The folder to send as an image, relative to the manifest."),
    "deploy_keys": Field(list_of(TEXT), "The deploy keys that may change this image."),
    "deploy_key_uploads": Field(BOOLEAN, "Let those keys upload it to the hub. Default: false."),
}
IMAGE_MOUNT_TABLE = {
    **table_of(IMAGE_MOUNT),
    "oneOf": [{"required": [key]} for key in ("image", "build")],
}
AUTOSCALING = {
    "min": Field(integer(1, REPLICAS_MAX), "The fewest replicas. Default: 1."),
    "max": Field(integer(1, REPLICAS_MAX), "The most replicas."),
    "cpu": Field(TEXT, 'The target CPU use, as a share of `resources.cpus`. Default: "70%".'),
}
ULIMIT = {
    "soft": Field(LIMIT, "The soft limit.", bundle="value"),
    "hard": Field(LIMIT, "The hard limit.", bundle="value"),
}
PERMISSIONS = {
    "mode": Field(TEXT, 'The permission bits. Default: "0444".', bundle="value"),
    "uid": Field(integer(0, MAX_USER_ID), "The owner. Default: 0.", bundle="value"),
    "gid": Field(integer(0, MAX_USER_ID), "The group. Default: 0.", bundle="value"),
}
LOG = {
    "keep": Field(
        choice(sections.LOG_KEEP_CHOICES),
        'Where the log is stored. Default: "disk".',
        bundle="value",
    ),
    "size": Field(SIZE, 'How much output is kept. Default: "1MiB".', bundle="value"),
}
REPLICATE = {
    "every": Field(DURATION, 'The interval between syncs. Default: "1m".', bundle="value"),
    "copies": Field(
        integer(0, MAX_COPIES),
        "The number of other devices that keep a copy; 0 keeps only restore points. Default: 1.",
        bundle="value",
    ),
    "failover_after": Field(
        DURATION, 'How long a standby waits for a lost device. Default: "1m".', bundle="value"
    ),
    "max_lag": Field(
        DURATION,
        "The oldest copy that starts by itself. Default: 10 times `every`.",
        bundle="value",
    ),
}
LEADER = {
    "lease": Field(DURATION, 'The duration of the leader\'s lease. Default: "4s".', bundle="value"),
    "min_copies": Field(
        integer(1, MIN_COPIES_MAX),
        "The fewest copies that must have each write. Default: 2, or 1 with two replicas.",
        bundle="value",
    ),
}
BACKUP = {
    "repository": Field(TEXT, 'The restic repository: "rest:https://backup.example/@{site}/shop".'),
    "password_secret": Field(NAME, "The secret that encrypts the repository.", bundle="value"),
    "at": Field(TEXT, 'A cron schedule. Default: "0 2 * * *".', bundle="value"),
    "zone": Field(TEXT, 'The time zone, or "@{timezone}". Default: "UTC".', bundle="value"),
    "keep": Field(
        {**DURATION, "pattern": f"^all$|{DURATION['pattern']}"},
        'How long backups are kept, or "all" for an append-only server. Default: "30d".',
        bundle="value",
    ),
    "exclude": Field(
        list_of(TEXT),
        'What is not saved: volumes, host folders, and paths such as "data/cache".',
        bundle="value",
    ),
    "env": Field(map_of(SCALAR), "Environment variables for restic.", bundle="keys"),
    "secrets": Field(map_of(TEXT), 'Secrets for restic, as name = "$VARIABLE".', bundle="keys"),
    "files": Field(map_of(TEXT), "Files for restic, such as a CA certificate.", bundle="keys"),
    "calls": Field(
        list_of(TEXT), 'The server, if it is a workload: "office/backups".', bundle="value"
    ),
    "image": Field(TEXT, "An image with restic 0.18 or later.", bundle=IMAGE_DISCLOSURE),
    "via_hub": Field(BOOLEAN, "Send that image through the hub. Default: as for the workload."),
    "values": Field(bundle="value"),
    "value_tables": Field(bundle="keys"),
    "secrets_per": Field(bundle={"*": "value"}),
}
RESOURCES = {
    "memory": Field(SIZE, 'The memory limit and reservation, such as "256MiB".', bundle="value"),
    "cpus": Field(CPUS, "The CPU limit in cores.", bundle="value"),
    "pids": Field(
        integer(1, sections.PIDS_MAX),
        "The most processes and threads. Default: 256.",
        bundle="value",
    ),
    "ephemeral_storage": Field(
        SIZE, "The maximum size of the container's writable layer.", bundle="value"
    ),
}
SECURITY = {
    "capabilities": Field(
        list_of(TEXT), 'Linux capabilities, such as "NET_ADMIN". Default: none.', bundle="value"
    ),
    "root_capabilities": Field(
        list_of(TEXT), "Capabilities that only root keeps. Default: none.", bundle="value"
    ),
    "privileges": Field(
        BOOLEAN, "Let setuid programs gain privileges. Default: false.", bundle="value"
    ),
    "seccomp": Field(
        choice((True, False, "default", "unconfined")),
        "Filter system calls. Default: true.",
        bundle="value",
    ),
    "read_only": Field(
        BOOLEAN, "Make the root file system read-only. Default: false.", bundle="value"
    ),
}
HEALTH = {
    "http": Field(
        TEXT, 'A URL that must answer with 2xx or 3xx: "http://:80/healthz".', bundle="origin"
    ),
    "tcp": Field(TEXT, 'An address that must accept a connection: ":80".', bundle="value"),
    "command": Field(
        list_of(TEXT), "A command in the container that must exit with 0.", bundle="program"
    ),
    "every": Field(DURATION, 'The interval between checks. Default: "10s".', bundle="value"),
    "timeout": Field(DURATION, 'The timeout of each check. Default: "2s".', bundle="value"),
    "start_period": Field(
        DURATION, "How long after a start failed checks are ignored.", bundle="value"
    ),
    "fail_after": Field(
        integer(1, 1000), "Consecutive failures until unhealthy. Default: 3.", bundle="value"
    ),
    "restart": Field(BOOLEAN, "Restart an unhealthy container. Default: true.", bundle="value"),
    "start_interval": Field(
        DURATION, "The interval between checks during `start_period`.", bundle="value"
    ),
    "from_image": Field(
        BOOLEAN, "Take missing settings from the image's HEALTHCHECK.", bundle="value"
    ),
}
BUSY = {
    "http": Field(
        TEXT, 'A URL that answers with 2xx or 3xx while busy: "http://:80/busy".', bundle="origin"
    ),
    "tcp": Field(TEXT, 'An address that accepts a connection while busy: ":80".', bundle="value"),
    "command": Field(
        list_of(TEXT), "A command in the container that exits with 0 while busy.", bundle="program"
    ),
    "timeout": Field(
        DURATION, 'A probe that takes longer counts as busy. Default: "2s".', bundle="value"
    ),
    "at_most": Field(DURATION, 'The longest delay. Default: "1h".', bundle="value"),
    "updates": Field(BOOLEAN, "Also delay updates and secret rotations.", bundle="value"),
}
RUN = {
    "at": Field(TEXT, 'A cron schedule, such as "0 2 * * mon-fri" or "@daily".', bundle="value"),
    "zone": Field(TEXT, 'The time zone of the schedule. Default: "UTC".', bundle="value"),
    "spread": Field(
        DURATION, "The maximum delay that each device adds to the scheduled time.", bundle="value"
    ),
    "late": Field(
        DURATION,
        'How late a missed run can still start. Default: "1h"; no limit with opening hours.',
        bundle="value",
    ),
    "called": Field(
        BOOLEAN, "Run only when started with `edgectl run`. Default: false.", bundle="value"
    ),
    "topic": Field(
        TEXT, 'The MQTT topic that triggers the job: "mqtt://broker/press/+/done".', bundle="origin"
    ),
    "http": Field(
        integer(1, converters.PORT_MAX),
        "The port on which a POST triggers the job.",
        bundle="value",
    ),
    "methods": Field(
        list_of(choice(sections.HTTP_METHODS)),
        'The HTTP methods that trigger the job. Default: ["POST"].',
        bundle="value",
    ),
    "username": Field(TEXT, "The user name for the MQTT broker."),
    "password_secret": Field(
        NAME, "The entry of `secrets` that holds the broker's password.", bundle="value"
    ),
    "ca_file": Field(
        TEXT, "The entry of `files` that holds the CA of an mqtts:// broker.", bundle="value"
    ),
    "retries": Field(
        integer(0, sections.RETRIES_MAX), "Retries after a failure. Default: 0.", bundle="value"
    ),
    "timeout": Field(
        {**DURATION, "pattern": f"^none$|{DURATION['pattern']}"},
        'The maximum duration of an attempt, or "none". Default: "1h".',
        bundle="value",
    ),
    "http_private": Field(bundle="value"),
}
SITE_DURATION = DURATION | {"pattern": f"{DURATION['pattern']}|{PLACEHOLDER_PATTERN}"}
HOURS = {
    "opens": Field(
        TEXT, 'When the period starts, as a cron expression: "0 8 * * mon-fri".', bundle="value"
    ),
    "lasts": Field(SITE_DURATION, 'The length of the period, such as "2h".', bundle="value"),
    "zone": Field(TEXT, 'The time zone, such as "Europe/Berlin". Default: "UTC".', bundle="value"),
}
