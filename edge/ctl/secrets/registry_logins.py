"""The fleet's registry logins, sealed like secrets for the devices that may pull.

Each is a secret under a name that no deployment can have (`edge.registry.access`), so
hub and broker forward it but cannot read it. Nothing waits for a login: a device that
lacks one reports that when it pulls.
"""

from collections.abc import Iterable
from contextlib import suppress
from functools import partial

import msgspec

from edge import trust
from edge.ctl.fleet.approval import Device
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.registry.asking import Task
from edge.ctl.secrets import pullers, sealed
from edge.ctl.secrets.handout import Handout, Maker
from edge.ctl.secrets.sealed import Value
from edge.documents import Deployment
from edge.errors import EdgeError, RequestError, TemporaryError, TrustError, WireError
from edge.registry import access as accesses
from edge.registry.access import OWNER, Access
from edge.registry.client import Client

PREFIX = f"secret/{OWNER}/"
TRIED_FOR = 15.0  # seconds for one registry


def learn(opened: Fleet, images: Iterable[str]) -> None:
    """Fetch the logins for these images' registries and repository prefixes."""
    places = {place for each in images for place in accesses.places(each)}
    names = map(accesses.secret_name, sorted(places))
    opened.fetch(*(f"secret/{each}/" for each in names))


def known(opened: Fleet) -> dict[str, Access]:
    """Return the logins sealed to this operator, by registry or repository prefix.

    Decrypting needs the operator's key, which may prompt for its passphrase.
    """
    names = [name for name in opened.boxes if accesses.is_secret_name(name)]
    logins = (_decrypt(opened, name) for name in sorted(names))
    return {each.registry: each for each in logins if each and not each.is_over}


def usable(opened: Fleet, scope: str) -> dict[str, Access]:
    """Return the logins that devices use for the images of a scope."""
    logins = known(opened)

    def scope_of(place: str) -> str:
        box = opened.boxes.get(accesses.secret_name(place))
        return box.scope if box else ""

    chosen = (
        accesses.chosen_for(each, [scope], logins.get, scope_of) for each in logins
    )
    return {each.registry: logins[each.registry] for each in chosen if each}


def refused(opened: Fleet) -> dict[str, str]:
    """Return the registries that reject the fleet's login, with their reason.

    A registry that is unreachable from here is skipped, as devices may still reach it.
    So is one that has only a mirror and no login of its own.
    """
    logins = {
        name: own
        for name, each in known(opened).items()
        if not (own := msgspec.structs.replace(each, mirror=None)).is_over
    }
    checks = {name: Task(partial(_check_login, each)) for name, each in logins.items()}
    reasons: dict[str, str] = {}
    for name, task in checks.items():
        with suppress(TemporaryError):
            if why := task.answer(TRIED_FOR):
                reasons[name] = why
    return reasons


def _check_login(login: Access) -> str:
    """Return why a registry rejects a login, or ""."""
    try:
        with Client(accesses.registry(login.registry), login) as client:
            client.check()
    except RequestError as error:
        return str(error)
    except EdgeError:
        return ""
    return ""


def names(opened: Fleet, secrets: Iterable[str]) -> tuple[str, ...]:
    """Return the registries whose logins are among these secret names."""
    wanted = {name for name in secrets if accesses.is_secret_name(name)}
    if not wanted:
        return ()
    return tuple(each for each in known(opened) if accesses.secret_name(each) in wanted)


def of(opened: Fleet, deployment: Deployment) -> tuple[str, ...]:
    """Return the registries and prefixes of a deployment's images that have a login."""
    return tuple(
        each
        for each in pullers.places([deployment])
        if accesses.secret_name(each) in opened.boxes
    )


def share(maker: Maker, registry: str, deployments: Iterable[Deployment]) -> Handout:
    """Seal a registry's login for the devices that may need it and lack it."""
    opened, name = maker.holders.opened, accesses.secret_name(registry)
    box = opened.boxes.get(name)
    if box is None or opened.me.scope.name not in {"", box.scope}:
        return Handout()
    devices = _devices(maker, registry, deployments)
    heads = sealed.copies(opened.ledger, name, box.scope)
    if not sealed.lacking(heads, box.version, maker.keys(devices, box.scope)):
        return Handout()
    login = _decrypt(opened, name)
    if login is None or login.is_over:
        return Handout()
    value = Value(
        fleet=box.fleet,
        name=name,
        version=box.version,
        content=accesses.encode(login),
        scope=box.scope,
    )
    return maker.share(value, maker.holders.able(devices, box.scope), _title(login))


def renew(maker: Maker, login: Access, deployments: Iterable[Deployment]) -> Handout:
    """Seal a new login for all who may need it, and all who hold the old one.

    A logout also replaces the old login in this way.
    """
    opened, name = maker.holders.opened, accesses.secret_name(login.registry)
    scope = opened.me.scope.name
    holding = opened.ledger.secrets.get(name, {})
    wanted = {each.id for each in _devices(maker, login.registry, deployments)}
    if login.is_over:
        wanted.clear()
    devices = maker.holders.able(
        (
            each
            for each in maker.holders.members.values()
            if each.id in wanted or each.id in holding
        ),
        scope,
    )
    keys = maker.keys(devices, scope)
    versions = [opened.memory.next_version(f"secret/{name}/{each}") for each in keys]
    value = Value(
        fleet=opened.context.fleet,
        name=name,
        version=max(versions),
        content=sealed.check_value(accesses.encode(login)),
        scope=scope,
    )
    return maker.share(value, devices, _title(login))


def holders(opened: Fleet, registry: str) -> tuple[str, ...]:
    """Return the names of the devices that hold the newest login of a registry."""
    heads = opened.ledger.secrets.get(accesses.secret_name(registry), {})
    newest, members = sealed.newest(heads), opened.ledger.members
    return tuple(
        sorted(
            members[recipient].member.name
            for recipient, version in heads.items()
            if recipient in members and version >= newest
        )
    )


def _devices(
    maker: Maker, registry: str, deployments: Iterable[Deployment]
) -> tuple[Device, ...]:
    return pullers.pullers(deployments, registry, maker.holders.members.values())


def _decrypt(opened: Fleet, name: str) -> Access | None:
    """Decrypt a login that was sealed to this operator, None if that fails."""
    box = opened.boxes[name]
    try:
        content = trust.open_secret(box, opened.operator.opener, opened.ledger)
        return accesses.decode(content)
    except (TrustError, WireError):
        return None


def _title(login: Access) -> str:
    """Return a login's description for messages."""
    is_mirror = login.mirror is not None and not login.has_login
    return f"the {'mirror of' if is_mirror else 'login for'} {login.registry}"
