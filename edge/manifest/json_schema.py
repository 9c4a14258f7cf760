"""The JSON Schema of a manifest, for completion and hints in editors.

It describes keys, types and choices, and accepts every valid manifest. The parser checks more,
such as how settings combine. Draft 7 is used because TOML editors support it.
"""

from collections.abc import Iterable, Mapping

from edge import names
from edge.manifest import converters, rollout, sections, workloads
from edge.model.folders import MAX_USER_ID
from edge.model.replication import MAX_COPIES

Schema = dict[str, object]

TEXT: Schema = {"type": "string"}
BOOLEAN: Schema = {"type": "boolean"}
TEXT_OR_INTEGER: Schema = {"type": ["string", "integer"]}
NAME: Schema = {**TEXT, "pattern": f"^{names.NAME.pattern}$"}
SIZE: Schema = {**TEXT_OR_INTEGER, "pattern": r"^[0-9]+(\.[0-9]+)? ?[KMG]i?B$"}
DURATION: Schema = {"type": ["string", "number"], "pattern": r"^[0-9]+(\.[0-9]+)? ?(ms|s|m|h)$"}
PORT: Schema = {**TEXT_OR_INTEGER, "minimum": 1, "maximum": converters.PORT_MAX}
PUBLISHED_PORT: Schema = {**PORT, "pattern": r"^(.+:)?[0-9]{1,5}(-[0-9]{1,5})?(/(tcp|udp))?$"}
SERVED_PORT: Schema = {
    **PORT,
    "pattern": f"^([0-9]{{1,5}}(/(tcp|udp))?|{sections.EXPOSED_PORTS_KEYWORD})$",
}
VOLUME: Schema = {**TEXT, "pattern": "^[^:]+:[^:]"}


def manifest_schema() -> Schema:
    """Return the JSON Schema of a whole manifest."""
    keys = {
        "name": (NAME, "The name of the deployment."),
        "workload": (
            {**_map(_workload()), "propertyNames": NAME, "minProperties": 1},
            "The workloads of the deployment, each in a [workload.NAME] table.",
        ),
        "together": (BOOLEAN, "Run all workloads on the same device. Default: false."),
        "rollout": (_rollout(), "How a new revision replaces the old one. Default: all at once."),
    }
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Tutti manifest",
        **_table(keys, required=("name", "workload")),
    }


def _table(keys: Mapping[str, tuple[Schema, str]], required: Iterable[str] = ()) -> Schema:
    """Return the schema of a table; ``keys`` maps each key to its schema and description."""
    properties = {key: {"description": text, **shape} for key, (shape, text) in keys.items()}
    table: Schema = {"type": "object", "properties": properties, "additionalProperties": False}
    return {**table, "required": [*required]} if required else table


def _map(values: Schema) -> Schema:
    return {"type": "object", "additionalProperties": values}


def _list(items: Schema) -> Schema:
    return {"type": "array", "items": items}


def _integer(low: int, high: int) -> Schema:
    return {"type": "integer", "minimum": low, "maximum": high}


def _choice(choices: Iterable[object]) -> Schema:
    return {"enum": [*choices]}


def _workload() -> Schema:
    table = _table(_container_keys() | _placement_keys() | _network_keys() | _storage_keys())
    sources = [{"required": [key]} for key in ("image", "build", "disk")]
    return {"description": "A container, job or virtual machine.", **table, "oneOf": sources}


def _build() -> Schema:
    sources = {
        "file": (TEXT, "The file with the secret, relative to the manifest."),
        "env": (TEXT, "The environment variable with the secret."),
    }
    secret = {**_table(sources), "oneOf": [{"required": [key]} for key in sources]}
    keys = {
        "context": (TEXT, 'The folder to build, relative to the manifest. Default: ".".'),
        "file": (TEXT, 'The Dockerfile, relative to the context. Default: "Dockerfile".'),
        "inline": (TEXT, "The text of the Dockerfile. Use it instead of `file`."),
        "target": (TEXT, "The stage to build. Default: the last one."),
        "args": (_map(TEXT), "Build arguments."),
        "secrets": (_map(secret), "Secrets for `RUN --mount=type=secret`, by ID."),
        "no_cache": (BOOLEAN, "Build without the builder's cache."),
        "pull": (BOOLEAN, "Pull the base images for each build."),
    }
    return {"anyOf": [TEXT, _table(keys)]}


