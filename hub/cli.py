"""What each command of ``edge-hub`` does; `hub.usage` has how they are typed."""

import argparse
import asyncio
import json
import os
import re
import secrets
import shlex
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

from edge.errors import ConfigError, EdgeError
from hub import settings
from hub.settings import FILE, Settings
from hub.usage import FLAGS, parser

if TYPE_CHECKING:
    from hub.store.database import Store

FAILURE, NOT_FOUND = 1, 3
CODE_BYTES = 15  # 120 bits: nobody guesses it
ROOT = re.compile(r"(?:sha256:)?([0-9a-f]{64})")
PRIVATE = 0o077  # nobody else reads what is made from here on


def main(arguments: Sequence[str] | None = None) -> None:
    """Run one command and exit with its code."""
    options = parser().parse_args(arguments)
    os.umask(PRIVATE)
    try:
        _heed(settings.READER.strays(os.environ), options)
        flags = {name: getattr(options, name, None) for name in FLAGS}
        code = COMMANDS[options.verb](options, settings.load(os.environ, flags))
    except* EdgeError as errors:
        for error in _flat(errors):
            print(f"edge-hub: {error}", file=sys.stderr)
        code = FAILURE
    except* KeyboardInterrupt:
        code = FAILURE
    sys.exit(code)


def _heed(strays: Sequence[str], options: argparse.Namespace) -> None:
    """Refuse misspelt variables of a person; ``run`` says so and serves all the same.

    A hub must not stay down after an upgrade for what it once ignored.
    """
    if strays and options.verb != "run":
        raise ConfigError("; ".join(strays))
    for each in strays:
        print(f"edge-hub: {each}; going on without it", file=sys.stderr)


def _init(options: argparse.Namespace, chosen: Settings) -> int:
    """Make a hub in a folder that holds none, or only the beginning of one."""
    chosen, word = _make(chosen, _root(options.root))
    start = settings.command("run", chosen.state)
    print(f"made a hub in {chosen.state}; start it with `{start}`", file=sys.stderr)
    _print(options, chosen, word)
    return 0


def _make(chosen: Settings, root: str) -> tuple[Settings, dict[str, object]]:
    """Return what the new hub is and says of itself."""
    from edge import files
    from hub.intake import adoption
    from hub.keys import identity
    from hub.store import backup, opening
    from hub.store.opening import DATABASE
    from hub.store.records import Batch
    from netmesh import addresses, netlink

    own = addresses.reachable(netlink.machine())
    chosen = _with_url(chosen, own)
    identity.prepare(chosen.state, chosen.names(own), time.time())
    files.remove(chosen.state / DATABASE)
    code = "" if root else secrets.token_urlsafe(CODE_BYTES)
    with closing(opening.store(chosen)) as store:
        opening.check_free(store.engine.name, store.meta(), "")
        key = identity.new_key()
        owner = {opening.OWNER: key.public} if chosen.database else {}
        files.write(chosen.state / FILE, settings.render(chosen).encode())
        store.commit(Batch(meta={adoption.ROOT: root, adoption.CODE: code, **owner}))
    me = identity.finish(chosen.state, key)
    backup.hand_over(chosen.state)
    return chosen, _word(chosen, identity.fingerprint(me), code)


def _install(options: argparse.Namespace, chosen: Settings) -> int:
    """Set the machine up, and say how to adopt the hub; a second run says it again."""
    from hub import install

    install.install(_wish(options, chosen))
    flags = {name: getattr(options, name) for name in FLAGS}
    again = settings.load(os.environ, flags)  # with what was written about a new hub
    return 0 if options.dry_run else _status(options, again)


def _uninstall(options: argparse.Namespace, chosen: Settings) -> int:
    from hub import install

    install.uninstall(_wish(options, chosen), purge=options.purge)
    return 0


def _wish(options: argparse.Namespace, chosen: Settings) -> Any:  # noqa: ANN401 - late
    from hub.install import Setup

    return Setup(
        settings=chosen,
        begin=lambda: _make(chosen, ""),
        is_dry=options.dry_run,
        is_sure=options.yes,
        is_json=options.o == "json",
    )


def _run(_options: argparse.Namespace, chosen: Settings) -> int:
    from hub import daemon
    from hub.keys import identity

    if not identity.exists(chosen.state):
        return _nothing(chosen)
    asyncio.run(daemon.run(_with_url(chosen, ())))
    return 0


def _status(options: argparse.Namespace, chosen: Settings) -> int:
    from hub.intake import adoption
    from hub.keys import identity
    from hub.store.state import FLEET

    if not identity.exists(chosen.state):
        return _nothing(chosen)
    with _reading(chosen) as store:
        meta = store.meta()
    me = identity.load(chosen.state)
    word = _word(chosen, identity.fingerprint(me), meta.get(adoption.CODE, ""))
    _print(
        options,
        chosen,
        {
            **word,
            "key": me.key.public,
            "fleet": meta.get(FLEET, ""),
            "database": store.engine.name,
            "running": _is_running(chosen),
            **({"hubs": _hubs(options, chosen, meta)} if chosen.database else {}),
        },
    )
    return 0


