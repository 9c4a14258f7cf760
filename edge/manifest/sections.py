"""Parses a workload's nested settings: resources, health check, job schedule and others."""

import re
from collections.abc import Iterator

from edge.manifest import converters, cron, kernel, rollout, scalars
from edge.manifest.fields import TomlTable, convert_or_raise_at, expect_list, toml_keys_of_struct
from edge.manifest.line_numbers import KeyPath
from edge.model import (
    NO_TIMEOUT,
    Busy,
    Health,
    Hours,
    LoadBalancing,
    Log,
    LogPlace,
    Publish,
    Reach,
    Resources,
    Run,
    Security,
    Serve,
    Workload,
    virtual_machines,
)
from edge.model.metrics import Collect
from edge.model.workloads import DEFAULT_LATE, WRITTEN_DEFAULT_LATE
from edge.names import deployment_of, is_name
from edge.placement import ports
from edge.util import crontab
from edge.util.units import DAY, GIB, HOUR, KIB, MIB
lazy from edge.model import mqtt_trigger
lazy from edge.runs import schedule

MIN_MEMORY_LIMIT_BYTES = MIB  # less means a missing unit, as no program fits
HOURS_KEYS = {"opens": "", "lasts": "", "zone": "", "closes": "write `lasts`"}
CPUS_MIN = 0.01  # the kernel's smallest quota: 1 ms in a period of 100 ms
CPUS_MAX = 4096.0
PIDS_MAX = 2**22  # Linux's own limit, PID_MAX_LIMIT
MIN_STORAGE_BYTES = MIB  # less means a missing unit, or no disk use at all
STORAGE_KEY_HINTS = dict.fromkeys(
    ("disk", "ephemeral-storage", "ephemeral_disk", "size", "storage"), "write `ephemeral_storage`"
)
"""Hints for the keys that other tools use instead of ``ephemeral_storage``."""
MIN_LOG_BYTES = 64 * KIB  # less means a missing unit, or fits no stack trace
MAX_LOG_BYTES = GIB  # more is never read, and would fill the disk
MAX_IN_MEMORY_LOG_BYTES = 64 * MIB  # secrets and sockets share that tmpfs
LOG_KEEP_CHOICES: tuple[LogPlace, ...] = ("disk", "memory")
PUBLISH_CHOICES: tuple[Publish, ...] = ("node", "site")
REACH_CHOICES: tuple[Reach, ...] = ("site", "fleet")
LOAD_BALANCING_CHOICES: tuple[LoadBalancing, ...] = ("auto", "local", "spread")
PROBE_INTERVAL_RANGE = (0.1, DAY)
PROBE_TIMEOUT_RANGE = (0.1, HOUR)
START_PERIOD_RANGE = (0.0, DAY)  # longer would in effect disable the check
BUSY_TIMEOUT_RANGE = (0.1, 60.0)
BUSY_LIMIT_RANGE = (1.0, 7 * DAY)
PROBE_KINDS = ("http", "tcp", "command")
HEALTH_KEY_HINTS = {
    "interval": "write `every`",
    "retries": "write `fail_after`",
    "test": "write `command`",
}
"""Docker Compose health check key → a hint that names the key to use in a manifest."""
DOCKER_HEALTH_DEFAULTS = Health(every=30.0, timeout=30.0)
"""The defaults with ``from_image``, for the settings that the image does not have either."""
IMAGE_HEALTH_KEYS = ("command", "every", "timeout", "start_period", "fail_after")
"""The health check settings that an image's `HEALTHCHECK` can supply."""
MAX_JOB_START_DELAY = 31 * DAY
RETRIES_MAX = 100
JOB_TIMEOUT_RANGE = (1.0, 7 * DAY)
NO_TIMEOUT_TEXT = "none"
JOB_KEY_HINTS = {
    "attempts": "write `retries`, the number of restarts after a failure",
    "backoffLimit": "write `retries`",
    "cron": "write `at`",
    "http_private": "remove this key; to expose a function to the LAN, use `ports`",
    "password": "write `password_secret`, the name of a secret that holds the password",
    "schedule": "write `at`",
    "startingDeadlineSeconds": "write `late`",
    "templates": "write placeholders in `at` and `zone`",
    "timezone": "write `zone`",
}
"""Hints for invalid keys in a job's ``run`` table, such as those of Kubernetes and Nomad."""
JOB_TRIGGER_KEYS = ("at", "called", "topic", "http")
HTTP_METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE")
REQUIRED_BROKER_KEYS = {"username": "topic", "password_secret": "username", "ca_file": "topic"}
"""A key of ``run`` or ``collect`` → the key that it requires."""
KEYS_INVALID_FOR_JOBS = {
    "health": "a job's exit code decides its success",
    "busy": "a running job always delays a reboot",
    "reload": "a job reads its files at each start",
}
ALIASES_MAX = 64  # `edge.model.Workload.aliases`
MAX_HOSTS_ENTRIES = 64  # `edge.model.Workload.hosts`
MAPPED_PORTS_MAX = 16  # they must fit one gossip entry: see `node.network.target_ports`
EXPOSED_PORTS_KEYWORD = "exposed"
"""The value in `serves` that stands for all ports that the image exposes."""
IP_LIKE_NAME_PATTERN = re.compile(r"localhost|\d+|0x[0-9a-f]*")
"""Matches names that programs parse as an IP address instead of looking them up in DNS."""


