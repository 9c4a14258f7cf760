"""Parses and validates one ``[workload.NAME]`` table of a manifest.

Contradictions are errors and are never resolved silently. Examples: ``every`` with ``replicas`` or
failover, a lease without ``failover = "strict"``, published ports without a network namespace, two
health checks, or secrets in a system folder.
"""

import re
from typing import Literal

import msgspec

from edge import virtual_machines
from edge.manifest import (
    builds,
    config_files,
    converters,
    deploy_keys,
    kernel,
    local_mounts,
    log_forwarding,
    mounts,
    references,
    replication,
    scalars,
    sections,
    seeds,
)
from edge.manifest.drafts import UNRESOLVED_IMAGE, Draft
from edge.manifest.fields import Place, TomlTable, convert_or_raise_at, toml_keys_of_struct
from edge.manifest.scalars import quote_value
from edge.model import Failover, Network, Port, Rejoin, Scale, Ulimit, Workload
from edge.names import FACT_PREFIX
from edge.placement import ports, slot_kinds
from edge.units import HOUR, MIB

REPLICAS_MAX = 10_000
AUTOSCALE_KEYS = {"min": "", "max": "", "cpu": "", "memory": "autoscaling uses only `cpu`"}
DEFAULT_CPU_TARGET = 70  # percent; leaves headroom while a new replica starts
MAX_STANDBY_DEVICES = 100
MIN_SHM_BYTES = MIB  # less means a missing unit
STOP_TIMEOUT_RANGE = (0.0, HOUR)
LEASE_DURATION_RANGE = (3.0, HOUR)
"""The shortest and longest lease of an at-most-once (``strict``) replica, in seconds.

Below 3 s, one late packet would lose the lease, because the lease watchdog expires it slightly
early.
"""
FAILOVER_CHOICES: tuple[Failover, ...] = ("available", "strict", "none")
REJOIN_CHOICES: tuple[Rejoin, ...] = ("keep_original", "keep_taker", "keep_longest")
NETWORK_CHOICES: tuple[Network, ...] = ("bridge", "host", "none")
TIMEZONE_CHOICES: tuple[Literal["local"], ...] = ("local",)
RESERVED_ENV = {"EDGE_DEPLOYMENT", "EDGE_FENCE", "EDGE_NODE", "EDGE_REVISION", "EDGE_SLOT"}
"""Environment variables that the device sets in every container."""
RESERVED_JOB_ENV = RESERVED_ENV | {"EDGE_ATTEMPT", "EDGE_RUN"}
# A valid key maps to "". A key known from other tools maps to a hint.
WORKLOAD_KEYS = {
    **toml_keys_of_struct(Workload),
    "qemu": "",
    "build": "",
    "via_hub": "",
    "name": "the workload's name is in its header, [workload.NAME]",
    "values": "write @{label} in `env` or a file to insert a device label's value",
    "args": "write `command`",
    "cap_add": "write security = { capabilities = [ … ] }",
    "container_name": "containers are named automatically; see `hostname`",
    "configs": "write `files`",
    "count": "write `replicas`",
    "depends_on": "write `needs`",
    "env_file": "put the file's variables in `env`, and passwords in `secrets`",
    "environment": "write `env`",
    "expose": "write `serves`",
    "extra_hosts": "write `hosts`",
    "ingress": 'write publish = "site"',
    "gpus": 'list a CDI name such as "nvidia.com/gpu=all" in `devices`',
    "group_add": "write `groups`",
    "healthcheck": "write `health`",
    "links": "workloads of a deployment call each other by name; write `serves`",
    "logging": 'write log = { size = "…" }',
    "mem_limit": 'write resources = { memory = "…" }',
    "memory": 'write resources = { memory = "…" }',
    "cpus": "write resources = { cpus = … }",
    "network_mode": "write `network`",
    "platform": "each device pulls the image for its architecture; remove this key",
    "privileged": "list the privileges that the workload needs in `security` and `devices`",
    "stop_grace_period": "write `stop_after`",
    "pull_policy": "images are pinned by digest; remove this key",
    "restart": "replicas always restart when they exit; for a job write `run`",
    "scale": 'write replicas = { min = 1, max = 4, cpu = "70%" }',
    "schedule": 'write run = { at = "0 2 * * *" }',
    "working_dir": "write `working_folder`",
}


DEFAULT_WORKLOAD = Workload(name="default", image=UNRESOLVED_IMAGE)


