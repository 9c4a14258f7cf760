"""What each Debian package of ours is: its control file, and what dpkg has to run.

Removing a package leaves state and containers, purging it removes both. An upgrade
starts the daemon again within seconds and touches no container.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from edge.install import packages

LIBRARY = "/usr/lib"
PYTHONS = ("3.11", "3.13")
"""Of Debian 12 and 13. One folder serves both: compiled modules have names of their own
for each Python."""
TOO_NEW = "3.14"
"""The first Python that our packages bring no compiled modules for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Package:
    """One package: the program in it, and what that needs.

    ``program`` and ``extra`` are names in pyproject.toml; ``source`` is the Python
    package whose systemd folder has its units;
    ``depends`` are Debian's packages besides Python; ``units`` run again after an
    upgrade. ``purged`` is what `purge` removes, and the shell command before that.
    ``after_upgrade`` is a module that runs after each installation on a booted system.
    """

    name: str
    program: str
    source: str
    extra: str
    about: str
    depends: tuple[str, ...] = ()
    units: tuple[str, ...] = ()
    purged: tuple[str, ...] = ()
    purge_first: str = ""
    after_upgrade: str = ""

    @property
    def home(self) -> str:
        """Return the environment of the package."""
        return f"{LIBRARY}/{self.name}"


NODE = Package(
    name="tutti-node",
    program="edge-node",
    source="node",
    extra="node",
    about="runs the containers that were signed for this device",
    depends=tuple(packages.DEVICE),
    units=("edge-guard.service", "edge-node.service"),
    purged=(
        *("/var/lib/tutti-node", "/run/tutti-node"),
        *("/etc/tutti/join.toml", "/etc/tutti/node.toml"),
    ),
    purge_first="podman ps -aq --filter label=tutti.fleet | xargs -r podman rm -f",
    after_upgrade="node.boot.selftest",
)
HUB = Package(
    name="tutti-hub",
    program="edge-hub",
    source="hub",
    extra="hub,postgres",
    about="decides which device of a fleet runs what was signed",
    depends=tuple(packages.HUB),
    units=("edge-hub.service",),
    purged=("/var/lib/tutti-hub", "/var/lib/private/tutti-hub"),
)
EDGECTL = Package(
    name="tutti-edgectl",
    program="edgectl",
    source="edge",
    extra="cli",
    about="signs what a fleet runs, and shows how it does",
)


def control(package: Package, version: str, architecture: str, kibibytes: int) -> str:
    """Return the control file; ``kibibytes`` is the size once installed."""
    python = (f"python3 (>= {PYTHONS[0]})", f"python3 (<< {TOO_NEW})")
    fields = {
        "Package": package.name,
        "Version": version,
        "Architecture": architecture,
        "Maintainer": "Tutti <tutti@localhost>",
        "Installed-Size": str(kibibytes),
        "Depends": ", ".join((*python, *package.depends)),
        "Section": "admin",
        "Priority": "optional",
        "Description": f"Tutti: {package.about}",
    }
    return "".join(f"{key}: {value}\n" for key, value in fields.items())


def scripts(package: Package) -> Mapping[str, str]:
    """Return the maintainer scripts by name."""
    made = {
        "postinst": _configured(package),
        "prerm": _removed(package),
        "postrm": _gone(package),
    }
    return {name: f"#!/bin/sh\nset -e\n{text}" for name, text in made.items()}


def _configured(package: Package) -> str:
    again = "".join(
        f"    if systemctl -q is-active {unit}; then\n"
        f"        deb-systemd-invoke restart {unit}\n    fi\n"
        for unit in package.units
    )
    # Bytecode only saves time at a start: without it the package is installed, too.
    compile_all = (
        f"{package.home}/bin/python -m compileall -q {package.home}/lib/python3"
    )
    # It prints its own warning. A failure must not keep the old daemon running.
    module = package.after_upgrade
    check = f"    {package.home}/bin/python -Pm {module} || true\n" if module else ""
    return (
        f'[ "$1" = configure ] || exit 0\n{compile_all} >/dev/null || true\n'
        "if [ -d /run/systemd/system ]; then\n"
        f"    systemctl daemon-reload\n{check}{again}fi\n"
    )


def _removed(package: Package) -> str:
    """Bytecode is nobody's for dpkg, and would keep its folders from going."""
    clean = f"find {package.home}/lib -name __pycache__ -prune -exec rm -rf {{}} +\n"
    if not package.units:
        return clean
    units = " ".join(reversed(package.units))
    return (
        f'{clean}[ "$1" = remove ] || exit 0\n'
        f"if [ -d /run/systemd/system ]; then deb-systemd-invoke stop {units}; fi\n"
        f"systemctl -q disable {units} || true\n"
    )


def _gone(package: Package) -> str:
    reload = "if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi\n"
    if not package.purged:
        return reload
    first = f"{package.purge_first} || true\n" if package.purge_first else ""
    return (
        f'{reload}[ "$1" = purge ] || exit 0\n{first}'
        f"rm -rf {' '.join(package.purged)}\n"
        "rmdir --ignore-fail-on-non-empty /etc/tutti 2>/dev/null || true\n"
    )