def _container_keys() -> dict[str, tuple[Schema, str]]:
    limit: Schema = {"type": "integer", "minimum": -1}
    limits = _table({"soft": (limit, "The soft limit."), "hard": (limit, "The hard limit.")})
    log = {
        "keep": (_choice(sections.LOG_KEEP_CHOICES), 'Where the log is stored. Default: "disk".'),
        "size": (SIZE, 'How much output is kept. Default: "1MiB".'),
    }
    return {
        "image": (TEXT, 'The image, with its registry: "docker.io/library/nginx:1.28".'),
        "build": (_build(), "The folder to build the image from. Use it instead of `image`."),
        "deploy_keys": (_list(TEXT), "The deploy keys that may change the workload's image."),
        "deploy_key_uploads": (BOOLEAN, "Let those keys upload images to the hub. Default: false."),
        "via_hub": (BOOLEAN, "Send the image to devices through the hub. Default: false."),
        "disk": (TEXT, "The boot disk image of a virtual machine. Use it instead of `image`."),
        "qemu": (TEXT, "The QEMU image that runs a virtual machine."),
        "command": (_list(TEXT), "The command and its arguments. No shell is involved."),
        "entrypoint": (_list(TEXT), "The entrypoint and its arguments."),
        "env": (_map(TEXT), "Environment variables. Use `secrets` for passwords."),
        "user": (TEXT, 'The user inside the container: "1000", "app" or "app:app".'),
        "groups": (_list(TEXT_OR_INTEGER), "Supplementary groups of the container's user."),
        "working_folder": (TEXT, "The working directory of the container's process."),
        "init": (BOOLEAN, "Run a small init process as PID 1. Default: true."),
        "stop_signal": (TEXT, 'The signal that stops the container, such as "SIGTERM".'),
        "stop_after": (DURATION, 'The grace period before SIGKILL. Default: "10s".'),
        "sysctls": (_map(TEXT_OR_INTEGER), "Kernel parameters of the container's namespaces."),
        "ulimits": (_map({"anyOf": [limit, limits]}), "Per-process limits; -1 is unlimited."),
        "telemetry": (BOOLEAN, "Let the workload publish custom metrics. Default: false."),
        "needs": (_list(TEXT), "The workloads that must be ready before this one starts."),
        "log": (_table(log), "Log retention on the device."),
        "resources": (_resources(), "The resource limits of each container."),
        "security": (_security(), "Capabilities and other security settings."),
        "health": (_health(), "The health check. Set one of `http`, `tcp` and `command`."),
        "busy": (_busy(), "A probe that delays a planned reboot for as long as it succeeds."),
        "run": (_job(), "Makes the workload a job, which runs to completion."),
        "hours": (_period({}), "The times at which the workload runs. Default: always."),
    }


def _placement_keys() -> dict[str, tuple[Schema, str]]:
    labels: Schema = {"anyOf": [_map(TEXT), _list(TEXT)]}
    autoscaling = {
        "min": (_integer(1, workloads.REPLICAS_MAX), "The fewest replicas. Default: 1."),
        "max": (_integer(1, workloads.REPLICAS_MAX), "The most replicas."),
        "cpu": (TEXT, 'The target CPU use, as a share of `resources.cpus`. Default: "70%".'),
    }
    return {
        "replicas": (
            {"anyOf": [_integer(0, workloads.REPLICAS_MAX), _table(autoscaling, ["max"])]},
            "The number of replicas in the fleet, or a range for autoscaling. Default: 1.",
        ),
        "every": (TEXT, 'One replica per device with a label ("role=x"), device ("*") or "site".'),
        "require": (labels, "Labels that a device must have."),
        "prefer": (labels, "Labels that the scheduler prefers among otherwise equal devices."),
        "sites": (_list(NAME), "The sites in which the workload can run. Default: all."),
        "failover": (
            _choice(workloads.FAILOVER_CHOICES),
            'Whether a replica moves if its device fails. "strict" never runs two copies.',
        ),
        "rejoin": (_choice(workloads.REJOIN_CHOICES), "Which copy survives a network split."),
        "lease": (DURATION, 'The lease duration for failover = "strict". Default: "8s".'),
        "takers": (
            _integer(0, workloads.MAX_STANDBY_DEVICES),
            "The number of standby devices that receive the secrets in advance. Default: 2.",
        ),
    }