def read_workload(name: str, table: TomlTable, deployment: str) -> Draft:
    """Parse the table of workload ``name``; raise `ManifestError` if it is invalid."""
    table.check_keys(WORKLOAD_KEYS)
    image, disk = _images(table, builds.image_name(deployment, name))
    template = _read_settings(name, table, deployment)
    template = _with_boot_disk(table, _with_service_fields(table, template, deployment))
    _check_secret_selectors(table, template)
    _check_secret_variables(table, template)
    _check_broker_credentials(table, template)
    draft = _make_draft(table, template, image, disk)
    log_forwarding.check_mount_point(table, draft)
    return draft


def _read_settings(name: str, table: TomlTable, deployment: str) -> Workload:
    return Workload(
        name=name,
        image=UNRESOLVED_IMAGE,
        replicas=_replicas(table),
        scale=_scale(table),
        every=table.read("every", converters.parse_every_setting, ""),
        failover=_failover(table),
        rejoin=_rejoin(table),
        lease=_lease(table),
        require=_require(table),
        prefer=_labels(table, "prefer"),
        sites=table.read_list("sites", converters.parse_name),
        command=sections.read_command(table, "command"),
        entrypoint=sections.read_command(table, "entrypoint"),
        env=(env := _environment(table)),
        values=_placeholder_labels(table, env),
        reload=config_files.read_reload_signal(table),
        user=table.read("user", converters.parse_user, ""),
        working_folder=table.read("working_folder", converters.parse_working_folder, ""),
        network=table.read("network", scalars.choice_parser(NETWORK_CHOICES), "bridge"),
        ports=_ports(table),
        volumes=mounts.read_volumes(table),
        devices=table.read_list("devices", converters.parse_device_file_path),
        secrets=mounts.read_secrets(table),
        permissions=local_mounts.read_permissions(table),
        timezone=table.read("timezone", scalars.choice_parser(TIMEZONE_CHOICES), ""),
        resources=sections.read_resources(table),
        security=sections.read_security(table),
        health=sections.read_health_check(table),
        busy=sections.read_busy_probe(table),
        replicate=replication.read_replicate(table),
        deploy_keys=deploy_keys.read_deploy_keys(table),
        deploy_key_uploads=deploy_keys.read_uploads(table),
        run=sections.read_job_settings(table),
        needs=sections.read_dependencies(table, name),
        hours=sections.read_operating_hours(table),
        init=table.read("init", scalars.parse_bool, default=True),
        stop_signal=table.read("stop_signal", kernel.parse_signal, ""),
        stop_after=_stop_after(table),
        takers=table.read("takers", scalars.int_parser(0, MAX_STANDBY_DEVICES), 2),
        tmpfs=mounts.read_tmpfs(table),
        shm_size=table.read("shm_size", scalars.size_parser(MIN_SHM_BYTES), 0),
        ulimits=_ulimits(table),
        sysctls=_sysctls(table),
        groups=table.read_list("groups", converters.parse_unix_group),
        hostname=table.read("hostname", converters.parse_hostname, ""),
        hosts=sections.read_extra_hosts(table),
        log=sections.read_log_settings(table),
        logs_from=log_forwarding.read_producers(table, deployment, name),
        logs_to=log_forwarding.read_collectors(table, deployment),
        telemetry=table.read("telemetry", scalars.parse_bool, default=False),
    )


def _make_draft(table: TomlTable, template: Workload, image: str, disk: str) -> Draft:
    """Return a `Draft` of a validated workload, with its image names, files and line numbers."""
    return Draft(
        image=image,
        disk=disk,
        template=_round_trip(table, template),
        files=config_files.read_files(table),
        mounts=local_mounts.read_mounts(table),
        seeds=seeds.read_seeds(table),
        build=builds.read_build(table),
        via_hub=builds.read_via_hub(table),
        line=table.place.at("qemu" if disk else "build" if "build" in table else "image").line,
        has_default_failover="failover" not in table,
        image_health_keys=sections.read_image_health_keys(table),
        disk_line=table.place.at("disk").line,
        ports_line=table.place.at("ports").line,
        is_exposed=sections.EXPOSED_PORTS_KEYWORD in table.read_list("serves", lambda each: each),
    )


def _images(table: TomlTable, built_name: str) -> tuple[str, str]:
    """Return the workload's image name, and its VM boot disk image name ("" for a container)."""
    if "disk" in table:
        from edge.manifest import virtual_machines  # noqa: PLC0415 - rarely needed

        return virtual_machines.images(table)
    if "qemu" in table:
        raise table.error("qemu", "cannot use `qemu` without `disk`: it is for virtual machines")
    if "build" in table:
        return built_name, ""
    if "image" not in table:
        advice = 'write image = "…", or build = "." for a Dockerfile'
        raise table.place.error(f"cannot run a workload without an image: {advice}")
    table.read("image", references.reference, None)
    return str(table.content["image"]), ""