def _hubs(
    options: argparse.Namespace, chosen: Settings, meta: dict[str, str]
) -> object:
    """Return who leads and who follows, as it is printed."""
    import msgspec

    from hub.leadership import seats
    from hub.store import opening

    with closing(opening.server(chosen, writes=False)) as shared:
        found = seats.rows(shared.seats(), meta)
    if options.o == "json":
        return msgspec.to_builtins(found)
    lines = (f"{each.told} since {time.ctime(each.since)}" for each in found)
    return f"\n{'':13}".join(lines) or "none runs"


def _broker(options: argparse.Namespace, chosen: Settings) -> int:
    """Write certificate, revocation list and rules for a broker."""
    from hub.broker import export
    from hub.keys import identity

    if not identity.exists(chosen.state):
        return _nothing(chosen)
    with _reading(chosen) as store:
        me = identity.load(chosen.state)
        at = settings.place_of(chosen.broker_url)
        hosts = tuple(options.host or (at.host,))
        wish = export.Export(
            folder=options.folder, hosts=hosts, port=at.port, product=options.kind
        )
        written = export.broker(me, store, wish, time.time())
    print(export.write(options.folder, written), file=sys.stderr)
    if product := export.UNTESTED.get(options.kind):
        problem = f"this configuration has not been tested against {product}"
        remedy = "check it with `edgectl doctor --broker`"
        print(f"warning: {problem}; {remedy}", file=sys.stderr)
    return 0


def _test_alert(options: argparse.Namespace, chosen: Settings) -> int:
    """Tell everybody something harmless; the hub may run meanwhile."""
    from hub.alerts.telling import delivery, ways
    from hub.keys import identity
    from hub.store.state import FLEET

    if not identity.exists(chosen.state):
        return _nothing(chosen)
    with _reading(chosen) as store:
        fleet = store.meta().get(FLEET, "")
    found = delivery.rehearse(chosen.state, fleet, time.time())
    if options.o == "json":
        print(json.dumps(found))
    for name, problem in found.items() if options.o != "json" else ():
        print(f"{name:20} {problem or 'took it'}")
    if not found:
        print(f"nobody is named in {chosen.state / ways.FILE}", file=sys.stderr)
    return FAILURE if any(found.values()) else 0


def _backup(options: argparse.Namespace, chosen: Settings) -> int:
    """Write database, keys and settings; the hub may run meanwhile."""
    from hub.keys import identity
    from hub.store import backup
    from hub.store.opening import DATABASE

    if not identity.exists(chosen.state):
        return _nothing(chosen)
    backup.write(chosen.state / DATABASE, options.file, chosen.database)
    advice = "keep it like a key: who has it can be this hub"
    print(f"wrote {options.file}; {advice}", file=sys.stderr)
    return 0


def _restore(options: argparse.Namespace, chosen: Settings) -> int:
    """Make the hub again, with other settings where they are given."""
    from hub.store import backup
    from hub.store.opening import DATABASE

    found = backup.read(options.file)
    flags = {name: getattr(options, name) for name in FLAGS if name != "state"}
    new = {"state": chosen.state, **flags}
    chosen = settings.load(os.environ, new, found.get(FILE, b""))
    if any(flags.values()):
        found[FILE] = settings.render(chosen).encode()
    revoked = backup.restore(
        options.file,
        chosen.state / DATABASE,
        found,
        chosen.database,
        revoke_at=None if options.keep_access else time.time(),
    )
    if revoked:
        why = "the backup cannot show which credentials were revoked after it was made"
        advice = "create those you still need again, or restore with --keep-access"
        print(f"warning: {why}; {advice}", *revoked, sep="\n  ", file=sys.stderr)
    told = f"restored the hub in {chosen.state}, for {chosen.url}"
    if chosen.database:
        told += "; a fleet that was in its database stays as it is"
    start = settings.command("run", chosen.state)
    print(f"{told}; start it with `{start}`", file=sys.stderr)
    return 0


def _move_database(options: argparse.Namespace, chosen: Settings) -> int:
    """Copy everything, and name the new database in ``hub.toml``."""
    from hub import daemon
    from hub.keys import identity
    from hub.store import backup, moving

    if not identity.exists(chosen.state):
        return _nothing(chosen)
    target = settings.database(options.target, "the command line")
    told = f"the fleet is in {settings.without_password(target) or 'SQLite'}"
    if target == chosen.database:
        print(f"{told} already", file=sys.stderr)
        return 0
    if _is_running(chosen):
        raise ConfigError("cannot move the database of a hub that runs: stop it first")
    with daemon.locked(chosen.state):
        try:
            old = moving.move(chosen, target, identity.load(chosen.state).key.public)
        finally:
            backup.hand_over(chosen.state)
    print(f"{told} now, and {old} is not used any more; start the hub", file=sys.stderr)
    return 0


