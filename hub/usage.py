"""Set up, run and maintain a Tutti hub.

Results go to stdout, messages to stderr. Exit codes: 0 success, 1 failure, 2 usage
error, 3 no hub in the state folder.
"""

import argparse
from pathlib import Path
from typing import Any

from edge import __version__
from edge.util import debug_log

SETTING_FLAGS = {
    "state": "folder for the keys and database (default: /var/lib/tutti-hub)",
    "url": "https://host:port at which devices and operators reach the hub; prefer a DNS name",
    "listen": "where the API listens: ADDRESS, ADDRESS:PORT or :PORT (default: :8443)",
    "broker": "mqtts://host:port at which devices reach the MQTT broker "
    "(default: the built-in broker)",
    "broker_listen": "where the built-in MQTT broker listens: ADDRESS, ADDRESS:PORT or :PORT",
    "shared_port": "also serve the API and the broker on this port, such as 443, through HAProxy; "
    "0 turns it off",
    "database": "database URL, as postgresql://USER@HOST/NAME (default: SQLite)",
    "mosquitto": "command that starts the built-in broker (default: mosquitto)",
}


def parser() -> argparse.ArgumentParser:
    """Return the argument parser of `edge-hub`."""
    top_level = argparse.ArgumentParser(
        prog="edge-hub", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    top_level.add_argument("--version", action="version", version=__version__)
    commands = top_level.add_subparsers(dest="verb", required=True, metavar="COMMAND")
    add = commands.add_parser
    init = add("init", help="create the keys and database of a new hub")
    help_text = "accept only the fleet with this root key, instead of using a one-time setup code"
    init.add_argument("--root", metavar="FINGERPRINT", help=help_text)
    run = add("run", help="run the hub in the foreground")
    status = add("status", help="show the hub's identity and fleet")
    broker = _add_broker(commands)
    router = add("router", help="print the HAProxy configuration for the shared port")
    test_alert = add("test-alert", help="send a test alert to every receiver in alerts.toml")
    backup = add("backup", help="back up the whole hub to FILE, FILE.blobs and FILE.metrics")
    backup.add_argument("file", type=Path, help="backup file to write; it contains private keys")
    backup.add_argument("--blobs", action="store_true", help="ignored; images are always copied")
    backup.add_argument("--metrics", action="store_true", help="ignored; metrics are always copied")
    restore = add("restore", help="restore a hub from a backup")
    restore.add_argument("file", type=Path, help="file from `edge-hub backup`")
    restore.add_argument(
        "--keep-access",
        action="store_true",
        help="keep dashboard links, metrics tokens and MQTT certificates valid (default: revoke "
        "them); safe only if you have not revoked any since the backup was made",
    )
    rekey = add(
        "rekey", help="replace the hub's keys and CA, keeping its data; stop all hubs first"
    )
    rekey.add_argument("--yes", action="store_true", help="skip the confirmation")
    certificate = add("certificate", help="install the TLS certificate for the dashboard")
    certificate.add_argument("chain", type=Path, help="certificate chain (PEM)")
    certificate.add_argument("key", type=Path, help="private key (PEM)")
    pass_on = add("pass-on", help="forward connections to the hub's new machine after a move")
    pass_on.add_argument("address", help="the new machine's address, without a port")
    move = add("move-database", help="move the data to another database; stop all hubs first")
    move.add_argument("target", help="postgresql://USER@HOST/NAME, or sqlite")
    upgrade = add("upgrade", help="try a new Debian package, and roll back if it fails")
    upgrade.add_argument("file", type=Path, help="tutti-hub_VERSION_ARCH.deb")
    upgrade.set_defaults(log_level=None)
    install, uninstall = _add_install(commands)
    configurable = [init, run, status, broker, test_alert, backup, restore]
    configurable += [rekey, certificate, pass_on, move, install, router]
    for command in configurable:
        for name, text in SETTING_FLAGS.items():
            command.add_argument(f"--{name.replace('_', '-')}", help=text)
    for command in (*configurable, uninstall):
        command.add_argument("-o", choices=("table", "json"), default="table", dest="o")
        command.add_argument(
            "--log-level", choices=debug_log.LEVELS, help=debug_log.LOG_LEVEL_OPTION_HELP
        )
    return top_level


def _add_broker(commands: Any) -> Any:  # noqa: ANN401 - argparse's type is private
    broker = commands.add_parser("broker", help="write certificates and ACL for an external broker")
    broker.add_argument("folder", type=Path, help="output folder")
    help_text = "the broker's host names or addresses (default: from --broker)"
    # With nargs="*", argparse would not accept a host that follows a flag.
    broker.add_argument("host", nargs="+", help=help_text).required = False
    products = ("mosquitto", "emqx", "vernemq", "hivemq", "ejabberd")
    help_text = "also write a configuration file for this MQTT broker product"
    broker.add_argument("--for", dest="kind", choices=products, default="", help=help_text)
    return broker


def _add_install(commands: Any) -> tuple[argparse.ArgumentParser, ...]:  # noqa: ANN401
    install = commands.add_parser("install", help="install the hub as a service")
    uninstall = commands.add_parser("uninstall", help="remove the hub service")
    uninstall.add_argument(
        "--purge", action="store_true", help="also remove the hub's keys and data"
    )
    for command in (install, uninstall):
        command.add_argument("--dry-run", action="store_true", help="only print the steps")
        command.add_argument("--yes", action="store_true", help="skip the confirmation")
    return install, uninstall
