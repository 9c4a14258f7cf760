"""The fleet's registry logins, encrypted like secrets for the devices that may pull images.

Each login is stored as a secret under a reserved name (`edge.registry.access`), so the hub and the
broker forward it but cannot read it. Scheduling does not wait for a login: a device that lacks one
reports an error when it pulls.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from edge import trust
from edge.documents import Deployment
from edge.errors import EdgeError, RequestError, TemporaryError, TrustError, WireError
from edge.registry import access
from edge.registry.access import LOGIN_SECRET_PREFIX, RegistryAccess
from edge.registry.client import RegistryClient
from edge.tools.ctl.fleet.approval import EnrolledDevice
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.registry.resolver import BackgroundTask
from edge.tools.ctl.secrets import login_recipients, sealed
from edge.tools.ctl.secrets.distribution import SecretChanges, SecretDistributor
from edge.tools.ctl.secrets.eligibility import REASON_UNAPPROVED
from edge.tools.ctl.secrets.sealed import PlainSecret
lazy from edge.tools.ctl.secrets import sharing

LOGIN_DOCUMENT_PREFIX = f"secret/{LOGIN_SECRET_PREFIX}/"
LOGIN_CHECK_TIMEOUT = 15.0  # seconds for one registry


def fetch_logins(fleet: Fleet, images: Iterable[str]) -> None:
    """Fetch the logins for these images' registries and repository prefixes."""
    prefixes = {prefix for each in images for prefix in access.credential_lookup_prefixes(each)}
    names = map(access.login_secret_name, sorted(prefixes))
    fleet.snapshot.documents(*(f"secret/{each}/" for each in names), warn=False)


def decrypt_logins(fleet: Fleet) -> dict[str, RegistryAccess]:
    """Decrypt this operator's copies of the registry logins, by registry or repository prefix.

    Decrypting needs the operator's key, which may prompt for its passphrase.
    """
    names = [name for name in fleet.snapshot.boxes if access.is_login_secret_name(name)]
    logins = (_decrypt(fleet, name) for name in sorted(names))
    return {each.registry: each for each in logins if each and not each.is_logged_out}


def logins_for_scope(fleet: Fleet, scope: str) -> dict[str, RegistryAccess]:
    """Return the registry logins that devices use for the deployments of a permission scope."""
    logins = decrypt_logins(fleet)

    def scope_of(prefix: str) -> str:
        box = fleet.snapshot.boxes.get(access.login_secret_name(prefix))
        return box.scope if box else ""

    chosen = (access.select_access_for_scopes(key, [scope], logins.get, scope_of) for key in logins)
    return {each.registry: logins[each.registry] for each in chosen if each}


def logins_rejected_by_registry(fleet: Fleet) -> dict[str, str]:
    """Return registry → error, for each registry that rejects the fleet's login.

    Registries without a login of their own are skipped. So are those that this machine cannot
    reach, because devices may still reach them.
    """
    direct = {name: replace(each, mirror=None) for name, each in decrypt_logins(fleet).items()}
    logins = {name: each for name, each in direct.items() if not each.is_logged_out}
    checks = {name: BackgroundTask(partial(_check_login, each)) for name, each in logins.items()}
    reasons: dict[str, str] = {}
    for name, task in checks.items():
        with suppress(TemporaryError):
            if why := task.result(LOGIN_CHECK_TIMEOUT):
                reasons[name] = why
    return reasons


def _check_login(login: RegistryAccess) -> str:
    """Return why a registry rejects a login, or ""."""
    try:
        with RegistryClient(access.registry_of(login.registry), login) as client:
            client.check_login()
    except RequestError as error:
        return str(error)
    except EdgeError:
        return ""
    return ""


def registries_in_secrets(fleet: Fleet, secrets: Iterable[str]) -> tuple[str, ...]:
    """Return the registries whose logins are among these secret names."""
    wanted = {name for name in secrets if access.is_login_secret_name(name)}
    if not wanted:
        return ()
    return tuple(
        key
        for key, each in decrypt_logins(fleet).items()
        if access.login_secret_name(key) in wanted
        if each.has_login or (each.mirror and each.mirror.has_login)
    )


def logins_for_deployment(fleet: Fleet, deployment: Deployment) -> tuple[str, ...]:
    """Return the registries and prefixes of a deployment's images that have a login."""
    prefixes = login_recipients.registry_login_prefixes([deployment])
    return tuple(
        each for each in prefixes if access.login_secret_name(each) in fleet.snapshot.boxes
    )


def share_registry_login(
    distributor: SecretDistributor, registry: str, deployments: Iterable[Deployment]
) -> SecretChanges:
    """Encrypt a registry's login for the devices that may need it and have no copy."""
    fleet = distributor.holders.fleet
    devices = _devices(distributor, registry, deployments)
    login = _undelivered_login(distributor, registry, devices)
    if login is None:
        return SecretChanges()
    name = access.login_secret_name(registry)
    box = fleet.snapshot.boxes[name]
    data = sharing.decrypt_own_copy(fleet, box)
    scope = box.scope
    value = PlainSecret(fleet=box.fleet, name=name, version=box.version, content=data, scope=scope)
    return _share(distributor, login, value, devices)


