"""The parts of a workload: resources, security, health, runs, commands, and calls."""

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

MEMORY_MIN = 1024 * 1024  # bytes; less is a forgotten unit: no program starts in it
CPUS_MIN = 0.01  # the kernel's smallest quota: 1 ms in a period of 100 ms
CPUS_MAX = 4096.0
PIDS_MAX = 2**22  # Linux's own limit, PID_MAX_LIMIT
DISK_MIN = 1024 * 1024  # bytes; less is a forgotten unit, or a program that has none
OTHER_WORDS = dict.fromkeys(
    ("disk", "ephemeral-storage", "ephemeral_disk", "size", "storage"),
    "write `ephemeral_storage`",
)
"""For what a container may write, in other tools."""
LOG_MIN = 64 * 1024  # bytes; less is a forgotten unit, or holds no stack trace
LOG_MAX = 1024**3  # bytes; nobody reads more, and a disk is to stay free
LOG_IN_MEMORY_MAX = 64 * 1024**2  # bytes; secrets and sockets are there as well
LOG_PLACES: tuple[LogPlace, ...] = ("disk", "memory")
PUBLISHED: tuple[Publish, ...] = ("node", "site")
REACHED: tuple[Reach, ...] = ("site", "fleet")
PROBE_EVERY = (0.1, 86400.0)
PROBE_TIMEOUT = (0.1, 3600.0)
START_PERIOD = (0.0, 86400.0)  # a day: longer is never checked at all
PROBES = ("http", "tcp", "command")
HEALTH_ELSEWHERE = {
    "interval": "write `every`",
    "retries": "write `fail_after`",
    "test": "write `command`",
}
"""What Compose calls these keys."""
DAY = 86_400.0
LATE_MAX = 31 * DAY
RETRIES_MAX = 100
TIMEOUT = (1.0, 7 * DAY)
RUN_ELSEWHERE = {
    "attempts": "write `retries`: how often it may be started again",
    "backoffLimit": "write `retries`",
    "cron": "write `at`",
    "http_private": "`ports` opens a function to the LAN; leave it out",
    "schedule": "write `at`",
    "startingDeadlineSeconds": "write `late`",
    "timezone": "write `zone`",
}
"""What Kubernetes and Nomad call these keys, and what only documents have."""
CAUSES = ("at", "called", "topic", "http")
NOT_OF_RUNS = {
    "health": "a job is judged by its exit code",
    "reload": "a job reads its files at each start",
}
ALIASES_MAX = 16  # `edge.model.Workload.aliases`
HOSTS_MAX = 64  # `edge.model.Workload.hosts`
EXPOSED = "exposed"
"""In `serves`: every port that the image names itself."""
NO_HOST_NAME = re.compile(r"localhost|\d+|0x[0-9a-f]*")
"""What programs take for an address, and never look up."""


def command(table: Table, key: str) -> tuple[str, ...]:
    """Return a command line; no shell is between, so it is a list of words."""
    value = table.content.get(key, [])
    place = table.place.at(key)
    if isinstance(value, str):
        advice = 'no shell splits it; write a list such as ["sh", "-c", "…"]'
        raise place.error(f"cannot use {scalars.shown(value)}: {advice}")
    return tuple(
        converted(item, parts.argument, place.at(index))
        for index, item in enumerate(list_of(value, place))
    )


def resources(table: Table) -> Resources:
    """Return the limits of a workload."""
    default = Resources()
    inner = table.table("resources", _keys(Resources) | OTHER_WORDS)
    return Resources(
        memory=inner.read("memory", scalars.size(MEMORY_MIN), default.memory),
        cpus=inner.read("cpus", scalars.number(CPUS_MIN, CPUS_MAX), default.cpus),
        pids=inner.read("pids", scalars.whole(1, PIDS_MAX), default.pids),
        ephemeral_storage=inner.read("ephemeral_storage", scalars.size(DISK_MIN), 0),
    )