def _network_keys() -> dict[str, tuple[Schema, str]]:
    return {
        "network": (_choice(workloads.NETWORK_CHOICES), 'The network mode. Default: "bridge".'),
        "ports": (_list(PUBLISHED_PORT), 'Ports to publish on the device: "8080:80", "53/udp".'),
        "publish": (
            _choice(sections.PUBLISH_CHOICES),
            'Open `ports` on the replica\'s device ("node") or on every device of its "site".',
        ),
        "serves": (_list(SERVED_PORT), "Ports on which other workloads reach this one."),
        "aliases": (_list(TEXT), "Additional DNS names within the deployment."),
        "networks": (_list(TEXT), "Workloads that share a network reach each other on all ports."),
        "network_from": (TEXT, "The workload whose network namespace this one joins."),
        "internal": (BOOLEAN, "Allow connections only to other workloads. Default: false."),
        "calls": (_list(TEXT), 'Workloads of other deployments that this one calls: "shop/db".'),
        "accepts": (_list(TEXT), "Workloads of other deployments that can connect to this one."),
        "logs_from": (_list(TEXT), 'Workloads whose logs this one collects: "shop/web".'),
        "logs_to": (_list(TEXT), "Workloads of other deployments that can collect these logs."),
        "reach": (_choice(sections.REACH_CHOICES), 'Where clients can be. Default: "site".'),
        "load_balancing": (
            _choice(sections.LOAD_BALANCING_CHOICES),
            'Whether clients prefer a replica on their own device. Default: "auto".',
        ),
        "hostname": (TEXT, "The host name inside the container."),
        "hosts": (_map(TEXT), "Extra entries for /etc/hosts, as name = address."),
    }


def _storage_keys() -> dict[str, tuple[Schema, str]]:
    permissions = {
        "mode": (TEXT, 'The permission bits. Default: "0444".'),
        "uid": (_integer(0, MAX_USER_ID), "The owner. Default: 0."),
        "gid": (_integer(0, MAX_USER_ID), "The group. Default: 0."),
    }
    return {
        "volumes": (_list(VOLUME), 'Volumes and host folders: "data:/data", "/srv/x:/x:ro".'),
        "replicate": (_replicate(), "Keep copies of the volumes on other devices of the site."),
        "tmpfs": (_list(TEXT), 'In-memory folders: "/run", "/cache:size=64MiB".'),
        "shm_size": (SIZE, 'The size of /dev/shm. Default: "64MB".'),
        "devices": (_list(TEXT), 'Hardware to pass in: "/dev/video0", "nvidia.com/gpu=all".'),
        "files": (_map(TEXT), "Configuration files, as path in the container = local file."),
        "seeds": (_map(TEXT), "What new volumes start with, as volume name = local folder."),
        "mounts": (_map(TEXT), "Read-only files and folders, as container path = local path."),
        "permissions": (_map(_table(permissions)), "Mode and owner of secret and mounted files."),
        "timezone": (_choice(workloads.TIMEZONE_CHOICES), "Use the device's time zone."),
        "reload": (TEXT, 'The signal that reloads `files` and secret files, such as "HUP".'),
        "secrets": (_map(TEXT), 'Secrets, as name = "/path/of/file" or name = "$VARIABLE".'),
    }


def _replicate() -> Schema:
    keys = {
        "every": (DURATION, 'The interval between syncs. Default: "1m".'),
        "copies": (_integer(1, MAX_COPIES), "The number of devices that keep a copy. Default: 1."),
        "failover_after": (DURATION, 'How long a standby waits for a lost device. Default: "1m".'),
        "max_lag": (DURATION, "The oldest copy that starts by itself. Default: 10 times `every`."),
    }
    return {"anyOf": [BOOLEAN, _table(keys)]}


def _resources() -> Schema:
    cpus: Schema = {"type": "number", "minimum": sections.CPUS_MIN, "maximum": sections.CPUS_MAX}
    keys = {
        "memory": (SIZE, 'The memory limit and reservation, such as "256MiB".'),
        "cpus": (cpus, "The CPU limit in cores."),
        "pids": (_integer(1, sections.PIDS_MAX), "The most processes and threads. Default: 256."),
        "ephemeral_storage": (SIZE, "The maximum size of the container's writable layer."),
    }
    return _table(keys)


def _security() -> Schema:
    seccomp = _choice((True, False, "default", "unconfined"))
    keys = {
        "capabilities": (_list(TEXT), 'Linux capabilities, such as "NET_ADMIN". Default: none.'),
        "root_capabilities": (_list(TEXT), "Capabilities that only root keeps. Default: none."),
        "privileges": (BOOLEAN, "Let setuid programs gain privileges. Default: false."),
        "seccomp": (seccomp, "Filter system calls. Default: true."),
        "read_only": (BOOLEAN, "Make the root file system read-only. Default: false."),
    }
    return _table(keys)


