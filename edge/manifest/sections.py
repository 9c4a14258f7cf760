"""Reads the sub-tables and lists of a workload: resources, health, run and so on."""

import re

import msgspec

from edge import machines
from edge.manifest import kernel, parts, rollout, scalars
from edge.manifest.fields import Table, converted, list_of
from edge.model import (
    Health,
    Hours,
    Log,
    LogPlace,
    Publish,
    Reach,
    Resources,
    Run,
    Security,
    Serve,
)
from edge.names import deployment_of, is_name
from edge.placement import ports
from edge.rollout import crontab

MEMORY_MIN = 1024 * 1024  # bytes; less means a missing unit, as no program fits
CPUS_MIN = 0.01  # the kernel's smallest quota: 1 ms in a period of 100 ms
CPUS_MAX = 4096.0
PIDS_MAX = 2**22  # Linux's own limit, PID_MAX_LIMIT
DISK_MIN = 1024 * 1024  # bytes; less means a missing unit, or no disk use at all
OTHER_WORDS = dict.fromkeys(
    ("disk", "ephemeral-storage", "ephemeral_disk", "size", "storage"),
    "write `ephemeral_storage`",
)
"""Names that other tools use for ``ephemeral_storage``."""
LOG_MIN = 64 * 1024  # bytes; less means a missing unit, or fits no stack trace
LOG_MAX = 1024**3  # bytes; more is never read, and would fill the disk
LOG_IN_MEMORY_MAX = 64 * 1024**2  # bytes; secrets and sockets share that tmpfs
LOG_PLACES: tuple[LogPlace, ...] = ("disk", "memory")
PUBLISHED: tuple[Publish, ...] = ("node", "site")
REACHED: tuple[Reach, ...] = ("site", "fleet")
PROBE_EVERY = (0.1, 86400.0)
PROBE_TIMEOUT = (0.1, 3600.0)
START_PERIOD = (0.0, 86400.0)  # longer would in effect disable the check
PROBES = ("http", "tcp", "command")
HEALTH_ELSEWHERE = {
    "interval": "write `every`",
    "retries": "write `fail_after`",
    "test": "write `command`",
}
"""Hints for Compose's names of the health check keys."""
DAY = 86_400.0
LATE_MAX = 31 * DAY
RETRIES_MAX = 100
TIMEOUT = (1.0, 7 * DAY)
RUN_ELSEWHERE = {
    "attempts": "write `retries`, the number of restarts after a failure",
    "backoffLimit": "write `retries`",
    "cron": "write `at`",
    "http_private": "`ports` opens a function to the LAN; remove it",
    "schedule": "write `at`",
    "startingDeadlineSeconds": "write `late`",
    "timezone": "write `zone`",
}
"""Hints for Kubernetes and Nomad key names, and for a field that is internal."""
CAUSES = ("at", "called", "topic", "http")
NOT_OF_RUNS = {
    "health": "a job's exit code decides its success",
    "reload": "a job reads its files at each start",
}
ALIASES_MAX = 16  # `edge.model.Workload.aliases`
HOSTS_MAX = 64  # `edge.model.Workload.hosts`
EXPOSED = "exposed"
"""The value in `serves` that stands for all ports that the image exposes."""
NO_HOST_NAME = re.compile(r"localhost|\d+|0x[0-9a-f]*")
"""Names that programs treat as an address and never look up in DNS."""


def command(table: Table, key: str) -> tuple[str, ...]:
    """Return a command as a list of arguments; no shell is involved."""
    value = table.content.get(key, [])
    place = table.place.at(key)
    if isinstance(value, str):
        advice = 'no shell runs commands; write a list such as ["sh", "-c", "…"]'
        raise place.error(f"cannot use {scalars.shown(value)}: {advice}")
    return tuple(
        converted(item, parts.argument, place.at(index))
        for index, item in enumerate(list_of(value, place))
    )