def security(table: Table) -> Security:
    """Return what a workload is given back; seccomp may say "unconfined"."""
    inner = table.table("security", _keys(Security))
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
    """Return how to probe a workload, None when nothing is said."""
    if "health" not in table:
        return None
    default = Health()
    inner = table.table("health", _keys(Health) | HEALTH_ELSEWHERE)
    probes = [probe for probe in PROBES if probe in inner]
    if len(probes) != 1 or inner.content[probes[0]] in ("", []):
        problem = "cannot tell how to probe: write exactly one of http, tcp, command"
        raise inner.place.error(problem)
    if probes != ["command"] and table.content.get("network") == "none":
        problem = 'cannot probe over the network with network = "none"'
        raise inner.error(probes[0], f"{problem}: write health = {{ command = [ … ] }}")
    seconds = scalars.duration
    starts_for = machines.START_PERIOD if "disk" in table else 0.0
    return Health(
        http=inner.read("http", parts.http, ""),
        tcp=inner.read("tcp", parts.tcp, ""),
        command=command(inner, "command"),
        every=inner.read("every", seconds(*PROBE_EVERY), default.every),
        timeout=inner.read("timeout", seconds(*PROBE_TIMEOUT), default.timeout),
        start_period=inner.read("start_period", seconds(*START_PERIOD), starts_for),
        fail_after=inner.read("fail_after", scalars.whole(1, 1000), default.fail_after),
    )


