"""`edgectl registry`: manages the fleet's registry logins and mirrors."""

import getpass
import re
import ssl
import sys
from pathlib import Path
from typing import Any

import click
import msgspec

from edge.errors import ConfigError, StoreError, TrustError, Unreachable
from edge.registry import mirrors
from edge.registry.access import (
    DOCKER_HUB,
    LOGIN_SECRET_PREFIX,
    RegistryAccess,
    credential_lookup_prefixes,
    registry_of,
)
from edge.registry.client import RegistryClient
from edge.registry.connection import ServerLacksTlsError
from edge.tools.ctl.actions import secrets as secret_actions
from edge.tools.ctl.commands.secret import ignored_yes_option, prepare_secret_encryption
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.fleet.snapshot import ENROLMENT_PREFIXES
from edge.tools.ctl.home import contexts
from edge.tools.ctl.options import GlobalOptions, ParsedParam, global_options
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import not_found
from edge.tools.ctl.registry.auth_files import DOCKER_HUB_NAMES
from edge.tools.ctl.secrets import registry_logins
from edge.tools.ctl.secrets.distribution import SecretDistributor, require_delivered
from edge.tools.ctl.secrets.registry_logins import LOGIN_DOCUMENT_PREFIX
from edge.util import files
from edge.util.text_utils import decode_text

MAX_CA_CERT_BYTES = 32 * 1024  # bytes; a secret can hold twice as much
DER_PREFIX = b"0"
"""The first byte of a DER certificate (ASN.1 SEQUENCE), as Windows exports it."""
MAX_PASSWORD_BYTES = 16 * 1024  # bytes; tokens of cloud registries have some thousand
HOST_PATTERN = re.compile(r"(?:[A-Za-z0-9.-]+|\[[0-9a-fA-F:]+\])(?::\d{1,5})?")
REPOSITORY_PATH_PATTERN = re.compile(r"[a-z0-9]+(?:[._/-]+[a-z0-9]+)*")


def _parse_registry(value: str) -> str:
    """Parse a registry such as ``registry.example:5000``, ignoring any URL scheme."""
    text = value.removeprefix("https://").removeprefix("http://").rstrip("/")
    if not HOST_PATTERN.fullmatch(text):
        raise click.BadParameter(f"{value!r} is not a registry; use host or host:port")
    return DOCKER_HUB if text.lower() in DOCKER_HUB_NAMES else text.lower()


def _parse_registry_path(value: str) -> str:
    """Parse a registry with an optional path, such as ``cache.example/docker-hub``."""
    text = value.removeprefix("https://").removeprefix("http://").rstrip("/")
    host, slash, folder = text.partition("/")
    if slash and not REPOSITORY_PATH_PATTERN.fullmatch(folder):
        raise click.BadParameter(f"{value!r} has an invalid path after its host")
    return _parse_registry(host) + slash + folder


REGISTRY_PATH_PARAM = ParsedParam("path", _parse_registry_path)


@click.group()
def registry() -> None:
    """Manage registry logins and mirrors."""


@registry.command()
@click.argument("host", type=REGISTRY_PATH_PARAM)
@click.option("--username", metavar="NAME", help="Registry user name.")
@click.option("--password-stdin", is_flag=True, help="Read the password or token from stdin.")
@click.option(
    "--ca",
    "ca_file",
    type=click.Path(path_type=Path),
    help="CA certificate for a registry with a private CA.",
)
@click.option("--plain-http", is_flag=True, help="Connect without TLS.")
@ignored_yes_option
@global_options
def login(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    *,
    host: str,
    username: str | None,
    password_stdin: bool,
    ca_file: Path | None,
    plain_http: bool,
) -> None:
    """Log the fleet's devices in to registry HOST.

    The login is encrypted for the devices that pull from HOST, so neither the hub nor the broker
    can read it. Run this again to update the login on all devices. For a registry that needs no
    login, use --ca or --plain-http without a user name.

    HOST may include a path, such as ghcr.io/team-a. The login then applies only to images under
    that path, and takes precedence over the login for the whole registry.
    """
    is_anonymous = (ca_file is not None or plain_http) and not username
    if password_stdin and not username:
        raise click.UsageError("--password-stdin needs --username")
    changes: dict[str, str | bool] = {}
    if ca_file is not None:
        changes["ca"] = _certificate(ca_file)
    if plain_http:
        changes["is_plain"] = True
    if not is_anonymous:
        changes["username"] = username or _prompt_username(host)
        changes["password"] = _password(from_stdin=password_stdin)
    with open_fleet(opts.context) as fleet:
        distributor = prepare_secret_encryption(fleet, prefix=f"{LOGIN_SECRET_PREFIX}/")
        access = msgspec.structs.replace(_current_access(fleet, host), **changes)
        _check(host, access, "add {}")
        count = _distribute(fleet, distributor, access, is_login=True)
        holders = registry_logins.devices_with_login(fleet, host)
    if count and not holders:
        terminal.print_message(f"no deployment uses {host} yet; devices get the login on deploy")