def _certificate(options: argparse.Namespace, chosen: Settings) -> int:
    """Put it into the hub's folder; a running hub shows it within a minute."""
    from hub.dashboard import certificate
    from hub.keys import identity
    from hub.store import backup

    if not identity.exists(chosen.state):
        return _nothing(chosen)
    now = time.time()
    ends_at = certificate.take(chosen.state, options.chain, options.key, now)
    backup.hand_over(chosen.state)
    days = f"good for {(ends_at - now) / settings.DAY:.0f} days"
    where = chosen.dashboard or f"nobody yet: set `dashboard` in {chosen.state / FILE}"
    print(f"took {options.chain}, {days}; shown at {where}", file=sys.stderr)
    return 0


def _pass_on(options: argparse.Namespace, chosen: Settings) -> int:
    """Listen where the hub did, and hand every connection on."""
    from hub import daemon

    print(f"hands connections on to {options.address}", file=sys.stderr)
    asyncio.run(daemon.pass_on(chosen, options.address))
    return 0


@contextmanager
def _reading(chosen: Settings) -> Iterator["Store"]:
    """Give the hub's database, also a read-only one; never that of another hub."""
    from hub.store import opening

    with closing(opening.store(chosen, writes=False)) as store:
        if chosen.database:
            from hub.leadership import candidate

            candidate.check_own(store, chosen)
        yield store


def _is_running(chosen: Settings) -> bool:
    from hub import daemon

    try:
        with daemon.locked(chosen.state):
            return False
    except ConfigError:
        return True


def _with_url(chosen: Settings, own: tuple[str, ...]) -> Settings:
    """Return settings that say where the hub is reached, by its name if it has one."""
    from dataclasses import replace

    from hub import hostname

    if chosen.url:
        return chosen
    place = chosen.api
    name = hostname.find(own) if own and place.host in settings.EVERYWHERE else ""
    host = name or next(iter(chosen.listens(own)), settings.LOOPBACK[0])
    return replace(chosen, url=f"https://{settings.bracketed(host)}:{place.port}")


def _root(text: str | None) -> str:
    """Return the fingerprint of a root key set, "" for none."""
    if text is None:
        return ""
    match = ROOT.fullmatch(text.strip().lower())
    if match is None:
        problem = f"cannot wait for the root {text!r}: it is sha256: and 64 digits"
        raise ConfigError(f"{problem}; `edgectl fleet init` showed it")
    return f"sha256:{match[1]}"


def _word(chosen: Settings, shown: str, code: str) -> dict[str, object]:
    return {
        "fingerprint": f"{shown}:{code}" if code else shown,
        "url": chosen.url,
        "broker": chosen.broker_url,
        "state": str(chosen.state),
    }


def _print(
    options: argparse.Namespace, chosen: Settings, word: dict[str, object]
) -> None:
    if options.o == "json":
        print(json.dumps(word))
        return
    for key, value in word.items():
        print(f"{key:12} {value}")
    if not word.get("fleet"):
        proof = f"--fingerprint {word['fingerprint']}"
        url = shlex.quote(chosen.url)
        begin = f"edgectl fleet init NAME --hub {url} {proof} --site SITE"
        print(
            f"adopt it with: edgectl hub adopt {url} {proof}\n"
            f"or begin a fleet with it: {begin}\n"
            "devices look for the hub at the address that you type there; for another "
            "one, or a name, run it with --url https://NAME:PORT",
            file=sys.stderr,
        )


def _nothing(chosen: Settings) -> int:
    begin = settings.command("init", chosen.state)
    problem = f"cannot find a hub in {chosen.state}; run `{begin}`"
    print(f"edge-hub: {problem}", file=sys.stderr)
    return NOT_FOUND


def _flat(errors: BaseExceptionGroup[EdgeError]) -> list[EdgeError]:
    """Return the errors inside a group of groups."""
    found: list[EdgeError] = []
    for each in errors.exceptions:
        if isinstance(each, BaseExceptionGroup):
            found += _flat(each)
        else:
            found.append(each)
    return found


COMMANDS = {
    "init": _init,
    "run": _run,
    "status": _status,
    "test-alert": _test_alert,
    "backup": _backup,
    "restore": _restore,
    "certificate": _certificate,
    "pass-on": _pass_on,
    "broker": _broker,
    "move-database": _move_database,
    "install": _install,
    "uninstall": _uninstall,
}

if __name__ == "__main__":
    main()