def _stop_after(table: TomlTable) -> float:
    default = virtual_machines.STOP_TIMEOUT if "disk" in table else DEFAULT_WORKLOAD.stop_after
    return table.read_seconds("stop_after", STOP_TIMEOUT_RANGE, default)


def _with_boot_disk(table: TomlTable, template: Workload) -> Workload:
    """If the workload has ``disk``, validate it as a VM and set a placeholder boot disk."""
    if "disk" not in table:
        return template
    from edge.manifest import virtual_machines  # noqa: PLC0415 - rarely needed

    virtual_machines.check_vm_settings(table, template)
    return msgspec.structs.replace(template, disk=UNRESOLVED_IMAGE)


def _with_service_fields(table: TomlTable, template: Workload, deployment: str) -> Workload:
    """Add the service discovery and network policy fields to a workload."""
    return msgspec.structs.replace(
        template,
        serves=sections.read_service_ports(table, template.name),
        aliases=sections.read_dns_aliases(table, template.name),
        networks=sections.read_networks(table, template.name),
        network_from=table.read("network_from", converters.parse_name, ""),
        internal=sections.read_internal(table),
        calls=sections.read_allowed_egress(table, deployment),
        accepts=sections.read_allowed_ingress(table, deployment),
        publish=sections.read_port_publish_mode(table),
        reach=sections.read_service_visibility(table),
        load_balancing=sections.read_load_balancing(table),
    )


def _replicas(table: TomlTable) -> int:
    if "every" not in table and isinstance(table.content.get("replicas"), dict):
        parse_min = scalars.int_parser(1, REPLICAS_MAX)
        return table.subtable("replicas", AUTOSCALE_KEYS).read("min", parse_min, 1)
    if "every" not in table:
        return table.read("replicas", scalars.int_parser(0, REPLICAS_MAX), 1)
    if "replicas" in table:
        raise table.error("every", "cannot have both `every` and `replicas`: remove one of them")
    return 0


def _scale(table: TomlTable) -> Scale | None:
    """Return the autoscaling settings, None for a fixed number of replicas."""
    if not isinstance(table.content.get("replicas"), dict):
        return None
    inner = table.subtable("replicas", AUTOSCALE_KEYS)
    minimum = _replicas(table)
    if "max" not in inner:
        raise inner.place.error("cannot autoscale without a maximum: write max = 4")
    maximum = inner.read("max", scalars.int_parser(1, REPLICAS_MAX), minimum)
    if minimum > maximum:
        raise inner.error("min", f"cannot set `min` above `max`: write {maximum} or less")
    if "run" in table:
        raise inner.place.error("cannot use autoscaling for a job: write a number of replicas")
    if _failover(table) == "strict":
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


def _failover(table: TomlTable) -> Failover:
    every = table.read("every", converters.parse_every_setting, "")
    if every in {"", slot_kinds.ONE_REPLICA_PER_SITE}:
        return table.read("failover", scalars.choice_parser(FAILOVER_CHOICES), "available")
    if table.read("failover", scalars.choice_parser(FAILOVER_CHOICES), "none") != "none":
        problem = "cannot fail over a workload that runs on `every` matching device"
        raise table.error("failover", f'{problem}: write failover = "none"')
    return "none"


def _rejoin(table: TomlTable) -> Rejoin:
    if "rejoin" in table and _failover(table) == "none":
        problem = "cannot use `rejoin` for a workload that never moves to another device"
        advice = 'remove it, or write failover = "available" or "strict"'
        raise table.error("rejoin", f"{problem}: {advice}")
    return table.read("rejoin", scalars.choice_parser(REJOIN_CHOICES), DEFAULT_WORKLOAD.rejoin)


def _lease(table: TomlTable) -> float:
    if "lease" in table and _failover(table) != "strict":
        raise table.error("lease", 'cannot use `lease` unless failover = "strict"')
    return table.read_seconds("lease", LEASE_DURATION_RANGE, DEFAULT_WORKLOAD.lease)


def _require(table: TomlTable) -> dict[str, str]:
    """Return the device labels that a workload requires; reject one that contradicts `every`."""
    labels = _labels(table, "require")
    every = table.read("every", converters.parse_every_setting, "")
    key, has_label, word = every.partition("=")
    if has_label and labels.get(key, word) != word:
        is_list = isinstance(table.content["require"], list)
        place = table.place.at("require", list(labels).index(key) if is_list else key)
        problem = f"cannot ask for {key}={labels[key]} where every = {quote_value(every)}"
        raise place.error(f"{problem}: no device has two values of one label")
    return labels


def _labels(table: TomlTable, key: str) -> dict[str, str]:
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