@registry.command()
@click.argument("host", type=ParsedParam("registry", _parse_registry))
@click.argument("place", metavar="[MIRROR]", type=REGISTRY_PATH_PARAM, required=False)
@click.option("--remove", "is_removal", is_flag=True, help="Remove the mirror.")
@ignored_yes_option
@global_options
def mirror(opts: GlobalOptions, *, host: str, place: str | None, is_removal: bool) -> None:
    """Pull images from MIRROR before trying registry HOST, here and on all devices.

    MIRROR is a registry that serves the same images, such as cache.example:5000, optionally with a
    path. If it needs a login, a private CA or plain HTTP, first run `edgectl registry login` for
    it. If MIRROR is down or lacks an image, HOST is used. Manifests do not change.
    """
    if is_removal == bool(place):
        raise click.UsageError("name the mirror registry, or pass --remove")
    with open_fleet(opts.context) as fleet:
        distributor = prepare_secret_encryption(fleet, prefix=f"{LOGIN_SECRET_PREFIX}/")
        before = registry_logins.decrypt_logins(fleet).get(host, RegistryAccess(registry=host))
        access = msgspec.structs.replace(before, mirror=None)
        if place:
            access = mirrors.access_with_mirror(access, place, _mirror_login(fleet, place))
        _distribute(fleet, distributor, access)
        _save_mirror(fleet, access)
    terminal.print_message(f"{host}: {place} is tried first" if place else f"{host}: no mirror")


@registry.command("list")
@global_options
def list_registries(opts: GlobalOptions) -> None:
    """List the fleet's registry logins and the devices that have them."""
    with open_fleet(opts.context) as fleet:
        fleet.snapshot.documents(*ENROLMENT_PREFIXES, LOGIN_DOCUMENT_PREFIX)
        fleet.require_full_operator()  # even the names of the registries are encrypted
        rows: list[dict[str, Any]] = [
            {
                "registry": name,
                "username": access.username,
                "own_ca": bool(access.ca),
                "plain_http": access.is_plain,
                "mirror": access.mirror.registry if access.mirror else "",
                "nodes": list(registry_logins.devices_with_login(fleet, name)),
            }
            for name, access in registry_logins.decrypt_logins(fleet).items()
        ]
    lines = (
        (
            row["registry"],
            row["username"],
            "none" if row["plain_http"] else "own CA" if row["own_ca"] else "yes",
            row["mirror"],
            ", ".join(row["nodes"]),
        )
        for row in rows
    )
    titles = ("REGISTRY", "USERNAME", "TLS", "MIRROR", "NODES")
    opts.print_table(rows, titles, lines)


@registry.command()
@click.argument("host", type=REGISTRY_PATH_PARAM)
@ignored_yes_option
@global_options
def logout(opts: GlobalOptions, *, host: str) -> None:
    """Remove the login for HOST from all devices.

    Containers keep running.
    """
    with open_fleet(opts.context) as fleet:
        distributor = prepare_secret_encryption(fleet, prefix=f"{LOGIN_SECRET_PREFIX}/")
        before = registry_logins.decrypt_logins(fleet).get(host, RegistryAccess(registry=host))
        access = RegistryAccess(registry=host, mirror=before.mirror)
        if access == before:
            raise not_found(f"this fleet has no login for {host}; see `edgectl registry list`")
        _distribute(fleet, distributor, access)
    terminal.print_message(f"logged out of {host}")


def _distribute(
    fleet: Fleet, distributor: SecretDistributor, access: RegistryAccess, *, is_login: bool = False
) -> int:
    """Encrypt a registry login for the devices that need it, and submit it to the hub.

    Registries that use this registry as their mirror are updated too. Returns the number of signed
    documents submitted. With ``is_login``, raises if an unapproved device needs the login.
    """
    known = registry_logins.decrypt_logins(fleet).values()
    mirrored = [new for e in known if (new := mirrors.access_with_mirror_login(e, access)) != e]
    for entry in mirrored:
        _save_mirror(fleet, entry)
    deployments = fleet.permitted_deployments()
    count = 0
    parts = []
    for entry in (access, *mirrored):
        parts.append(registry_logins.replace_registry_login(distributor, entry, deployments))
        count += secret_actions.submit_secrets(fleet, parts[-1])
    if is_login:
        require_delivered(*parts)
    return count