def _health() -> Schema:
    keys = {
        "http": (TEXT, 'A URL that must answer with 2xx or 3xx: "http://:80/healthz".'),
        "tcp": (TEXT, 'An address that must accept a connection: ":80".'),
        "command": (_list(TEXT), "A command in the container that must exit with 0."),
        "every": (DURATION, 'The interval between checks. Default: "10s".'),
        "timeout": (DURATION, 'The timeout of each check. Default: "2s".'),
        "start_period": (DURATION, "How long after a start failed checks are ignored."),
        "fail_after": (_integer(1, 1000), "Consecutive failures until unhealthy. Default: 3."),
        "restart": (BOOLEAN, "Restart an unhealthy container. Default: true."),
        "start_interval": (DURATION, "The interval between checks during `start_period`."),
        "from_image": (BOOLEAN, "Take missing settings from the image's HEALTHCHECK."),
    }
    probes = [{"required": [probe]} for probe in sections.PROBE_KINDS]
    inherited = {"required": ["from_image"], "not": {"anyOf": probes}}
    return {**_table(keys), "oneOf": [*probes, inherited]}


def _busy() -> Schema:
    keys = {
        "http": (TEXT, 'A URL that answers with 2xx or 3xx while busy: "http://:80/busy".'),
        "tcp": (TEXT, 'An address that accepts a connection while busy: ":80".'),
        "command": (_list(TEXT), "A command in the container that exits with 0 while busy."),
        "timeout": (DURATION, 'A probe that takes longer counts as busy. Default: "2s".'),
        "at_most": (DURATION, 'The longest delay of one reboot. Default: "1h".'),
    }
    return {**_table(keys), "oneOf": [{"required": [probe]} for probe in sections.PROBE_KINDS]}


def _job() -> Schema:
    keys: dict[str, tuple[Schema, str]] = {
        "at": (TEXT, 'A cron schedule, such as "0 2 * * mon-fri" or "@daily".'),
        "zone": (TEXT, 'The time zone of the schedule. Default: "UTC".'),
        "spread": (DURATION, "The maximum delay that each device adds to the scheduled time."),
        "late": (DURATION, 'How late a missed run can still start. Default: "1h".'),
        "called": (BOOLEAN, "Run only when started with `edgectl run`. Default: false."),
        "topic": (TEXT, 'The MQTT topic that triggers the job: "mqtt://broker/press/+/done".'),
        "http": (_integer(1, converters.PORT_MAX), "The port on which a POST triggers the job."),
        "methods": (
            {"type": "array", "items": {"enum": list(sections.HTTP_METHODS)}},
            'The HTTP methods that trigger the job. Default: ["POST"].',
        ),
        "username": (TEXT, "The user name for the MQTT broker."),
        "password_secret": (NAME, "The entry of `secrets` that holds the broker's password."),
        "ca_file": (TEXT, "The entry of `files` that holds the CA of an mqtts:// broker."),
        "retries": (_integer(0, sections.RETRIES_MAX), "Retries after a failure. Default: 0."),
        "timeout": (
            {**DURATION, "pattern": f"^none$|{DURATION['pattern']}"},
            'The maximum duration of an attempt, or "none". Default: "1h".',
        ),
    }
    return _table(keys)


def _period(more_keys: Mapping[str, tuple[Schema, str]]) -> Schema:
    """Return the schema of a recurring period: operating hours or an update window."""
    keys = {
        "opens": (TEXT, 'When the period starts, as a cron expression: "0 8 * * mon-fri".'),
        "lasts": (DURATION, 'The length of the period, such as "2h".'),
        "zone": (TEXT, 'The time zone, such as "Europe/Berlin". Default: "UTC".'),
    }
    return _table({**keys, **more_keys}, required=("opens", "lasts"))


def _rollout() -> Schema:
    window = _period({"spread": (DURATION, "The maximum delay that each device adds to `opens`.")})
    keys = {
        "strategy": (_choice(rollout.STRATEGIES), 'The rollout strategy. Default: "rolling".'),
        "waves": (_list(TEXT_OR_INTEGER), 'Devices to update in turn: ["1", "site=lab", "100%"].'),
        "max_unavailable": (TEXT_OR_INTEGER, 'How many replicas can be down at once: 1 or "25%".'),
        "group_by": (_choice(["site"]), "Update at most one device in each site at a time."),
        "healthy_for": (DURATION, 'The bake time on each device. Default: "10s".'),
        "progress_deadline": (DURATION, 'The time allowed for each device. Default: "10m".'),
        "on_failure": (_choice(rollout.ON_FAILURE_CHOICES), "What happens if a device fails."),
        "order": (_choice(rollout.ORDER_CHOICES), "Whether the new container starts first."),
        "keep_for": (DURATION, 'How long blue-green keeps the old replicas. Default: "10m".'),
        "window": (window, "The times at which updates can start. Default: always."),
    }
    return _table(keys)