def _environment(table: TomlTable) -> dict[str, str]:
    env: dict[str, str] = {}
    reserved = RESERVED_JOB_ENV if "run" in table else RESERVED_ENV
    for name, value, place in table.read_entries("env"):
        convert_or_raise_at(name, converters.parse_env_name, place)
        if name in reserved:
            raise place.error(f"cannot set {name}: the device sets it for each replica; rename it")
        env[name] = convert_or_raise_at(value, converters.parse_env_value, place)
    return env


def _placeholder_labels(table: TomlTable, env: dict[str, str]) -> tuple[str, ...]:
    texts = env | {"": table.read("hostname", converters.parse_hostname, "")}
    return config_files.placeholder_labels(texts, table.place.at("env"))


def _ulimits(table: TomlTable) -> dict[str, Ulimit]:
    """Return the ulimits, each written as a number or as ``soft`` and ``hard``."""
    limits: dict[str, Ulimit] = {}
    for name, value, place in table.read_entries("ulimits"):
        convert_or_raise_at(name, kernel.parse_ulimit_name, place)
        if isinstance(value, dict):
            pair = TomlTable(content=value, place=place)
            pair.check_keys({"soft": "", "hard": ""})
            hard = pair.read("hard", kernel.parse_ulimit, kernel.ULIMIT_UNLIMITED)
            soft = pair.read("soft", kernel.parse_ulimit, hard)
        else:
            soft = hard = convert_or_raise_at(value, kernel.parse_ulimit, place)
        if kernel.ulimit_exceeds_limit(soft, hard):
            raise place.error(f"cannot set soft limit {soft} above hard limit {hard}")
        limits[name] = Ulimit(soft=soft, hard=hard)
    return limits


def _sysctls(table: TomlTable) -> dict[str, str]:
    if table.content.get("sysctls") and table.content.get("network") == "host":
        why = "they would change the kernel's network settings for the whole device"
        raise table.error("sysctls", f'cannot set sysctls with network = "host": {why}')
    return table.read_map("sysctls", kernel.parse_sysctl_name, kernel.parse_sysctl_value, 32)


def _ports(table: TomlTable) -> tuple[Port, ...]:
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


def _check_secret_selectors(table: TomlTable, workload: Workload) -> None:
    """Raise if a device could obtain a secret by matching a label that it reports itself."""
    if not workload.secrets:
        return
    for key, labels in (("every", [workload.every]), ("require", workload.require)):
        for label in labels:
            if label.startswith(FACT_PREFIX):
                problem = "cannot select devices by a `fact.*` label for a workload with secrets"
                advice = "a device could forge that label; use a label you gave it"
                raise table.error(key, f"{problem}: {advice}")


def _check_secret_variables(table: TomlTable, workload: Workload) -> None:
    """Raise if a secret's variable is also set in ``env`` or by the device."""
    for name, target in workload.secrets.items():
        variable = target.removeprefix(mounts.SECRET_VARIABLE_PREFIX)
        if variable != target and variable in RESERVED_ENV | workload.env.keys():
            problem = f"cannot keep a secret in variable {variable}: it has another value already"
            place = table.place.at("secrets", name)
            raise place.error(f"{problem}; take it out of `env`, or rename it")


def _check_broker_credentials(table: TomlTable, workload: Workload) -> None:
    """Raise if a function's broker login names a secret or a file that the workload lacks."""
    run = workload.run
    if run and run.password_secret and run.password_secret not in workload.secrets:
        problem = "cannot find this name in the workload's `secrets`"
        advice = 'write the name of a secret, such as "mqtt", not the password itself, and add '
        advice += 'secrets = { mqtt = "/run/secrets/mqtt" }'
        raise table.place.at("run", "password_secret").error(f"{problem}: {advice}")
    if run and run.ca_file and all(e.target != run.ca_file for e in config_files.read_files(table)):
        problem = f"cannot find {run.ca_file} in the workload's `files`"
        advice = f'add files = {{ "{run.ca_file}" = "ca.pem" }}'
        raise table.place.at("run", "ca_file").error(f"{problem}: {advice}")


def _round_trip(table: TomlTable, template: Workload) -> Workload:
    """Encode and decode the workload, as hub and devices will; raise if invalid.

    This catches values that the checks above accept and the document schema does not.
    """
    try:
        body = msgspec.json.encode(template)
        return msgspec.json.decode(body, type=Workload)
    except msgspec.ValidationError as error:
        # msgspec ends its message with the path: " - at `$.ports[0].host`".
        problem, _, at = str(error).partition(" - at `$")
        place = table.place.at(*re.findall(r"[a-z_]+", at))
        raise place.error(f"cannot use this: {problem}") from error
