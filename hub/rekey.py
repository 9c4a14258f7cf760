"""``edge-hub rekey``: replaces a stopped hub's signing key, CA and TLS key, and keeps its data.

The new signing key is written first, under a temporary name, and renamed last. In between, the hub
does not start, and the command can be repeated. No private key passes through the database.

The hub then waits for `edgectl hub adopt` with a one-time code (`hub.intake.adoption`).
"""

from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace

from edge.encryption import unlockers
from edge.errors import ConfigError
from edge.trust.authority import TIMESTAMP_MAX
from edge.util import files
from hub import undo_backup
from hub.broker import mosquitto_config
from hub.broker.hub_client import BROKER_FOLDER
from hub.container import commands as container_commands
from hub.intake import adoption
from hub.keys import identity, retired_keys
from hub.settings import Settings
from hub.store import backup, connect, credentials, database_thread, state
from hub.store.database import Database

UNDO_FILE = "before-rekey.backup"
"""A backup with the old keys, for an owner who turns out not to have a root key."""
WARNING = """\
Devices and operators cannot use the hub until you adopt it again, which needs a root key.
Workloads keep running. All dashboard links, metrics tokens and MQTT certificates are revoked.
Import the reports of offline bundles first, because only the old key decrypts them.
If a root key was stolen, first replace it (`edgectl root --help`), or it can decrypt the new keys.\
"""


def replace_keys(config: Settings, hosts: Sequence[str], code: str, now: float) -> tuple[str, ...]:
    """Give the hub new keys, and return a message for each credential that was revoked."""
    folder = config.state
    with closing(connect.open_database(config)) as store, store.engine.hold_leader_lock():
        _check_database(store, config)
        snapshot = database_thread.read_snapshot(store)
        is_repeated = snapshot.meta.get(adoption.META_ADOPTION_CODE)
        if not (is_repeated and (folder / UNDO_FILE).exists()):
            files.remove(folder / UNDO_FILE)
            undo_backup.write_undo_backup(config, UNDO_FILE)
        key = identity.begin_rekey(folder)
        hub_state = state.load_state(key.public, snapshot)
        if unlockers.encrypted_devices(hub_state.ledger):
            old_key = identity.read_signing_key(folder / identity.HUB_KEY_FILE)
            retired_keys.save(folder, (*retired_keys.load(folder), old_key))
        batch = credentials.revoke_read_credentials(hub_state, snapshot.meta, now, "rekey")
        meta = {
            connect.OWNER_META_KEY: key.public,
            adoption.META_ADOPTION_CODE: code,
            adoption.META_ROOT_FINGERPRINT: "",
            adoption.META_RESTORED_KEYS: "",
            adoption.META_RESTORED_CA: "",
        }
        store.commit(replace(batch, meta={**batch.meta, **meta}))
        # Otherwise a device that renews its certificate would get the old CA's again.
        store.delete_expired_certificates(TIMESTAMP_MAX)
        # A forged certificate may have left sessions and retained messages in the broker.
        broker_state = folder / BROKER_FOLDER / mosquitto_config.STATE_FOLDER
        files.remove(broker_state / mosquitto_config.DATABASE_FILE)
        identity.replace_certificates(folder, hosts, now)
        backup.chown_to_folder_owner(folder)
        identity.finish_rekey(folder)
    return tuple(event.text for event in batch.events)


def _check_database(store: Database, config: Settings) -> None:
    meta = store.meta()
    if config.database or meta.get(connect.DB_STATUS_META_KEY):
        key = identity.read_signing_key(config.state / identity.HUB_KEY_FILE).public
        pending = identity.pending_signing_key(config.state)
        if pending and pending.public == meta.get(connect.OWNER_META_KEY):
            key = pending.public
        connect.check_database_belongs_to_hub(store.engine.name, meta, key)
    if not meta.get(state.FLEET_NAME_META_KEY):
        problem = "cannot replace the keys of a hub that belongs to no fleet"
        raise ConfigError(f"{problem}; move {config.state} aside, and run `edge-hub init`")


def describe_next_steps(config: Settings, adopt_command: str) -> str:
    """Return the numbered steps that complete the change of keys."""
    start = container_commands.format_start_command(config.state, is_installed=True)
    steps = [
        f"start the hub: {start}",
        f"on the machine with the root key: {adopt_command}",
    ]
    if not config.has_builtin_broker:
        steps.append(
            "run `edge-hub broker FOLDER`; restart the broker with those files, "
            "and without its stored sessions and retained messages"
        )
    steps.append(
        f"delete {config.state / UNDO_FILE} (until step 2, restoring it undoes the change); "
        "move the old backups away, and run `edge-hub backup`"
    )
    if config.database:
        steps.append("on each other hub, move the state folder aside and restore the new backup")
    steps += [
        (
            f"copy the new {config.state / identity.CA_CERT_FILE} to the scripts and other clients "
            "that verify the hub with it; devices and edgectl need no copy"
        ),
        "create dashboard links, metrics tokens, MQTT certificates and offline bundles again",
        (
            "if the hub's files leaked, change the passwords in hub.toml, alerts.toml and pgpass, "
            "and the dashboard's TLS key"
        ),
    ]
    return "\n".join(f"  {number}. {step}" for number, step in enumerate(steps, 1))
