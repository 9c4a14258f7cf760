"""``edge-hub``: make a hub, run it, ask what it is.

Data goes to stdout, everything else to stderr. Exit codes: 0 ok, 1 failure, 2 usage,
3 there is no hub in the folder.
"""

import argparse
from pathlib import Path
from typing import Any

from edge import __version__

FLAGS = {
    "state": "folder of keys and database (default /var/lib/tutti-hub)",
    "url": "https://host:port as devices and operators reach the hub; best a name",
    "listen": "address, address:port or :port of the API (default :8443)",
    "broker": "mqtts://host:port as devices reach the broker (default: its own)",
    "broker_listen": "address, address:port or :port of its own broker",
    "database": "postgresql://USER@HOST/NAME (default: SQLite in its folder)",
    "mosquitto": "program to start as its own broker (default mosquitto)",
}


def parser() -> argparse.ArgumentParser:
    """Return what reads the command line of `edge-hub`."""
    made = argparse.ArgumentParser(
        prog="edge-hub",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    made.add_argument("--version", action="version", version=__version__)
    commands = made.add_subparsers(dest="verb", required=True, metavar="COMMAND")
    init = commands.add_parser("init", help="make the keys and database of a new hub")
    init.add_argument(
        "--root",
        metavar="FINGERPRINT",
        help="only the fleet with this root may adopt the hub; no code is needed then",
    )
    run = commands.add_parser("run", help="serve until SIGTERM")
    status = commands.add_parser("status", help="what this hub is, and who adopted it")
    broker = _add_broker(commands)
    trial = commands.add_parser(
        "test-alert", help="send a trial to everybody whom alerts.toml names"
    )
    backup = commands.add_parser("backup", help="write the whole hub to one file")
    backup.add_argument("file", type=Path, help="as secret as the hub's keys")
    restore = commands.add_parser("restore", help="make a hub again from a backup")
    restore.add_argument("file", type=Path, help="what `edge-hub backup` wrote")
    restore.add_argument(
        "--keep-access",
        action="store_true",
        help="do not revoke dashboard links, metrics tokens and MQTT certificates; "
        "safe only if none was revoked since the backup, as when moving a hub",
    )
    certificate = commands.add_parser(
        "certificate", help="take the certificate that browsers are shown"
    )
    certificate.add_argument("chain", type=Path, help="it, and those above it, PEM")
    certificate.add_argument("key", type=Path, help="its private key, PEM")
    passing = commands.add_parser(
        "pass-on", help="hand devices on to this hub's new machine, until SIGTERM"
    )
    passing.add_argument("address", help="of the new machine, without a port")
    install, uninstall = _add_install(commands)
    asked = (init, run, status, broker, trial, backup, restore, certificate, passing)
    serving = (*asked, _add_move(commands), install)
    for command in serving:
        for name, text in FLAGS.items():
            command.add_argument(f"--{name.replace('_', '-')}", help=text)
    for command in (*serving, uninstall):
        command.add_argument("-o", choices=("table", "json"), default="table", dest="o")
    return made


def _add_broker(commands: Any) -> Any:  # noqa: ANN401
    broker = commands.add_parser(
        "broker", help="write what a broker of your own needs to serve the fleet"
    )
    broker.add_argument("folder", type=Path, help="where to write it")
    told = "names or addresses it is reached by (default: that of --broker)"
    # With "*", argparse takes no host that stands behind a flag.
    broker.add_argument("host", nargs="+", help=told).required = False
    products = ("mosquitto", "emqx", "vernemq", "hivemq", "ejabberd")
    told = "write settings and rules for this product"
    broker.add_argument("--for", dest="kind", choices=products, default="", help=told)
    return broker


def _add_move(commands: Any) -> Any:  # noqa: ANN401 - argparse keeps its type to itself
    move = commands.add_parser(
        "move-database", help="take the fleet to another database, with hubs stopped"
    )
    move.add_argument("target", help="postgresql://USER@HOST/NAME, or sqlite")
    return move


def _add_install(commands: Any) -> tuple[argparse.ArgumentParser, ...]:  # noqa: ANN401
    install = commands.add_parser("install", help="set this machine up as the hub")
    uninstall = commands.add_parser("uninstall", help="take back what install did")
    uninstall.add_argument(
        "--purge", action="store_true", help="remove the hub's keys and data as well"
    )
    for each in (install, uninstall):
        each.add_argument("--dry-run", action="store_true", help="only say what to do")
        each.add_argument("--yes", action="store_true", help="do not ask")
    return install, uninstall