def read_command(table: TomlTable, key: str) -> tuple[str, ...]:
    """Return a command as a list of arguments; no shell is involved."""
    value = table.content.get(key, [])
    place = table.place.at(key)
    if isinstance(value, str):
        advice = 'no shell runs commands; write a list such as ["sh", "-c", "…"]'
        raise place.error(f"cannot use {scalars.quote_value(value)}: {advice}")
    return tuple(
        convert_or_raise_at(item, converters.parse_command_argument, place.at(index))
        for index, item in enumerate(expect_list(value, place))
    )


def read_resources(table: TomlTable) -> Resources:
    """Return a workload's resource limits."""
    default = Resources()
    inner = table.subtable("resources", toml_keys_of_struct(Resources) | STORAGE_KEY_HINTS)
    return Resources(
        memory=inner.read("memory", scalars.size_parser(MIN_MEMORY_LIMIT_BYTES), default.memory),
        cpus=inner.read("cpus", scalars.number_parser(CPUS_MIN, CPUS_MAX), default.cpus),
        pids=inner.read("pids", scalars.int_parser(1, PIDS_MAX), default.pids),
        ephemeral_storage=inner.read(
            "ephemeral_storage", scalars.size_parser(MIN_STORAGE_BYTES), 0
        ),
    )


def read_security(table: TomlTable) -> Security:
    """Return a workload's security settings; seccomp also accepts "unconfined"."""
    inner = table.subtable("security", toml_keys_of_struct(Security))
    for_root = inner.read_list("root_capabilities", kernel.parse_root_capability)
    return Security(
        root_capabilities=tuple(sorted(for_root)),
        capabilities=tuple(sorted(inner.read_list("capabilities", kernel.parse_capability))),
        privileges=inner.read("privileges", scalars.parse_bool, default=False),
        seccomp=inner.read("seccomp", _seccomp, default=True),
        read_only=inner.read("read_only", scalars.parse_bool, default=False),
    )


def _seccomp(value: object) -> bool:
    if isinstance(value, str):
        return scalars.choice_parser(("default", "unconfined"))(value) == "default"
    return scalars.parse_bool(value)