def resources(table: Table) -> Resources:
    """Return a workload's resource limits."""
    default = Resources()
    inner = table.table("resources", _field_keys(Resources) | OTHER_WORDS)
    return Resources(
        memory=inner.read("memory", scalars.size(MEMORY_MIN), default.memory),
        cpus=inner.read("cpus", scalars.number(CPUS_MIN, CPUS_MAX), default.cpus),
        pids=inner.read("pids", scalars.whole(1, PIDS_MAX), default.pids),
        ephemeral_storage=inner.read("ephemeral_storage", scalars.size(DISK_MIN), 0),
    )


def security(table: Table) -> Security:
    """Return a workload's security settings; seccomp also accepts "unconfined"."""
    inner = table.table("security", _field_keys(Security))
    return Security(
        capabilities=tuple(sorted(inner.items("capabilities", kernel.capability))),
        privileges=inner.read("privileges", scalars.flag, default=False),
        seccomp=inner.read("seccomp", _seccomp, default=True),
        read_only=inner.read("read_only", scalars.flag, default=False),
    )


def _seccomp(value: object) -> bool:
    if isinstance(value, str):
        return scalars.choice(("default", "unconfined"))(value) == "default"
    return scalars.flag(value)


def health(table: Table) -> Health | None:
    """Return a workload's health check, None if it has none."""
    if "health" not in table:
        return None
    default = Health()
    inner = table.table("health", _field_keys(Health) | HEALTH_ELSEWHERE)
    probes = [probe for probe in PROBES if probe in inner]
    if len(probes) != 1 or inner.content[probes[0]] in ("", []):
        problem = "cannot use this probe: write exactly one of http, tcp, command"
        raise inner.place.error(problem)
    if probes != ["command"] and table.content.get("network") == "none":
        problem = 'cannot probe over the network with network = "none"'
        raise inner.error(probes[0], f"{problem}: write health = {{ command = [ … ] }}")
    seconds = scalars.duration
    default_start = machines.START_PERIOD if "disk" in table else 0.0
    return Health(
        http=inner.read("http", parts.http, ""),
        tcp=inner.read("tcp", parts.tcp, ""),
        command=command(inner, "command"),
        every=inner.read("every", seconds(*PROBE_EVERY), default.every),
        timeout=inner.read("timeout", seconds(*PROBE_TIMEOUT), default.timeout),
        start_period=inner.read("start_period", seconds(*START_PERIOD), default_start),
        fail_after=inner.read("fail_after", scalars.whole(1, 1000), default.fail_after),
    )


def run(table: Table) -> Run | None:
    """Return a job's trigger and limits, None for a long-running workload."""
    if "run" not in table:
        return None
    default = Run()
    inner = table.table("run", _field_keys(Run) | RUN_ELSEWHERE)
    for key in ("zone", "spread", "late"):
        if key in inner and "at" not in inner:
            problem = f"cannot have `{key}` without a schedule"
            raise inner.error(key, f'{problem}: write at = "0 2 * * *" as well')
    triggers = [each for each in CAUSES if inner.content.get(each)]
    if len(triggers) > 1:
        problem = "cannot have two triggers for one job"
        advice = f"write `{triggers[0]}` or `{triggers[1]}`"
        raise inner.error(triggers[1], f"{problem}; {advice}")
    job = Run(
        at=inner.read("at", _parse_cron, ""),
        zone=inner.read("zone", rollout.zone, default.zone),
        spread=inner.read("spread", scalars.duration(0.0, DAY), 0.0),
        late=inner.read("late", scalars.duration(0.0, LATE_MAX), default.late),
        called=inner.read("called", scalars.flag, default=False),
        topic=inner.read("topic", _topic, ""),
        http=inner.read("http", scalars.whole(1, parts.PORT_MAX), 0),
        http_private="http" in inner,
        retries=inner.read("retries", scalars.whole(0, RETRIES_MAX), 0),
        timeout=inner.read("timeout", scalars.duration(*TIMEOUT), default.timeout),
    )
    if job.at:
        from edge.runs import schedule  # noqa: PLC0415 - few manifests have a schedule

        if reason := schedule.problem(job):
            key = "spread" if job.spread else "at"
            raise inner.error(key, f"cannot use this schedule: {reason}")
    for key, why in NOT_OF_RUNS.items():
        if key in table:
            problem = f"cannot have `{key}` with `run`: {why}"
            raise table.error(key, f"{problem}; remove it")
    return job