def _mirror_login(fleet: Fleet, mirror: str) -> RegistryAccess:
    """Return the login for a mirror; raise if the mirror rejects it."""
    host = registry_of(mirror)
    is_plain = host in fleet.context.insecure_registries
    anonymous = RegistryAccess(registry=host, is_plain=is_plain)
    login = registry_logins.decrypt_logins(fleet).get(host, anonymous)
    _check(host, login, f"run `edgectl registry login {host} {{}}` first")
    return login


def _save_mirror(fleet: Fleet, access: RegistryAccess) -> None:
    """Save a registry's mirror, without its password, in the context, so edgectl uses it too."""
    if fleet.credential:  # a key from the environment has no stored context
        return
    context = contexts.get(fleet.name)[1]
    known = {k: v for k, v in context.mirrors.items() if k != access.registry}
    if access.mirror is not None:
        known[access.registry] = RegistryAccess(
            registry=access.mirror.registry, ca=access.mirror.ca, is_plain=access.mirror.is_plain
        )
    contexts.update(fleet.name, msgspec.structs.replace(context, mirrors=known))


def _current_access(fleet: Fleet, host: str) -> RegistryAccess:
    """Return the stored login and TLS settings of a registry.

    A path such as ``ghcr.io/team-a`` without its own entry inherits its parent's TLS settings.
    """
    known = registry_logins.decrypt_logins(fleet)
    candidates = (known[prefix] for prefix in credential_lookup_prefixes(host) if prefix in known)
    inherited = next(candidates, RegistryAccess())
    if inherited.registry == host:
        return inherited
    return RegistryAccess(registry=host, ca=inherited.ca, is_plain=inherited.is_plain)


def _check(host: str, access: RegistryAccess, option: str) -> None:
    """Test a registry login: raise if it is rejected, but only warn if the host is unreachable.

    ``option`` is a hint for the error message, with ``{}`` in place of the suggested option.
    """
    try:
        with RegistryClient(registry_of(host), access) as client:
            client.check_login()
    except Unreachable as error:
        if isinstance(error, ServerLacksTlsError):
            advice = f"if plain HTTP is acceptable, {option.format('--plain-http')}"
            raise ConfigError(f"{error}; {advice}") from error
        terminal.print_message(f"warning: the login was not tested: {error}")
    except TrustError as error:
        if access.ca:
            raise
        advice = f"if the registry uses a private CA, {option.format('--ca FILE')}"
        raise TrustError(error.reason, f"{error}; {advice}") from error


def _certificate(path: Path) -> str:
    content = files.read(path, at_most=MAX_CA_CERT_BYTES)
    if content is None:
        raise StoreError(f"cannot read the CA certificate: there is no file {path}")
    if content.startswith(DER_PREFIX):
        text = ssl.DER_cert_to_PEM_cert(content)
    else:
        # `ssl` takes only ASCII, and a bundle may have other letters in its comments.
        text = decode_text(content, "replace").encode("ascii", "replace").decode()
    try:
        ssl.create_default_context(cadata=text)
    except (ssl.SSLError, ValueError) as error:
        raise ConfigError(f"cannot use {path}: it holds no certificate") from error
    return text


def _prompt_username(host: str) -> str:
    _require_terminal("--username NAME --password-stdin")
    return str(click.prompt(f"Username at {host}", err=True))


def _password(*, from_stdin: bool) -> str:
    """Read a password from stdin or a prompt; arguments would be visible to other users."""
    if from_stdin:
        try:
            text = decode_text(sys.stdin.buffer.read(MAX_PASSWORD_BYTES + 1))
        except ValueError as error:
            raise ConfigError(f"cannot read the password: {error}") from error
        typed = text.rstrip("\r\n")
    else:
        _require_terminal("--password-stdin")
        typed = getpass.getpass("Password: ")
    if not typed or len(typed) > MAX_PASSWORD_BYTES:
        raise ConfigError(f"cannot log in: a password needs 1 to {MAX_PASSWORD_BYTES} characters")
    return typed


def _require_terminal(option: str) -> None:
    if not terminal.is_interactive():
        raise ConfigError(f"cannot ask for the login: there is no terminal; use {option}")
