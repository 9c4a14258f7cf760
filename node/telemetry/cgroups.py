"""Parses a container's control group files, for cgroup v1, v2 or both.

A container's groups are found through its process: ``/proc/PID/cgroup`` names one per
hierarchy (cgroups(7)). If both versions are mounted, each controller is in only one of
them, so both are checked.
"""

CGROUP_ROOT = "sys/fs/cgroup"
CGROUP_UNIFIED_ROOT = f"{CGROUP_ROOT}/unified"
"""Where systemd mounts cgroup v2 next to v1."""
NANOS_PER_SECOND = 1e9
MICROS_PER_SECOND = 1e6


def controller_paths(text: str) -> dict[str, tuple[str, ...]]:
    """Return controller → candidate cgroup directories; the key for v2 is "".

    ``text`` is the content of ``/proc/PID/cgroup``. A mount is named after all the
    controllers on its line, or after just one.
    """
    paths: dict[str, tuple[str, ...]] = {}
    for line in text.splitlines():
        _, names, path = line.split(":", 2)
        if not names:
            paths[""] = (CGROUP_ROOT + path, CGROUP_UNIFIED_ROOT + path)
        for name in filter(None, names.split(",")):
            candidates = dict.fromkeys(f"{CGROUP_ROOT}/{mount}{path}" for mount in (names, name))
            paths[name] = tuple(candidates)
    return paths


def parse_stat_file_value(text: str, name: str) -> int | None:
    """Return a number from a flat keyed file such as ``memory.stat``, or None."""
    _, found, rest = f"\n{text}".partition(f"\n{name} ")
    return int(rest.partition("\n")[0]) if found else None


def parse_bytes_written(text: str) -> int:
    """Return the bytes written to all disks, from cgroup v2's ``io.stat``."""
    return sum(int(word[7:]) for word in text.split() if word.startswith("wbytes="))
