"""Reads the workload keys that have several forms, or that depend on other keys."""

import re

from edge.manifest import config_files, converters, kernel, scalars, sections
from edge.manifest.drafts import UNRESOLVED_IMAGE
from edge.manifest.fields import Place, TomlTable, as_written, checked_table, convert_or_raise_at
from edge.manifest.scalars import quote_value
from edge.model import Failover, Port, Rejoin, Scale, Ulimit, Workload, virtual_machines
from edge.names import REPLICAS_MAX, REPLICAS_PER_SITE_MAX
from edge.placement import ports, slot_kinds
from edge.util.units import HOUR

AUTOSCALE_KEYS = {"min": "", "max": "", "cpu": "", "memory": "autoscaling uses only `cpu`"}
DEFAULT_CPU_TARGET = 70  # percent; leaves headroom while a new replica starts
STOP_TIMEOUT_RANGE = (0.0, HOUR)
LEASE_DURATION_RANGE = (3.0, HOUR)
"""The shortest and longest lease of an at-most-once (``strict``) replica, in seconds.

Below 3 s, one late packet would lose the lease, because the lease watchdog expires it slightly
early.
"""
FAILOVER_CHOICES: tuple[Failover, ...] = ("available", "strict", "none")
REJOIN_CHOICES: tuple[Rejoin, ...] = ("keep_original", "keep_taker", "keep_longest")
RESERVED_ENV = {"EDGE_DEPLOYMENT", "EDGE_FENCE", "EDGE_NODE", "EDGE_REVISION", "EDGE_SLOT"}
"""Environment variables that the device sets in every container."""
RESERVED_JOB_ENV = RESERVED_ENV | {"EDGE_ATTEMPT", "EDGE_RUN"}
DEFAULT_WORKLOAD = Workload(name="default", image=UNRESOLVED_IMAGE)


def read_replicas(table: TomlTable) -> int:
    if "every" in table:
        return _read_replicas_per_site(table) if "replicas" in table else 0
    if isinstance(table.content.get("replicas"), dict):
        parse_min = scalars.int_parser(1, REPLICAS_MAX)
        return table.subtable("replicas", AUTOSCALE_KEYS).read("min", parse_min, 1)
    return table.read("replicas", scalars.int_parser(0, REPLICAS_MAX), 1)


def _read_replicas_per_site(table: TomlTable) -> int:
    if table.read("every", converters.parse_every_setting, "") != slot_kinds.ONE_REPLICA_PER_SITE:
        problem = "cannot have both `every` and `replicas`: remove one of them"
        raise table.error("every", f'{problem}, or write every = "site"')
    if isinstance(table.content["replicas"], dict):
        raise table.error("replicas", 'cannot autoscale with every = "site": write a number')
    count = table.read("replicas", scalars.int_parser(1, REPLICAS_PER_SITE_MAX), 1)
    return slot_kinds.encode_count_per_site(count)


def read_scale(table: TomlTable) -> Scale | None:
    """Return the autoscaling settings, None for a fixed number of replicas."""
    if not isinstance(table.content.get("replicas"), dict):
        return None
    inner = table.subtable("replicas", AUTOSCALE_KEYS)
    minimum = read_replicas(table)
    if "max" not in inner:
        raise inner.place.error("cannot autoscale without a maximum: write max = 4")
    maximum = inner.read("max", scalars.int_parser(1, REPLICAS_MAX), minimum)
    if minimum > maximum:
        raise inner.error("min", f"cannot set `min` above `max`: write {maximum} or less")
    if "run" in table:
        raise inner.place.error("cannot use autoscaling for a job: write a number of replicas")
    if read_failover(table) == "strict":
        raise inner.place.error('cannot autoscale with failover = "strict": write a number')
    if not sections.read_resources(table).cpus:
        advice = "write resources = { cpus = 0.5 }"
        raise inner.place.error(f"cannot autoscale without a CPU limit: {advice}")
    return Scale(max=maximum, cpu=inner.read("cpu", _percent, DEFAULT_CPU_TARGET))


def _percent(value: object) -> int:
    match = re.fullmatch(r"([1-9][0-9]?) ?%", str(value))
    if match is None:
        raise scalars.invalid_value_error(value, 'write a percentage from "1%" to "99%"')
    return int(match[1])


def read_failover(table: TomlTable) -> Failover:
    every = table.read("every", converters.parse_every_setting, "")
    if every in {"", slot_kinds.ONE_REPLICA_PER_SITE}:
        return table.read("failover", scalars.choice_parser(FAILOVER_CHOICES), "available")
    if table.read("failover", scalars.choice_parser(FAILOVER_CHOICES), "none") != "none":
        problem = "cannot fail over a workload that runs on `every` matching device"
        raise table.error("failover", f'{problem}: write failover = "none"')
    return "none"


def read_rejoin(table: TomlTable) -> Rejoin:
    if "rejoin" in table and read_failover(table) == "none":
        problem = "cannot use `rejoin` for a workload that never moves to another device"
        advice = 'remove it, or write failover = "available" or "strict"'
        raise table.error("rejoin", f"{problem}: {advice}")
    return table.read("rejoin", scalars.choice_parser(REJOIN_CHOICES), DEFAULT_WORKLOAD.rejoin)


def read_lease(table: TomlTable) -> float:
    if "lease" in table and table.content.get("leader", False) is not False:
        raise table.error("lease", 'cannot use `lease` here: write leader = { lease = "4s" }')
    if "lease" in table and read_failover(table) != "strict":
        raise table.error("lease", 'cannot use `lease` unless failover = "strict"')
    return table.read_seconds("lease", LEASE_DURATION_RANGE, DEFAULT_WORKLOAD.lease)