def read_health_check(table: TomlTable) -> Health | None:
    """Return a workload's health check, None if it has none."""
    if "health" not in table:
        return None
    inner = _health_table(table)
    inherited = read_image_health_keys(table)
    default = DOCKER_HEALTH_DEFAULTS if inherited else Health()
    _check_probe_kind(table, "health", inner, inherited)
    default_start = virtual_machines.HEALTH_CHECK_START_PERIOD if "disk" in table else 0.0
    return Health(
        http=inner.read("http", converters.parse_http_probe, ""),
        tcp=inner.read("tcp", converters.parse_tcp_probe, ""),
        command=read_command(inner, "command"),
        every=inner.read_seconds("every", PROBE_INTERVAL_RANGE, default.every),
        timeout=inner.read_seconds("timeout", PROBE_TIMEOUT_RANGE, default.timeout),
        start_period=inner.read_seconds("start_period", START_PERIOD_RANGE, default_start),
        fail_after=inner.read("fail_after", scalars.int_parser(1, 1000), default.fail_after),
        restart=inner.read("restart", scalars.parse_bool, default=True),
        start_interval=inner.read_seconds("start_interval", PROBE_INTERVAL_RANGE),
        from_image="command" in inherited,
    )


def read_busy_probe(table: TomlTable) -> Busy | None:
    """Return the probe with which a workload delays reboots and updates, None if it has none."""
    if "busy" not in table:
        return None
    inner = table.subtable("busy", toml_keys_of_struct(Busy))
    default = Busy()
    _check_probe_kind(table, "busy", inner)
    if "disk" in table and "http" not in inner:
        raise inner.place.error('cannot probe a VM this way: write busy = { http = "http://:80/" }')
    return Busy(
        http=inner.read("http", converters.parse_http_probe, ""),
        tcp=inner.read("tcp", converters.parse_tcp_probe, ""),
        command=read_command(inner, "command"),
        timeout=inner.read_seconds("timeout", BUSY_TIMEOUT_RANGE, default.timeout),
        at_most=inner.read_seconds("at_most", BUSY_LIMIT_RANGE, default.at_most),
        updates=inner.read("updates", scalars.parse_bool, default=False),
    )


def _check_probe_kind(
    table: TomlTable, key: str, inner: TomlTable, inherited: tuple[str, ...] = ()
) -> None:
    probes = [probe for probe in PROBE_KINDS if probe in inner or probe in inherited]
    if len(probes) != 1 or inner.content.get(probes[0]) in ("", []):
        raise inner.place.error(f"cannot probe: write exactly one of http, tcp, command in `{key}`")
    if probes != ["command"] and table.content.get("network") == "none":
        problem = 'cannot probe over the network with network = "none"'
        raise inner.error(probes[0], f"{problem}: write {key} = {{ command = [ … ] }}")


def read_image_health_keys(table: TomlTable) -> tuple[str, ...]:
    """Return the health check settings that are left to the image's `HEALTHCHECK`."""
    inner = _health_table(table)
    if not inner.read("from_image", scalars.parse_bool, default=False):
        return ()
    written = {"command" if key in PROBE_KINDS else key for key in inner.content}
    return tuple(key for key in IMAGE_HEALTH_KEYS if key not in written)


def _health_table(table: TomlTable) -> TomlTable:
    return table.subtable("health", toml_keys_of_struct(Health) | HEALTH_KEY_HINTS)


