"""Definitions of the Debian packages, their control files and maintainer scripts.

Removing a package keeps state and containers; purging it removes both. An upgrade
restarts the daemon within seconds and leaves containers running.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from edge.install import packages

LIBRARY = "/usr/lib"
PYTHONS = ("3.11", "3.13")
"""The Python versions of Debian 12 and 13.

They share one site-packages directory, because compiled modules have different file
names for each version.
"""
TOO_NEW = "3.14"
"""The packages contain no compiled modules for this version or later."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Package:
    """A Debian package of one Tutti program.

    ``program`` and ``extra`` are names in pyproject.toml, and ``source`` is the
    program's top-level Python package. ``depends`` lists Debian packages besides
    Python. ``units`` are restarted after an upgrade. A purge runs ``purge_command`` and
    removes ``purge_paths``. ``after_upgrade`` is a module that runs after each
    installation on a booted system.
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
        """Return the path of the package's Python environment."""
        return f"{LIBRARY}/{self.name}"


NODE = Package(
    name="tutti-node",
    program="edge-node",
    source="node",
    extra="node",
    about="device daemon that runs signed container deployments",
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
    about="hub that schedules deployments on a fleet of devices",
    depends=tuple(packages.HUB),
    units=("edge-hub.service",),
    purged=("/var/lib/tutti-hub", "/var/lib/private/tutti-hub"),
)
EDGECTL = Package(
    name="tutti-edgectl",
    program="edgectl",
    source="edge",
    extra="cli",
    about="command-line tool to deploy to and monitor a fleet",
)


def control(package: Package, version: str, architecture: str, kibibytes: int) -> str:
    """Render the control file; ``kibibytes`` is the installed size."""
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
    bodies = {
        "postinst": _postinst(package),
        "prerm": _prerm(package),
        "postrm": _postrm(package),
    }
    return {name: f"#!/bin/sh\nset -e\n{text}" for name, text in bodies.items()}


def _postinst(package: Package) -> str:
    restarts = "".join(
        f"    if systemctl -q is-active {unit}; then\n"
        f"        deb-systemd-invoke restart {unit}\n    fi\n"
        for unit in package.units
    )
    # Bytecode only speeds up starts, so a failure here must not fail the installation.
    compile_all = (
        f"{package.home}/bin/python -m compileall -q {package.home}/lib/python3"
    )
    # It prints its own warning. A failure must not keep the old daemon running.
    module = package.after_upgrade
    check = f"    {package.home}/bin/python -Pm {module} || true\n" if module else ""
    return (
        f'[ "$1" = configure ] || exit 0\n{compile_all} >/dev/null || true\n'
        "if [ -d /run/systemd/system ]; then\n"
        f"    systemctl daemon-reload\n{check}{restarts}fi\n"
    )


def _prerm(package: Package) -> str:
    """Also delete bytecode: dpkg does not own it and would leave its folders."""
    clean = f"find {package.home}/lib -name __pycache__ -prune -exec rm -rf {{}} +\n"
    if not package.units:
        return clean
    units = " ".join(reversed(package.units))
    return (
        f'{clean}[ "$1" = remove ] || exit 0\n'
        f"if [ -d /run/systemd/system ]; then deb-systemd-invoke stop {units}; fi\n"
        f"systemctl -q disable {units} || true\n"
    )


def _postrm(package: Package) -> str:
    reload = "if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi\n"
    if not package.purged:
        return reload
    first = f"{package.purge_first} || true\n" if package.purge_first else ""
    return (
        f'{reload}[ "$1" = purge ] || exit 0\n{first}'
        f"rm -rf {' '.join(package.purged)}\n"
        "rmdir --ignore-fail-on-non-empty /etc/tutti 2>/dev/null || true\n"
    )