def read_require(table: TomlTable) -> dict[str, str]:
    """Return the device labels that a workload requires; reject one that contradicts `every`."""
    labels = read_labels(table, "require")
    every = table.read("every", converters.parse_every_setting, "")
    key, has_label, word = every.partition("=")
    if has_label and labels.get(key, word) != word:
        is_list = isinstance(table.content["require"], list)
        place = table.place.at("require", list(labels).index(key) if is_list else key)
        problem = f"cannot ask for {key}={labels[key]} where every = {quote_value(every)}"
        raise place.error(f"{problem}: no device has two values of one label")
    return labels


def read_labels(table: TomlTable, key: str) -> dict[str, str]:
    """Return labels, written as a table or as a list of ``"key=value"``."""
    if isinstance(table.content.get(key), list):
        pairs = table.read_list(key, converters.parse_label)
        labels = dict(pairs)
        if len(labels) < len(pairs):
            raise table.error(key, "cannot use two values of one label in a device selector")
        return labels
    return dict(_label(name, value, place) for name, value, place in table.read_entries(key))


def _label(name: str, value: object, place: Place) -> tuple[str, str]:
    if isinstance(value, dict):
        raise place.error('cannot read a label key with dots: quote it: "fact.arch"')
    text = f"{name}={convert_or_raise_at(value, scalars.parse_text, place)}"
    return convert_or_raise_at(text, converters.parse_label, place)


def read_environment(table: TomlTable) -> dict[str, str]:
    env: dict[str, str] = {}
    reserved = RESERVED_JOB_ENV if "run" in table else RESERVED_ENV
    for name, value, place in table.read_entries("env"):
        convert_or_raise_at(name, converters.parse_env_name, place)
        if name in reserved:
            raise place.error(f"cannot set {name}: the device sets it for each replica; rename it")
        env[name] = convert_or_raise_at(as_written(value, place), converters.parse_env_value, place)
    return env


def read_placeholder_labels(table: TomlTable) -> tuple[str, ...]:
    texts = read_environment(table) | {"": table.read("hostname", converters.parse_hostname, "")}
    return config_files.placeholder_labels(texts, table.place.at("env"))


def read_ulimits(table: TomlTable) -> dict[str, Ulimit]:
    """Return the ulimits, each written as a number or as ``soft`` and ``hard``."""
    limits: dict[str, Ulimit] = {}
    for name, value, place in table.read_entries("ulimits"):
        convert_or_raise_at(name, kernel.parse_ulimit_name, place)
        if isinstance(value, dict):
            pair = checked_table(value, place, {"soft": "", "hard": ""})
            hard = pair.read("hard", kernel.parse_ulimit, kernel.ULIMIT_UNLIMITED)
            soft = pair.read("soft", kernel.parse_ulimit, hard)
        else:
            soft = hard = convert_or_raise_at(value, kernel.parse_ulimit, place)
        if kernel.ulimit_exceeds_limit(soft, hard):
            raise place.error(f"cannot set soft limit {soft} above hard limit {hard}")
        limits[name] = Ulimit(soft=soft, hard=hard)
    return limits


def read_sysctls(table: TomlTable) -> dict[str, str]:
    if table.content.get("sysctls") and table.content.get("network") == "host":
        why = "they would change the kernel's network settings for the whole device"
        raise table.error("sysctls", f'cannot set sysctls with network = "host": {why}')
    return table.read_map("sysctls", kernel.parse_sysctl_name, kernel.parse_sysctl_value, 32)


def read_ports(table: TomlTable) -> tuple[Port, ...]:
    items = table.read_list("ports", converters.parse_port_range)
    published = tuple(port for each in items for port in each)
    if len(published) > converters.PORTS_MAX:
        problem = f"cannot publish {len(published)} ports: at most {converters.PORTS_MAX}"
        raise table.error("ports", f'{problem}; network = "host" opens all ports')
    network = table.content.get("network", "bridge")
    http = sections.read_http_port(table) if published else 0
    if network != "bridge" and not all(ports.is_http_trigger_port(e, http) for e in published):
        why = "all ports are already open" if network == "host" else "the container has no network"
        problem = f"cannot publish ports with network = {quote_value(network)}: {why}"
        raise table.error("ports", f"{problem}; leave `ports` out")
    earlier: tuple[Port, ...] = ()
    for index, item in enumerate(items):
        for port in item:
            if any(ports.ports_conflict(port, other) for other in earlier):
                problem = f"cannot publish port {ports.format_port(port)} of the device twice"
                raise table.place.at("ports", index).error(f"{problem}: use another host port")
            if ports.is_http_trigger_port(port, http) and port.host < ports.FUNCTION_PORT_MIN:
                problem = f"cannot use privileged port {port.host} for a function's HTTP trigger"
                usual = f'"{ports.SUGGESTED_PORT}:{http}"'
                advice = f"use {ports.FUNCTION_PORT_MIN} or higher, such as {usual}"
                raise table.place.at("ports", index).error(f"{problem}: {advice}")
        earlier += item
    return published


def read_stop_after(table: TomlTable) -> float:
    default = virtual_machines.STOP_TIMEOUT if "disk" in table else DEFAULT_WORKLOAD.stop_after
    return table.read_seconds("stop_after", STOP_TIMEOUT_RANGE, default)
