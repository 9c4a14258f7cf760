"""Definitions of the Debian packages, their control files and maintainer scripts.

Removing a package keeps state and containers; purging it removes both. An upgrade
restarts the daemon within seconds and leaves containers running.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from edge.install import packages, release_paths
from edge.install.purge import (
    END_SHUTDOWN_UNIT_SCRIPT,
    REMOVE_NETWORK_SCRIPT,
    STOP_DNS_SCRIPT,
    STORE_RESERVE_FOLDER,
    render_encrypted_store_removal,
)
from edge.install.steps import ETC_SYSTEMD_UNIT_DIR, FileSpec
from edge.tools.image.own_python import RUNTIME_PACKAGES

MAINTAINER = "Tutti <tutti@localhost>"
REPOSITORY_ORIGIN = "Tutti"
NODE_APT_PIN = FileSpec(
    path="/etc/apt/preferences.d/tutti-node",
    text="Explanation: Upgrades of a device need an operator's signature: use `edgectl upgrade`.\n"
    f"Package: tutti-node\nPin: release o={REPOSITORY_ORIGIN}\nPin-Priority: 1\n",
)
"""Keeps `apt upgrade` from replacing the daemon on a device that has the repository for a hub."""
LIB_DIR = "/usr/lib"
PYTHON_VERSION = "3.15"
GLIBC_VERSION = "2.36"
"""That of Debian 12, for which the wheels are chosen."""
RUNTIME_DEPENDS = (f"libc6 (>= {GLIBC_VERSION})", *RUNTIME_PACKAGES)
FORMAT_FIELD, SCHEMA_FIELD = "Tutti-State-Format", "Tutti-Schema"
"""The control fields of tutti-node from which `edgectl upgrade` fills in a `Release`."""
SBOM_FILE = "share/sbom.spdx.json"
"""It is in the venv, so that `edgectl upgrade` installs it with the release."""
PROXY_FILE = "/etc/tutti/proxy.toml"
ENCRYPTION_FILES = (
    packages.ENCRYPTED_PODMAN_CONFIG.path,
    f"{ETC_SYSTEMD_UNIT_DIR}/{packages.ENCRYPTED_PODMAN_DROP_IN.path}",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class DebianPackage:
    """A Debian package of one Tutti program.

    ``program`` and ``extra`` are names in pyproject.toml, and ``source`` is the
    program's top-level Python package. ``depends`` lists Debian packages besides
    `RUNTIME_DEPENDS`. ``units`` are restarted after an upgrade. A removal stops them and then
    runs ``remove_script``. A purge runs ``purge_command`` and removes ``purge_paths``.
    ``after_upgrade`` is a module that runs after each installation on a booted system.
    ``reset_script`` runs before an upgrade or removal, so that dpkg's files apply again.
    """

    name: str
    program: str
    source: str
    extra: str
    description: str
    depends: tuple[str, ...] = ()
    units: tuple[str, ...] = ()
    remove_script: str = ""
    purge_paths: tuple[str, ...] = ()
    purge_command: str = ""
    after_upgrade: str = ""
    reset_script: str = ""

    @property
    def venv(self) -> str:
        """Return the path of the package's Python environment."""
        return f"{LIB_DIR}/{self.name}"