def read_job_settings(table: TomlTable) -> Run | None:
    """Return a job's trigger and limits, None for a long-running workload."""
    if "run" not in table:
        return None
    default = Run()
    inner = table.subtable("run", toml_keys_of_struct(Run) | JOB_KEY_HINTS)
    for key in ("zone", "spread", "late"):
        if key in inner and "at" not in inner:
            raise inner.error(key, f'cannot use `{key}` without a schedule: add at = "0 2 * * *"')
    triggers = [each for each in JOB_TRIGGER_KEYS if inner.content.get(each)]
    if len(triggers) > 1:
        advice = f"write `{triggers[0]}` or `{triggers[1]}`"
        raise inner.error(triggers[1], f"cannot have two triggers for one job; {advice}")
    job = Run(
        at=inner.read("at", parse_cron, ""),
        zone=inner.read("zone", rollout.parse_time_zone, default.zone),
        spread=inner.read_seconds("spread", (0.0, DAY)),
        late=_read_late(inner),
        called=inner.read("called", scalars.parse_bool, default=False),
        topic=inner.read("topic", _topic, ""),
        http=inner.read("http", scalars.int_parser(1, converters.PORT_MAX), 0),
        http_private="http" in inner,
        methods=tuple(sorted(inner.read_list("methods", scalars.choice_parser(HTTP_METHODS)))),
        username=inner.read("username", scalars.parse_text, ""),
        password_secret=inner.read("password_secret", scalars.parse_text, ""),
        ca_file=inner.read("ca_file", converters.parse_path, ""),
        retries=inner.read("retries", scalars.int_parser(0, RETRIES_MAX), 0),
        timeout=_read_job_timeout(inner),
    )
    _check_trigger_options(inner, job)
    if job.at and (reason := schedule.schedule_validation_error(job)):
        key = "spread" if job.spread else "at"
        raise inner.error(key, f"cannot use this schedule: {reason}")
    for key, why in KEYS_INVALID_FOR_JOBS.items():
        if key in table:
            raise table.error(key, f"cannot have `{key}` with `run`: {why}; remove it")
    return job


def _read_late(table: TomlTable) -> float:
    late = table.read_seconds("late", (0.0, MAX_JOB_START_DELAY), DEFAULT_LATE)
    return WRITTEN_DEFAULT_LATE if late == DEFAULT_LATE and "late" in table else late


def _read_job_timeout(run: TomlTable) -> float:
    if run.content.get("timeout") == NO_TIMEOUT_TEXT:
        return NO_TIMEOUT
    return run.read_seconds("timeout", JOB_TIMEOUT_RANGE, Run().timeout)


def _check_trigger_options(run: TomlTable, job: Run) -> None:
    """Raise if an option of a function's trigger has no effect."""
    if "methods" in run and not job.http:
        raise run.error("methods", "cannot use `methods` without `http`: add it to `run`")
    if "methods" in run and not job.methods:
        raise run.error("methods", 'cannot use an empty list: write methods = ["POST"]')
    check_broker_options(run)


def check_broker_options(table: TomlTable) -> None:
    """Raise if a login or TLS option of an MQTT subscription has no effect."""
    for key, required in REQUIRED_BROKER_KEYS.items():
        if key in table and not table.content.get(required):
            raise table.error(key, f"cannot use `{key}` without `{required}`: add it")
    if "ca_file" in table and not str(table.content["topic"]).startswith("mqtts://"):
        advice = "start `topic` with mqtts://"
        raise table.error("ca_file", f"cannot use `ca_file` without TLS: {advice}")


def mqtt_subscriptions(workload: Workload) -> Iterator[tuple[KeyPath, Run | Collect]]:
    """Yield the tables of a workload that subscribe to a broker, each with its key path."""
    if workload.run and workload.run.topic:
        yield ("run",), workload.run
    for index, entry in enumerate(workload.collect):
        yield ("collect", index), entry


def read_operating_hours(table: TomlTable) -> Hours | None:
    """Return the hours during which a workload runs, None for always."""
    if "hours" not in table:
        return None
    inner = table.subtable("hours", HOURS_KEYS)
    for key, example in (("opens", '"0 8 * * 1-6"'), ("lasts", '"12h"')):
        if key not in inner:
            raise inner.place.error(f"cannot use `hours` without `{key}`: write {key} = {example}")
    opening_hours = Hours(
        opens=inner.read("opens", parse_cron, ""),
        lasts=inner.read_seconds("lasts", rollout.WINDOW_DURATION_RANGE),
        zone=inner.read("zone", rollout.parse_time_zone, "UTC"),
    )
    if "run" in table:
        raise table.error("hours", "cannot have `hours` with `run`: a job has its own schedule")
    return opening_hours


def read_dependencies(table: TomlTable, name: str) -> tuple[str, ...]:
    """Return a workload's ``needs`` entries; the caller checks that those workloads exist."""
    dependencies = table.read_list("needs", _need)
    for index, dependency in enumerate(dependencies):
        if dependency.partition(":")[0] == name:
            raise table.place.at("needs", index).error("cannot make a workload depend on itself")
    return dependencies