def run(table: Table) -> Run | None:
    """Return when work that ends is started, None for what is to run for ever."""
    if "run" not in table:
        return None
    default = Run()
    inner = table.table("run", _keys(Run) | RUN_ELSEWHERE)
    for key in ("zone", "spread", "late"):
        if key in inner and "at" not in inner:
            problem = f"cannot have `{key}` without a time"
            raise inner.error(key, f'{problem}: write at = "0 2 * * *" as well')
    causes = [each for each in CAUSES if inner.content.get(each)]
    if len(causes) > 1:
        problem = "cannot have two causes: a run has one"
        advice = f"write `{causes[0]}` or `{causes[1]}`"
        raise inner.error(causes[1], f"{problem}; {advice}")
    found = Run(
        at=inner.read("at", _times, ""),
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
    if found.at:
        from edge.runs import schedule  # noqa: PLC0415 - few manifests have a time

        if said := schedule.problem(found):
            key = "spread" if found.spread else "at"
            raise inner.error(key, f"cannot use these times: {said}")
    for key, why in NOT_OF_RUNS.items():
        if key in table:
            problem = f"cannot have `{key}` with `run`: {why}"
            raise table.error(key, f"{problem}; leave it out")
    return found


def hours(table: Table) -> Hours | None:
    """Return when a workload runs, None for always."""
    if "hours" not in table:
        return None
    inner = table.table("hours", _keys(Hours) | {"closes": "write `lasts`"})
    for key, example in (("opens", '"0 8 * * 1-6"'), ("lasts", '"12h"')):
        if key not in inner:
            problem = f"cannot tell when it {key}: write {key} = {example}"
            raise inner.place.error(problem)
    found = Hours(
        opens=inner.read("opens", _times, ""),
        lasts=inner.read("lasts", scalars.duration(*rollout.LASTS), 0.0),
        zone=inner.read("zone", rollout.zone, "UTC"),
    )
    if "run" in table:
        problem = "cannot have `hours` with `run`: a job has its own times"
        raise table.error("hours", f"{problem}; leave it out")
    return found


def needs(table: Table, name: str) -> tuple[str, ...]:
    """Return what a workload waits for; `edge.manifest.reading` knows the others."""
    found = table.items("needs", _need)
    for index, each in enumerate(found):
        if each.partition(":")[0] == name:
            raise table.place.at("needs", index).error("cannot wait for itself")
    return found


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


def _times(value: object) -> str:
    """Return the five fields of a schedule in their one spelling."""
    text = " ".join(scalars.text(value, scalars.SHORT_MAX).split())
    if crontab.read(text).is_never:
        raise scalars.wrong(text, "it is never due, no year has such a day")
    return text


def log(table: Table) -> Log | None:
    """Return how much is kept of the output, None where it says what is usual."""
    default = Log()
    inner = table.table("log", _keys(Log))
    keep = inner.read("keep", scalars.choice(LOG_PLACES), default.keep)
    size = inner.read("size", scalars.size(LOG_MIN), default.size)
    most = LOG_IN_MEMORY_MAX if keep == "memory" else LOG_MAX
    if size > most:
        problem = f"cannot keep a log of {size} bytes"
        raise inner.error("size", f"{problem}: at most {most} fit on its {keep}")
    found = Log(keep=keep, size=size)
    return found if found != default else None


def serves(table: Table, name: str) -> tuple[Serve, ...]:
    """Return the ports that a workload answers on, under its name.

    Those of the word `EXPOSED` are known when its image is looked up.
    """
    asked = table.items("serves", _served)
    found = tuple(each for each in asked if each is not None)
    if len(found) > parts.PORTS_MAX:
        problem = f"cannot serve {len(found)} ports: at most {parts.PORTS_MAX}"
        raise table.error("serves", problem)
    if asked and NO_HOST_NAME.fullmatch(name):
        problem = f"cannot serve under the name {name}: programs take it for an address"
        raise table.error("serves", f"{problem}; call the workload otherwise")
    network = table.content.get("network", "bridge")
    if asked and network != "bridge":
        why = "it has no address of its own" if network == "host" else "it has none"
        problem = f"cannot serve with network = {scalars.shown(network)}: {why}"
        raise table.error("serves", f"{problem}; leave one of both out")
    return found


def _served(value: object) -> Serve | None:
    return None if value == EXPOSED else parts.served(value)


def aliases(table: Table, name: str) -> tuple[str, ...]:
    """Return further names of a workload that serves."""
    found = table.items("aliases", parts.alias)
    if found and not _has_port(table):
        problem = "cannot be called by another name without a port"
        raise table.error("aliases", f"{problem}: write serves = [ … ] as well")
    if len(found) > ALIASES_MAX:
        raise table.error("aliases", f"cannot have more than {ALIASES_MAX} names")
    if name in found:
        raise table.error("aliases", f"cannot have {name} twice: it is the workload's")
    return found


def hosts(table: Table) -> dict[str, str]:
    """Return names → addresses for a container's /etc/hosts."""
    return {
        converted(name, parts.alias, place): converted(value, parts.address, place)
        for name, value, place in table.pairs("hosts", HOSTS_MAX)
    }


def calls(table: Table, deployment: str) -> tuple[str, ...]:
    """Return the workloads of other deployments that one calls."""
    found = _partners(table, "calls", deployment)
    if found and table.content.get("network") == "none":
        problem = 'cannot call anybody with network = "none"'
        raise table.error("calls", f"{problem}: leave one of both out")
    return found


def accepts(table: Table, deployment: str) -> tuple[str, ...]:
    """Return the workloads of other deployments that may call one."""
    found = _partners(table, "accepts", deployment)
    if found and not _has_port(table):
        problem = "cannot be called without a port"
        raise table.error("accepts", f"{problem}: write serves = [ … ] as well")
    return found


def publish(table: Table) -> Publish:
    """Return which devices answer on the ports of a workload."""
    found = table.read("publish", scalars.choice(PUBLISHED), PUBLISHED[0])
    if found == "node":
        return found
    if not table.content.get("ports"):
        problem = "cannot have a whole site answer without a port"
        raise table.error("publish", f'{problem}: write ports = ["8080:80"] as well')
    for index, several in enumerate(table.items("ports", parts.published)):
        if any(each.address not in ports.EVERY_ADDRESS for each in several):
            problem = "cannot have a whole site answer on the address of one device"
            advice = "write the port without an address"
            raise table.place.at("ports", index).error(f"{problem}: {advice}")
    return found


def reach(table: Table) -> Reach:
    """Return from where a workload may be called."""
    found = table.read("reach", scalars.choice(REACHED), REACHED[0])
    if found != "site" and not _has_port(table):
        problem = "cannot be called from other sites without a port"
        raise table.error("reach", f"{problem}: write serves = [ … ] as well")
    return found


def http(table: Table) -> int:
    """Return the port of a function that POSTs start, 0 for any other workload."""
    found = run(table)
    return found.http if found else 0


def _has_port(table: Table) -> bool:
    return bool(table.content.get("serves") or http(table))


def _partners(table: Table, key: str, deployment: str) -> tuple[str, ...]:
    found = table.items(key, parts.partner)
    for index, each in enumerate(found):
        if deployment_of(each) == deployment:
            problem = f"cannot name {each} here: all workloads of this deployment"
            advice = "may call what is served in it; leave it out"
            raise table.place.at(key, index).error(f"{problem} {advice}")
    return found


def _keys(shape: type[msgspec.Struct]) -> dict[str, str]:
    """Return the fields of a part of a workload: the table has the same keys."""
    return {field.name: "" for field in msgspec.structs.fields(shape)}
