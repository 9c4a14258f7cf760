"""Parses and validates one ``[workload.NAME]`` table into a `Draft`.

Contradictions are errors and are never resolved silently. Examples: ``every`` with
``replicas`` or failover, a lease without ``strict``, published ports without a network
namespace, two probes, or secrets in a system folder.
"""

import re

import msgspec

from edge import machines
from edge.manifest import kernel, mounts, parts, references, scalars, sections, texts
from edge.manifest.drafts import UNRESOLVED, Draft
from edge.manifest.fields import Place, Table, converted
from edge.manifest.scalars import shown
from edge.model import Failover, Network, Port, Rejoin, Scale, Ulimit, Workload
from edge.names import FACT_PREFIX
from edge.placement import ports, slot_kinds

REPLICAS_MAX = 10_000
RANGE = {"min": "", "max": "", "cpu": "", "memory": "autoscaling uses only `cpu`"}
CPU_TARGET = 70  # percent; leaves headroom while a new replica starts
TAKERS_MAX = 100
SHM_MIN = 1024 * 1024  # bytes; less means a missing unit
STOP_AFTER = (0.0, 3600.0)
LEASE = (3.0, 3600.0)
"""Below 3 s one late packet loses the lease, as the guard expires it a bit early."""
FAILOVERS: tuple[Failover, ...] = ("available", "strict", "none")
REJOINS: tuple[Rejoin, ...] = ("keep_original", "keep_taker", "keep_longest")
NETWORKS: tuple[Network, ...] = ("bridge", "host", "none")
GIVEN = frozenset(
    {"EDGE_DEPLOYMENT", "EDGE_FENCE", "EDGE_NODE", "EDGE_REVISION", "EDGE_SLOT"}
)
"""Environment variables that the device sets in every container."""
GIVEN_TO_RUNS = GIVEN | {"EDGE_ATTEMPT", "EDGE_RUN"}
# A valid key maps to "". A key known from other tools maps to a hint.
KEYS = {
    **{field.name: "" for field in msgspec.structs.fields(Workload)},
    "qemu": "",
    "name": "the workload's name is in its header, [workload.NAME]",
    "values": "write @{label} in `env` or in a file; labels give the value",
    "args": "write `command`",
    "build": "build and push the image first, then name it in `image`",
    "cap_add": "write security = { capabilities = [ … ] }",
    "container_name": "containers are named automatically; see `hostname`",
    "configs": "write `files`",
    "count": "write `replicas`",
    "depends_on": "write `needs`",
    "env_file": "write its lines into `env`, and passwords into `secrets`",
    "environment": "write `env`",
    "expose": "write `serves`",
    "extra_hosts": "write `hosts`",
    "ingress": 'write publish = "site"',
    "gpus": "list the device files in `devices`",
    "group_add": "write `groups`",
    "healthcheck": "write `health`",
    "links": "workloads of a deployment call each other by name; write `serves`",
    "logging": 'write log = { size = "…" }',
    "mem_limit": 'write resources = { memory = "…" }',
    "memory": 'write resources = { memory = "…" }',
    "cpus": "write resources = { cpus = … }",
    "network_mode": "write `network`",
    "platform": "each device pulls the image for its architecture; remove it",
    "privileged": "list what it needs in `security` and `devices`",
    "stop_grace_period": "write `stop_after`",
    "pull_policy": "images are pinned by digest; remove it",
    "restart": "replicas always restart when they exit; for a job write `run`",
    "scale": 'write replicas = { min = 1, max = 4, cpu = "70%" }',
    "schedule": 'write run = { at = "0 2 * * *" }',
    "working_dir": "write `working_folder`",
}


DEFAULT = Workload(name="default", image=UNRESOLVED)