def _need(value: object) -> str:
    text = scalars.parse_text(value)
    name, colon, outcome = text.partition(":")
    if not is_name(name) or (colon and outcome not in {"failed", "started", "optional"}):
        advice = 'write a workload name: "store", "store:failed", "store:started" or '
        raise scalars.invalid_value_error(text, f'{advice}"store:optional"')
    return text


def _topic(value: object) -> str:
    text = scalars.parse_text(value)
    mqtt_trigger.parse_trigger_url(text)
    return text


def parse_cron(value: object) -> str:
    """Return a cron expression in its numeric form."""
    text = cron.to_numeric(value)
    if crontab.read(text).is_never:
        raise scalars.invalid_value_error(value, "the schedule names a date that does not exist")
    return text


def read_log_settings(table: TomlTable) -> Log | None:
    """Return a workload's log retention settings, None if they are the defaults."""
    default = Log()
    inner = table.subtable("log", toml_keys_of_struct(Log))
    keep = inner.read("keep", scalars.choice_parser(LOG_KEEP_CHOICES), default.keep)
    size = inner.read("size", scalars.size_parser(MIN_LOG_BYTES), default.size)
    limit = MAX_IN_MEMORY_LOG_BYTES if keep == "memory" else MAX_LOG_BYTES
    if size > limit:
        raise inner.error("size", f"cannot keep a log of {size} bytes: the {keep} limit is {limit}")
    settings = Log(keep=keep, size=size)
    return settings if settings != default else None


def read_service_ports(table: TomlTable, name: str) -> tuple[Serve, ...]:
    """Return the ports on which a workload can be reached by its service name.

    The ports for `EXPOSED_PORTS_KEYWORD` are added when the image is looked up.
    """
    listed = table.read_list("serves", _served)
    served = tuple(each for each in listed if each is not None)
    if len(served) > converters.PORTS_MAX:
        problem = f"cannot serve {len(served)} ports: at most {converters.PORTS_MAX}"
        raise table.error("serves", problem)
    _check_port_mappings(table, served)
    if listed:
        _require_reachable(table, "serves", name)
    return served


def _check_port_mappings(table: TomlTable, served: tuple[Serve, ...]) -> None:
    mapped = [each for each in served if each.target]
    if len(mapped) > MAPPED_PORTS_MAX:
        raise table.error("serves", f"cannot map {len(mapped)} ports: at most {MAPPED_PORTS_MAX}")
    outer_ports = [(each.port, each.protocol) for each in served]
    for mapping in mapped:
        if outer_ports.count((mapping.port, mapping.protocol)) > 1:
            problem = f"cannot send port {mapping.port} to two container ports"
            raise table.error("serves", f"{problem}: remove one entry")


def _require_reachable(table: TomlTable, key: str, name: str) -> None:
    """Reject ``key`` unless other workloads can reach this one by its name."""
    if IP_LIKE_NAME_PATTERN.fullmatch(name):
        problem = f"cannot offer a service under the name {name}: it looks like an IP address"
        raise table.error(key, f"{problem}; rename the workload")
    _require_bridge(table, key)


def _served(value: object) -> Serve | None:
    return None if value == EXPOSED_PORTS_KEYWORD else converters.parse_service_port(value)


def read_networks(table: TomlTable, name: str) -> tuple[str, ...]:
    """Return the deployment's networks that a workload is on."""
    networks = table.read_list("networks", converters.parse_network_name)
    if networks:
        _require_reachable(table, "networks", name)
    return networks


def read_internal(table: TomlTable) -> bool:
    """Return whether a workload is cut off from everything but other workloads."""
    is_internal = table.read("internal", scalars.parse_bool, default=False)
    if is_internal:
        _require_bridge(table, "internal")
    return is_internal