def hours(table: Table) -> Hours | None:
    """Return the hours during which a workload runs, None for always."""
    if "hours" not in table:
        return None
    inner = table.table("hours", _field_keys(Hours) | {"closes": "write `lasts`"})
    for key, example in (("opens", '"0 8 * * 1-6"'), ("lasts", '"12h"')):
        if key not in inner:
            problem = f"cannot use `hours` without `{key}`: write {key} = {example}"
            raise inner.place.error(problem)
    opening_hours = Hours(
        opens=inner.read("opens", _parse_cron, ""),
        lasts=inner.read("lasts", scalars.duration(*rollout.LASTS), 0.0),
        zone=inner.read("zone", rollout.zone, "UTC"),
    )
    if "run" in table:
        problem = "cannot have `hours` with `run`: a job has its own schedule"
        raise table.error("hours", f"{problem}; remove it")
    return opening_hours


def needs(table: Table, name: str) -> tuple[str, ...]:
    """Return a workload's dependencies; `edge.manifest.parser` checks they exist."""
    dependencies = table.items("needs", _need)
    for index, dependency in enumerate(dependencies):
        if dependency.partition(":")[0] == name:
            raise table.place.at("needs", index).error("cannot depend on itself")
    return dependencies


def _need(value: object) -> str:
    text = scalars.text(value)
    name, colon, outcome = text.partition(":")
    if not is_name(name) or (colon and outcome != "failed"):
        raise scalars.wrong(text, 'write a workload\'s name, "store" or "store:failed"')
    return text


def _topic(value: object) -> str:
    from edge.runs import sources  # noqa: PLC0415 - few manifests have a function

    text = scalars.text(value)
    sources.read(text)
    return text


def _parse_cron(value: object) -> str:
    """Return a cron expression with normalised whitespace."""
    text = " ".join(scalars.text(value, scalars.SHORT_MAX).split())
    if crontab.read(text).is_never:
        raise scalars.wrong(text, "it is never due, no year has such a day")
    return text


def log(table: Table) -> Log | None:
    """Return a workload's log retention settings, None if they are the defaults."""
    default = Log()
    inner = table.table("log", _field_keys(Log))
    keep = inner.read("keep", scalars.choice(LOG_PLACES), default.keep)
    size = inner.read("size", scalars.size(LOG_MIN), default.size)
    limit = LOG_IN_MEMORY_MAX if keep == "memory" else LOG_MAX
    if size > limit:
        problem = f"cannot keep a log of {size} bytes"
        raise inner.error("size", f"{problem}: the limit for {keep} is {limit}")
    settings = Log(keep=keep, size=size)
    return settings if settings != default else None


def serves(table: Table, name: str) -> tuple[Serve, ...]:
    """Return the ports on which a workload can be reached by its service name.

    The ports for `SERVES_EXPOSED` are added when the image is looked up.
    """
    listed = table.items("serves", _served)
    served = tuple(each for each in listed if each is not None)
    if len(served) > parts.PORTS_MAX:
        problem = f"cannot serve {len(served)} ports: at most {parts.PORTS_MAX}"
        raise table.error("serves", problem)
    if listed and NO_HOST_NAME.fullmatch(name):
        problem = f"cannot serve under the name {name}: it looks like an address"
        raise table.error("serves", f"{problem}; rename the workload")
    network = table.content.get("network", "bridge")
    if listed and network != "bridge":
        why = "it has no address of its own" if network == "host" else "there is none"
        problem = f"cannot serve with network = {scalars.shown(network)}: {why}"
        raise table.error("serves", f"{problem}; remove one of the two")
    return served