def draft(name: str, table: Table, deployment: str) -> Draft:
    """Parse the table of workload ``name``; raise `ManifestError` if it is invalid."""
    table.allow(KEYS)
    image, disk = _images(table)
    template = Workload(
        name=name,
        image=UNRESOLVED,
        replicas=_replicas(table),
        scale=_scale(table),
        every=table.read("every", parts.every, ""),
        failover=_failover(table),
        rejoin=_rejoin(table),
        lease=_lease(table),
        require=_require(table),
        prefer=_labels(table, "prefer"),
        sites=table.items("sites", parts.name),
        command=sections.command(table, "command"),
        entrypoint=sections.command(table, "entrypoint"),
        env=(env := _environment(table)),
        values=texts.labels(env, table.place.at("env")),
        reload=texts.reload(table),
        user=table.read("user", parts.user, ""),
        working_folder=table.read("working_folder", parts.path, ""),
        network=table.read("network", scalars.choice(NETWORKS), "bridge"),
        ports=_ports(table),
        volumes=mounts.volumes(table),
        devices=table.items("devices", parts.device),
        secrets=mounts.secrets(table),
        resources=sections.resources(table),
        security=sections.security(table),
        health=sections.health(table),
        run=sections.run(table),
        needs=sections.needs(table, name),
        hours=sections.hours(table),
        init=table.read("init", scalars.flag, default=True),
        stop_signal=table.read("stop_signal", kernel.stop_signal, ""),
        stop_after=_stop_after(table),
        takers=table.read("takers", scalars.whole(0, TAKERS_MAX), 2),
        tmpfs=mounts.tmpfs(table),
        shm_size=table.read("shm_size", scalars.size(SHM_MIN), 0),
        ulimits=_ulimits(table),
        sysctls=_sysctls(table),
        groups=table.items("groups", parts.group),
        hostname=table.read("hostname", parts.hostname, ""),
        hosts=sections.hosts(table),
        log=sections.log(table),
        telemetry=table.read("telemetry", scalars.flag, default=False),
    )
    template = _with_boot_disk(table, _with_service_fields(table, template, deployment))
    _check_secret_selectors(table, template)
    _check_secret_variables(table, template)
    return _make_draft(table, template, image, disk)


def _make_draft(table: Table, template: Workload, image: str, disk: str) -> Draft:
    """Wrap a validated workload with its image names, files and line numbers."""
    return Draft(
        image=image,
        disk=disk,
        template=_round_trip(table, template),
        files=texts.files(table),
        line=table.place.at("qemu" if disk else "image").line,
        has_default_failover="failover" not in table,
        disk_line=table.place.at("disk").line,
        ports_line=table.place.at("ports").line,
        is_exposed=sections.EXPOSED in table.items("serves", lambda each: each),
    )


def _images(table: Table) -> tuple[str, str]:
    """Return the image name, and the disk image name or ""."""
    if "disk" in table:
        from edge.manifest import guests  # noqa: PLC0415 - rarely needed

        return guests.images(table)
    if "qemu" in table:
        problem = "cannot use `qemu` without `disk`: it is only for virtual machines"
        raise table.error("qemu", f'{problem}; remove it, or write disk = "…"')
    if "image" not in table:
        raise table.place.error('cannot run it without an image: write image = "…"')
    table.read("image", references.reference, None)
    return str(table.content["image"]), ""


def _stop_after(table: Table) -> float:
    default = machines.STOP_AFTER if "disk" in table else DEFAULT.stop_after
    return table.read("stop_after", scalars.duration(*STOP_AFTER), default)


def _with_boot_disk(table: Table, template: Workload) -> Workload:
    """Validate the workload as a virtual machine and mark it, if it has ``disk``."""
    if "disk" not in table:
        return template
    from edge.manifest import guests  # noqa: PLC0415 - rarely needed

    guests.check(table, template)
    return msgspec.structs.replace(template, disk=UNRESOLVED)


def _with_service_fields(table: Table, template: Workload, deployment: str) -> Workload:
    """Add the service discovery and network policy fields to a workload."""
    return msgspec.structs.replace(
        template,
        serves=sections.serves(table, template.name),
        aliases=sections.aliases(table, template.name),
        calls=sections.calls(table, deployment),
        accepts=sections.accepts(table, deployment),
        publish=sections.publish(table),
        reach=sections.reach(table),
    )