NODE_PACKAGE = DebianPackage(
    name="tutti-node",
    program="edge-node",
    source="node",
    extra="node",
    description="device daemon that runs signed container deployments",
    depends=tuple(packages.DEVICE_PACKAGES),
    units=("edge-guard.service", "edge-node.service"),
    remove_script=(
        f"{END_SHUTDOWN_UNIT_SCRIPT}{STOP_DNS_SCRIPT}rm -rf {release_paths.NODE_RELEASES}\n"
    ),
    purge_paths=(
        *("/run/tutti-node", STORE_RESERVE_FOLDER, *ENCRYPTION_FILES),
        *("/var/lib/tutti-upgrade", "/run/tutti-upgrade"),
        *("/etc/tutti/join.toml", "/etc/tutti/node.toml", PROXY_FILE),
    ),
    # If a container is left, so are the rules that protect it.
    purge_command="podman ps -aq --filter label=tutti.fleet | xargs -r podman rm -f && "
    f"{{\n{REMOVE_NETWORK_SCRIPT}}} || true\n"
    f"{render_encrypted_store_removal('/var/lib/tutti-node', '/var/lib/containers')}"
    '[ "$kept" ] || rm -rf "$state"',
    after_upgrade="node.boot.selftest",
    reset_script=release_paths.RESET_NODE_SCRIPT,
)
HUB_PACKAGE = DebianPackage(
    name="tutti-hub",
    program="edge-hub",
    source="hub",
    extra="hub,postgres",
    description="hub that schedules deployments on a fleet of devices",
    depends=tuple(packages.HUB_PACKAGES),
    units=("edge-hub.service",),
    purge_paths=("/var/lib/tutti-hub", "/var/lib/private/tutti-hub"),
    remove_script=f"rm -rf {release_paths.HUB_RELEASES}\n",
    reset_script=release_paths.RESET_HUB_SCRIPT,
)
EDGECTL_PACKAGE = DebianPackage(
    name="tutti-edgectl",
    program="edgectl",
    source="edge",
    extra="cli",
    description="command-line tool to deploy to and monitor a fleet",
)


def render_control(package: DebianPackage, version: str, architecture: str, kibibytes: int) -> str:
    """Render the control file; ``kibibytes`` is the installed size."""
    fields = {
        "Package": package.name,
        "Version": version,
        "Architecture": architecture,
        "Maintainer": MAINTAINER,
        "Installed-Size": str(kibibytes),
        "Depends": ", ".join(dict.fromkeys((*RUNTIME_DEPENDS, *package.depends))),
        "Section": "admin",
        "Priority": "optional",
        "Description": f"Tutti: {package.description}",
    }
    return "".join(f"{key}: {value}\n" for key, value in fields.items())


def maintainer_scripts(package: DebianPackage) -> Mapping[str, str]:
    bodies = {"postinst": _postinst(package), "prerm": _prerm(package), "postrm": _postrm(package)}
    return {name: f"#!/bin/sh\nset -e\n{text}" for name, text in bodies.items()}


def _postinst(package: DebianPackage) -> str:
    restarts = "".join(
        f"    if systemctl -q is-active {unit}; then\n"
        f"        deb-systemd-invoke restart {unit}\n    fi\n"
        for unit in package.units
    )
    libraries = f"{package.venv}/lib/python3"
    # Bytecode only speeds up starts, so a failure here must not fail the installation.
    compile_all = f"{package.venv}/bin/python -Pm compileall -q {libraries} >/dev/null || true"
    # It prints its own warning. A failure must not keep the old daemon running.
    module = package.after_upgrade
    check = f"    {package.venv}/bin/python -Pm {module} || true\n" if module else ""
    return (
        f'[ "$1" = configure ] || exit 0\n{compile_all}\n'
        "if [ -d /run/systemd/system ]; then\n"
        f"    systemctl daemon-reload\n{check}{restarts}fi\n"
    )


def _prerm(package: DebianPackage) -> str:
    """Return the prerm script, which also deletes bytecode that dpkg would leave behind."""
    clean = f"find {package.venv}/lib -name __pycache__ -prune -exec rm -rf {{}} +\n"
    if not package.units:
        return clean
    units = " ".join(reversed(package.units))
    return (
        f'{clean}{package.reset_script}[ "$1" = remove ] || exit 0\n'
        f"if [ -d /run/systemd/system ]; then deb-systemd-invoke stop {units}\n"
        f"{package.remove_script}fi\n"
        f"systemctl -q disable {units} || true\n"
    )


def _postrm(package: DebianPackage) -> str:
    reload = "if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi\n"
    if not package.purge_paths:
        return reload
    first = f"{package.purge_command} || true\n" if package.purge_command else ""
    return (
        f'{reload}[ "$1" = purge ] || exit 0\n{first}'
        f"rm -rf {' '.join(package.purge_paths)}\n"
        "rmdir --ignore-fail-on-non-empty /etc/tutti 2>/dev/null || true\n"
    )
