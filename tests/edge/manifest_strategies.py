"""Hypothesis strategies for the fields of a manifest, and the TOML text of their values."""

from collections.abc import Callable, Mapping
from typing import Any

from hypothesis import strategies as st

from edge.manifest import kernel

WRITTEN = "10.90.0.1:5000/web:1"
ALL_TEXTS = st.text(st.characters(exclude_categories=["Cs"]), max_size=8)
TEXTS = ALL_TEXTS.filter(lambda text: "\0" not in text)
NAMES = st.text("abc019", min_size=1, max_size=3)
LABELS = st.dictionaries(NAMES, st.text("abcABC019", max_size=3), max_size=2)
PATHS = st.lists(NAMES, min_size=2, max_size=3).map(lambda steps: "/" + "/".join(steps))
NUMBERS = st.integers(1, 65535)
PORTS = NUMBERS | st.tuples(NUMBERS, NUMBERS).map("{0[0]}:{0[1]}/udp".format)
VOLUMES = st.tuples(NAMES | PATHS, PATHS).map("{0[0]}:{0[1]}:ro".format)
SIZES = st.integers(1, 999).map("{}MiB".format) | st.integers(2**20, 2**53 - 1)
PAUSES = st.integers(1, 60).flatmap(
    lambda count: st.sampled_from([count, float(count), f"{count}s", f"{count}000ms"])
)
RESOURCES = {
    "memory": SIZES,
    "cpus": st.floats(0.01, 64),
    "pids": st.integers(1, 9999),
    "ephemeral_storage": SIZES,
}
SECURITY = {
    "capabilities": st.lists(
        st.sampled_from(sorted(kernel.LINUX_CAPABILITY_NAMES)), max_size=2, unique=True
    ),
    "seccomp": st.sampled_from([True, False, "unconfined"]),
    "privileges": st.booleans(),
    "read_only": st.booleans(),
}
HEALTH = {"every": PAUSES, "timeout": PAUSES}
HOSTS = NAMES.map("w{}".format)  # a number is not a valid host name
"""Names of workloads that may serve."""


def few(
    items: st.SearchStrategy[Any], key: Callable[[Any], object] | None = None
) -> st.SearchStrategy[list[Any]]:
    """Return lists of at most two items that differ."""
    return st.lists(items, max_size=2, unique_by=key or str)


def subset(
    fields: dict[str, st.SearchStrategy[Any]], **always: st.SearchStrategy[Any]
) -> st.SearchStrategy[dict[str, Any]]:
    """Return tables with some of the fields."""
    return st.fixed_dictionaries(always, optional=fields)


FIELDS: dict[str, st.SearchStrategy[Any]] = {
    "require": LABELS,
    "prefer": LABELS,
    "sites": few(NAMES),
    "command": few(TEXTS),
    "entrypoint": few(TEXTS),
    "env": st.dictionaries(st.text("ABC_", min_size=1, max_size=3), TEXTS, max_size=2),
    "user": NAMES,
    "working_folder": PATHS,
    "ports": few(PORTS, lambda port: str(port).partition(":")[0]),
    "volumes": few(VOLUMES, lambda volume: volume.split(":")[1]),
    "devices": few(NAMES.map("/dev/{}".format)),
    "secrets": few(NAMES).map(lambda names: {name: f"/run/s/{name}" for name in names}),
    "resources": subset(RESOURCES),
    "security": subset(SECURITY),
    "health": subset(HEALTH, tcp=NUMBERS.map(":{}".format)),
    "init": st.booleans(),
    "stop_signal": st.sampled_from(sorted(kernel.LINUX_SIGNAL_NAMES)),
    "stop_after": PAUSES,
    "takers": st.integers(0, 9),
    "tmpfs": few(NAMES.map("/t/{}:size=1MiB,mode=1777".format)),
    "shm_size": SIZES,
    "ulimits": st.dictionaries(
        st.sampled_from(sorted(kernel.ULIMIT_NAMES)),
        st.integers(-1, 9) | st.just({"soft": 1, "hard": 2}),
        max_size=2,
    ),
    "groups": few(NAMES | st.integers(0, 99)),
    "hostname": NAMES,
    "telemetry": st.booleans(),
    "serves": few(NUMBERS | NUMBERS.map("{}/udp".format)),
    "calls": few(NAMES.map("shop/{}".format)),
    "replicas": st.integers(0, 99),
    "failover": st.sampled_from(["available", "strict", "none"]),
}


def toml(value: Any) -> str:
    """Return a value as TOML writes it."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, Mapping):
        pairs = [f"{toml(key)} = {toml(item)}" for key, item in value.items()]
        return f"{{ {', '.join(pairs)} }}"
    if isinstance(value, list):
        return f"[{', '.join(map(toml, value))}]"
    if isinstance(value, str):
        escaped = "".join(f"\\U{ord(sign):08X}" for sign in value)
        return f'"{escaped}"'
    return repr(value)


def text_of(tables: Mapping[str, Mapping[str, Any]]) -> str:
    """Return a manifest with these workloads."""
    text = 'name = "app"\n'
    for name, table in tables.items():
        text += f'[workload.{name}]\nimage = "{WRITTEN}"\n'
        text += "".join(f"{key} = {toml(value)}\n" for key, value in table.items())
    return text