def _share(
    distributor: SecretDistributor,
    login: RegistryAccess,
    value: PlainSecret,
    devices: Collection[EnrolledDevice],
) -> SecretChanges:
    """Encrypt a login for the approved ones of these devices, and record the unapproved ones."""
    holders = distributor.holders
    eligible = holders.devices_eligible_for_secrets(devices, value.scope)
    changes = distributor.share_with_missing_recipients(value, eligible, _title(login))
    if login.has_login:  # without a mirror, a device still pulls from the registry itself
        reasons = {each.name: holders.denial_reason(each, value.scope) for each in devices}
        unapproved = (name for name, why in reasons.items() if why == REASON_UNAPPROVED)
        changes.denied[_title(login)] = dict.fromkeys(unapproved, REASON_UNAPPROVED)
    return changes


def preview_login(
    distributor: SecretDistributor, registry: str, deployments: Iterable[Deployment]
) -> dict[str, list[str]]:
    """Return the devices that a deploy would send a registry login to, for the preview.

    The result maps the login's secret name to the device names, like `SecretChanges.to_send`. It is
    empty if there is nothing to send.
    """
    holders = distributor.holders
    devices = _devices(distributor, registry, deployments)
    if _undelivered_login(distributor, registry, devices) is None:
        return {}
    scope = holders.fleet.snapshot.boxes[access.login_secret_name(registry)].scope
    eligible = {each.name for each in devices if holders.denial_reason(each, scope) is None}
    lacking = eligible.difference(devices_with_login(holders.fleet, registry))
    return {f"{LOGIN_SECRET_PREFIX}/{registry}": sorted(lacking)} if lacking else {}


def _undelivered_login(
    distributor: SecretDistributor, registry: str, devices: Iterable[EnrolledDevice]
) -> RegistryAccess | None:
    """Return a registry login that this operator can send, if a device or operator lacks it."""
    fleet = distributor.holders.fleet
    name = access.login_secret_name(registry)
    box = fleet.snapshot.boxes.get(name)
    if box is None or fleet.local_operator.scope.name not in {"", box.scope}:
        return None
    heads = sealed.secret_versions_by_recipient(fleet.ledger, name, box.scope)
    keys = distributor.recipient_keys(devices, box.scope)
    if not sealed.recipients_missing_version(heads, box.version, keys):
        return None
    login = _decrypt(fleet, name)
    return None if login is None or login.is_logged_out else login


def replace_registry_login(
    distributor: SecretDistributor, login: RegistryAccess, deployments: Iterable[Deployment]
) -> SecretChanges:
    """Encrypt a new registry login for the devices that may need it or hold the old one.

    A logout also replaces the old login in this way.
    """
    fleet = distributor.holders.fleet
    name = access.login_secret_name(login.registry)
    for source in filter(None, (login, login.mirror)):  # stored settings are carried over
        for prefix in access.credential_lookup_prefixes(source.registry):
            sharing.warn_if_lapsed(fleet, access.login_secret_name(prefix))
    scope = fleet.local_operator.scope.name
    holding = fleet.ledger.secrets.get(name, {})
    wanted = {each.id for each in _devices(distributor, login.registry, deployments)}
    if login.is_logged_out:
        wanted.clear()
    wanted.update(holding)
    devices = [each for each in distributor.holders.members.values() if each.id in wanted]
    version = fleet.store.next_secret_version(name)
    fleet_name = fleet.context.fleet
    data = sealed.check_secret_size(access.encode_registry_access(login))
    value = PlainSecret(fleet=fleet_name, name=name, version=version, content=data, scope=scope)
    return _share(distributor, login, value, devices)


def devices_with_login(fleet: Fleet, registry: str) -> tuple[str, ...]:
    """Return the names of the devices that hold the newest login of a registry."""
    name = access.login_secret_name(registry)
    return tuple(sealed.devices_with_newest_version(fleet.ledger, name))


def _devices(
    distributor: SecretDistributor, registry: str, deployments: Iterable[Deployment]
) -> tuple[EnrolledDevice, ...]:
    members = distributor.holders.members.values()
    return login_recipients.devices_needing_login(deployments, registry, members)


def _decrypt(fleet: Fleet, name: str) -> RegistryAccess | None:
    """Decrypt this operator's copy of a registry login; return None if that fails."""
    box = fleet.snapshot.boxes[name]
    try:
        content = trust.open_secret(box, fleet.operator_key.opener, fleet.ledger)
        return access.decode_registry_access(content)
    except TrustError, WireError:
        return None


def _title(login: RegistryAccess) -> str:
    """Return a login's description for messages."""
    is_mirror = login.mirror is not None and not login.has_login
    return f"the {'mirror of' if is_mirror else 'login for'} {login.registry}"