def _replicas(table: Table) -> int:
    if "every" not in table and isinstance(table.content.get("replicas"), dict):
        parse_min = scalars.whole(1, REPLICAS_MAX)
        return table.table("replicas", RANGE).read("min", parse_min, 1)
    if "every" not in table:
        return table.read("replicas", scalars.whole(0, REPLICAS_MAX), 1)
    if "replicas" in table:
        problem = "cannot have both `every` and `replicas`: choose one replica per"
        raise table.error("every", f"{problem} device or site, or a total number")
    return 0


def _scale(table: Table) -> Scale | None:
    """Return the autoscaling settings, None for a fixed number of replicas."""
    if not isinstance(table.content.get("replicas"), dict):
        return None
    inner, minimum = table.table("replicas", RANGE), _replicas(table)
    if "max" not in inner:
        raise inner.place.error("cannot autoscale without a maximum: write max = 4")
    maximum = inner.read("max", scalars.whole(1, REPLICAS_MAX), minimum)
    if minimum > maximum:
        raise inner.error("min", f"cannot be above `max`: write {maximum} or less")
    for is_refused, why in (
        ("run" in table, "for a job: write a number"),
        (_failover(table) == "strict", 'with failover = "strict": write a number'),
        (
            not sections.resources(table).cpus,
            "without a CPU limit: write resources = { cpus = 0.5 }",
        ),
    ):
        if is_refused:
            raise inner.place.error(f"cannot autoscale {why}")
    return Scale(max=maximum, cpu=inner.read("cpu", _percent, CPU_TARGET))


def _percent(value: object) -> int:
    match = re.fullmatch(r"([1-9][0-9]?) ?%", str(value))
    if match is None:
        raise scalars.wrong(value, 'write a percentage from "1%" to "99%"')
    return int(match[1])


def _failover(table: Table) -> Failover:
    if table.read("every", parts.every, "") in {"", slot_kinds.SITE}:
        return table.read("failover", scalars.choice(FAILOVERS), "available")
    if table.read("failover", scalars.choice(FAILOVERS), "none") != "none":
        problem = "cannot fail over a workload that runs on `every` matching device"
        raise table.error("failover", f'{problem}: write failover = "none"')
    return "none"


def _rejoin(table: Table) -> Rejoin:
    if "rejoin" in table and _failover(table) == "none":
        problem = "cannot use `rejoin` for a workload that never fails over"
        advice = 'remove it, or write failover = "available" or "strict"'
        raise table.error("rejoin", f"{problem}: {advice}")
    return table.read("rejoin", scalars.choice(REJOINS), DEFAULT.rejoin)


def _lease(table: Table) -> float:
    if "lease" in table and _failover(table) != "strict":
        problem = 'cannot hold a lease unless failover = "strict"'
        raise table.error("lease", f"{problem}: remove `lease`, or set that mode")
    return table.read("lease", scalars.duration(*LEASE), DEFAULT.lease)


def _require(table: Table) -> dict[str, str]:
    """Return the required labels; reject one that contradicts ``every``."""
    labels = _labels(table, "require")
    every = table.read("every", parts.every, "")
    key, has_label, word = every.partition("=")
    if has_label and labels.get(key, word) != word:
        is_list = isinstance(table.content["require"], list)
        place = table.place.at("require", list(labels).index(key) if is_list else key)
        problem = f"cannot require {key}={labels[key]} with every = {shown(every)}"
        raise place.error(f"{problem}: no device has two values of one label")
    return labels


def _labels(table: Table, key: str) -> dict[str, str]:
    """Return labels, written as a table or as a list of ``"key=value"``."""
    if isinstance(table.content.get(key), list):
        pairs = table.items(key, parts.label)
        labels = dict(pairs)
        if len(labels) < len(pairs):
            raise table.error(key, "cannot use two values of one label")
        return labels
    return dict(_label(name, value, place) for name, value, place in table.pairs(key))


def _label(name: str, value: object, place: Place) -> tuple[str, str]:
    if isinstance(value, dict):
        raise place.error('cannot read dots in a label\'s key: quote it, "fact.arch"')
    text = f"{name}={converted(value, scalars.text, place)}"
    return converted(text, parts.label, place)