def _require_bridge(table: TomlTable, key: str) -> None:
    network = table.content.get("network", "bridge")
    if network != "bridge":
        why = f"the container has no {'address of its own' if network == 'host' else 'network'}"
        problem = f"cannot use `{key}` with network = {scalars.quote_value(network)}: {why}"
        raise table.error(key, f"{problem}; remove one of the two settings")


def read_dns_aliases(table: TomlTable, name: str) -> tuple[str, ...]:
    """Return the additional DNS names of a service."""
    names = table.read_list("aliases", converters.parse_dns_alias)
    if names and not _has_port(table):
        raise table.error("aliases", "cannot have aliases without a port: write serves = [ … ]")
    if len(names) > ALIASES_MAX:
        raise table.error("aliases", f"cannot have more than {ALIASES_MAX} aliases")
    if name in names:
        raise table.error("aliases", f"cannot use {name} as an alias: it is the workload's name")
    return names


def read_extra_hosts(table: TomlTable) -> dict[str, str]:
    """Return extra /etc/hosts entries for a container, as name → address."""
    return table.read_map(
        "hosts", converters.parse_dns_alias, converters.parse_ip_address, MAX_HOSTS_ENTRIES
    )


def read_allowed_egress(table: TomlTable, deployment: str) -> tuple[str, ...]:
    """Return the workloads of other deployments that this workload may connect to."""
    callees = _workload_refs(table, "calls", deployment)
    if callees and table.content.get("network") == "none":
        raise table.error("calls", 'cannot use `calls` with network = "none": remove one of them')
    return callees


def read_allowed_ingress(table: TomlTable, deployment: str) -> tuple[str, ...]:
    """Return the workloads of other deployments that may connect to this workload."""
    callers = _workload_refs(table, "accepts", deployment)
    if callers:
        _require_port(table, "accepts")
    return callers


def read_port_publish_mode(table: TomlTable) -> Publish:
    """Return where a workload's ports are published: its device, or the whole site."""
    scope = table.read("publish", scalars.choice_parser(PUBLISH_CHOICES), PUBLISH_CHOICES[0])
    if scope == "node":
        return scope
    if not table.content.get("ports"):
        raise table.error("publish", 'cannot publish without a port: write ports = ["8080:80"]')
    for index, port_range in enumerate(table.read_list("ports", converters.parse_port_range)):
        if any(each.address not in ports.WILDCARD_ADDRESSES for each in port_range):
            problem = (
                "cannot publish site-wide on one IP address: write the port without an address"
            )
            raise table.place.at("ports", index).error(problem)
    return scope


def read_service_visibility(table: TomlTable) -> Reach:
    """Return from where other workloads may connect to this one: its site or the whole fleet."""
    scope = table.read("reach", scalars.choice_parser(REACH_CHOICES), REACH_CHOICES[0])
    if scope != "site":
        _require_port(table, "reach")
    return scope


def read_load_balancing(table: TomlTable) -> LoadBalancing:
    """Return how connections to a service are distributed over its replicas."""
    mode = table.read(
        "load_balancing", scalars.choice_parser(LOAD_BALANCING_CHOICES), LOAD_BALANCING_CHOICES[0]
    )
    if mode != "auto":
        _require_port(table, "load_balancing")
    return mode


def read_http_port(table: TomlTable) -> int:
    """Return the port of an HTTP-triggered function, 0 for any other workload."""
    job = read_job_settings(table)
    return job.http if job else 0


def _require_port(table: TomlTable, key: str) -> None:
    if not _has_port(table):
        raise table.error(key, f"cannot use `{key}` without a port: write serves = [ … ]")


def _has_port(table: TomlTable) -> bool:
    content = table.content
    return bool(content.get("serves") or content.get("networks") or read_http_port(table))


def _workload_refs(table: TomlTable, key: str, deployment: str) -> tuple[str, ...]:
    refs = table.read_list(key, converters.parse_workload_ref)
    for index, ref in enumerate(refs):
        if deployment_of(ref) == deployment:
            why = "all workloads of this deployment can always call each other; remove this entry"
            raise table.place.at(key, index).error(f"cannot list {ref} here: {why}")
    return refs