def _served(value: object) -> Serve | None:
    return None if value == EXPOSED else parts.served(value)


def aliases(table: Table, name: str) -> tuple[str, ...]:
    """Return the additional DNS names of a service."""
    names = table.items("aliases", parts.alias)
    if names and not _has_port(table):
        problem = "cannot have aliases without a port"
        raise table.error("aliases", f"{problem}: write serves = [ … ] as well")
    if len(names) > ALIASES_MAX:
        raise table.error("aliases", f"cannot have more than {ALIASES_MAX} aliases")
    if name in names:
        raise table.error(
            "aliases", f"cannot use the workload's name {name} as an alias"
        )
    return names


def hosts(table: Table) -> dict[str, str]:
    """Return extra /etc/hosts entries for a container, as name → address."""
    return {
        converted(name, parts.alias, place): converted(value, parts.address, place)
        for name, value, place in table.pairs("hosts", HOSTS_MAX)
    }


def calls(table: Table, deployment: str) -> tuple[str, ...]:
    """Return the workloads of other deployments that this workload calls."""
    callees = _workload_refs(table, "calls", deployment)
    if callees and table.content.get("network") == "none":
        problem = 'cannot call other workloads with network = "none"'
        raise table.error("calls", f"{problem}: remove one of the two")
    return callees


def accepts(table: Table, deployment: str) -> tuple[str, ...]:
    """Return the workloads of other deployments that may call this workload."""
    callers = _workload_refs(table, "accepts", deployment)
    if callers and not _has_port(table):
        problem = "cannot be called without a port"
        raise table.error("accepts", f"{problem}: write serves = [ … ] as well")
    return callers


def publish(table: Table) -> Publish:
    """Return where a workload's ports are published: its device, or the whole site."""
    scope = table.read("publish", scalars.choice(PUBLISHED), PUBLISHED[0])
    if scope == "node":
        return scope
    if not table.content.get("ports"):
        problem = "cannot publish on the whole site without a port"
        raise table.error("publish", f'{problem}: write ports = ["8080:80"] as well')
    for index, port_range in enumerate(table.items("ports", parts.published)):
        if any(each.address not in ports.EVERY_ADDRESS for each in port_range):
            problem = "cannot publish on the whole site with one device's address"
            advice = "write the port without an address"
            raise table.place.at("ports", index).error(f"{problem}: {advice}")
    return scope


def reach(table: Table) -> Reach:
    """Return from where a workload may be called: its site, or the whole fleet."""
    scope = table.read("reach", scalars.choice(REACHED), REACHED[0])
    if scope != "site" and not _has_port(table):
        problem = "cannot be called from other sites without a port"
        raise table.error("reach", f"{problem}: write serves = [ … ] as well")
    return scope


def http(table: Table) -> int:
    """Return the port of an HTTP-triggered function, 0 for any other workload."""
    job = run(table)
    return job.http if job else 0


def _has_port(table: Table) -> bool:
    return bool(table.content.get("serves") or http(table))


def _workload_refs(table: Table, key: str, deployment: str) -> tuple[str, ...]:
    refs = table.items(key, parts.partner)
    for index, ref in enumerate(refs):
        if deployment_of(ref) == deployment:
            problem = f"cannot list {ref} here: workloads of the same deployment"
            advice = "can always call each other; remove it"
            raise table.place.at(key, index).error(f"{problem} {advice}")
    return refs


def _field_keys(struct: type[msgspec.Struct]) -> dict[str, str]:
    """Return a struct's field names as the valid keys of its TOML table."""
    return {field.name: "" for field in msgspec.structs.fields(struct)}