def _environment(table: Table) -> dict[str, str]:
    env: dict[str, str] = {}
    reserved = GIVEN_TO_RUNS if "run" in table else GIVEN
    for name, value, place in table.pairs("env"):
        converted(name, parts.variable, place)
        if name in reserved:
            raise place.error(f"cannot set {name}: the device sets it for each replica")
        env[name] = converted(value, parts.setting, place)
    return env


def _ulimits(table: Table) -> dict[str, Ulimit]:
    """Return the ulimits, each written as a number or as ``soft`` and ``hard``."""
    limits: dict[str, Ulimit] = {}
    for name, value, place in table.pairs("ulimits"):
        converted(name, kernel.ulimit_name, place)
        if isinstance(value, dict):
            pair = Table(content=value, place=place)
            pair.allow({"soft": "", "hard": ""})
            hard = pair.read("hard", kernel.ulimit, kernel.UNLIMITED)
            soft = pair.read("soft", kernel.ulimit, hard)
        else:
            soft = hard = converted(value, kernel.ulimit, place)
        if kernel.is_above(soft, hard):
            raise place.error(f"cannot set soft limit {soft} above hard limit {hard}")
        limits[name] = Ulimit(soft=soft, hard=hard)
    return limits


def _sysctls(table: Table) -> dict[str, str]:
    if table.content.get("sysctls") and table.content.get("network") == "host":
        problem = "cannot set sysctls for a container on the host network"
        raise table.error("sysctls", f'{problem}: remove network = "host"')
    return {
        converted(name, kernel.sysctl, place): converted(value, kernel.setting, place)
        for name, value, place in table.pairs("sysctls", 32)
    }


def _ports(table: Table) -> tuple[Port, ...]:
    items = table.items("ports", parts.published)
    published = tuple(port for each in items for port in each)
    if len(published) > parts.PORTS_MAX:
        problem = f"cannot publish {len(published)} ports: at most {parts.PORTS_MAX}"
        raise table.error("ports", f'{problem}; with network = "host" all are open')
    network = table.content.get("network", "bridge")
    http = sections.http(table) if published else 0
    if network != "bridge" and not all(
        ports.leads_to(each, http) for each in published
    ):
        why = "all ports are already open" if network == "host" else "there is none"
        advice = f"cannot publish ports with network = {scalars.shown(network)}: {why}"
        raise table.error("ports", f"{advice}; remove `ports`")
    earlier: tuple[Port, ...] = ()
    for index, item in enumerate(items):
        for port in item:
            if any(ports.clash(port, other) for other in earlier):
                twice = f"port {ports.spelled(port)} of the device twice"
                problem = f"cannot publish {twice}"
                raise table.place.at("ports", index).error(problem)
            if ports.leads_to(port, http) and port.host < ports.FUNCTIONS_FROM:
                problem = f"cannot open port {port.host} of a device for a function"
                usual = f'"{ports.FUNCTION_USUAL}:{http}"'
                advice = f"use {ports.FUNCTIONS_FROM} or higher, such as {usual}"
                raise table.place.at("ports", index).error(f"{problem}: {advice}")
        earlier += item
    return published


def _check_secret_selectors(table: Table, workload: Workload) -> None:
    """Raise if a device could obtain a secret through a fact that it reports itself."""
    if not workload.secrets:
        return
    for key, labels in (("every", [workload.every]), ("require", workload.require)):
        for label in labels:
            if label.startswith(FACT_PREFIX):
                problem = "cannot select devices for a secret by a fact. label: devices"
                advice = "report those themselves; use a label that you set"
                raise table.error(key, f"{problem} {advice}")


def _check_secret_variables(table: Table, workload: Workload) -> None:
    """Raise if a secret's variable is also set in ``env`` or by the device."""
    for name, target in workload.secrets.items():
        variable = target.removeprefix(mounts.VARIABLE)
        if variable != target and variable in GIVEN | workload.env.keys():
            problem = (
                f"cannot keep a secret in {variable}: that variable is already set"
            )
            place = table.place.at("secrets", name)
            raise place.error(f"{problem}; remove it from `env`, or rename it")


def _round_trip(table: Table, template: Workload) -> Workload:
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
