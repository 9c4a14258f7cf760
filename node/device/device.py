"""Opens a device's state folder, which holds its keys and verified signed documents.

Every command starts with `open_device_state`. It generates the keys on the first start, and
verifies every stored document again on later starts.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct

from edge import names, tls, trust
from edge.documents import Secret
from edge.errors import ConfigError, Damaged, TrustError, WireError
from edge.joinfile import DIGEST, JoinFile
from edge.registry import access
from edge.registry.access import RegistryAccess
from edge.trust import Ledger
from edge.util import files
from edge.web.proxy_setting import ProxySetting
from node.device import identity, pinned_secrets
from node.device.identity import Identity, RandomBytes
from node.device.store import StateStore
from node.encryption import folders
from node.settings import Settings
lazy from node.encryption import disk_key
lazy from node.encryption.store_guard import StoreGuard

# Without an alias, a field's annotation would load the import.
type LazyStoreGuard = StoreGuard

TRUST_ANCHOR_FILE = "anchor"
MAX_TRUST_ANCHOR_BYTES = 1024  # bytes: a fleet's name and a fingerprint
CERTIFICATE_FILE = "certificate.pem"
KEYS_FILE = "keys.json"
STATE_FORMAT_VERSION = folders.ENCRYPTED_FORMAT
"""The newest format of the state folder that this release reads. A plain device has format 1.

Never write a higher number while an upgrade can be rolled back: the old release would refuse it.
"""
type Clock = Callable[[], float]


class Device(Struct, kw_only=True):
    """This device's keys, state on disk, verified documents and wall clock."""

    identity: Identity
    store: StateStore
    ledger: Ledger
    clock: Clock
    """Returns seconds since the epoch; an unset clock may report 1970."""
    proxy: ProxySetting | None = None
    """The HTTP proxy in use. In the daemon, only `HubConnection` changes it."""
    is_encrypted: bool = False
    is_locked: bool = False
    """Whether an encrypted device lacked its key at the start. This lasts for the whole run."""
    store_guard: LazyStoreGuard | None = None
    """Set on an encrypted device."""

    @property
    def name(self) -> str:
        """Return the node name, "" before enrolment."""
        enrolled = self.ledger.members.get(self.identity.device)
        return enrolled.member.name if enrolled else ""

    @property
    def certificate(self) -> Path:
        """Return the path of the TLS client certificate."""
        return self.store.folder / CERTIFICATE_FILE

    @property
    def is_enrolled(self) -> bool:
        """Return whether this device is a member of a fleet.

        The certificate is stored before the enrolment record; a lost certificate is reissued.
        """
        return bool(self.name)

    def earliest_time(self) -> float:
        """Return the wall time, or the signed time floor if the clock is behind it or not set."""
        return max(self.clock(), self.ledger.floor)

    def secret_versions(self) -> dict[str, int]:
        """Map the full name of each secret encrypted for this device to its version."""
        me = self.identity.device
        return {name: sealed[me] for name, sealed in self.ledger.secrets.items() if me in sealed}

    def decrypt_secret(self, name: str, version: int = 0) -> bytes:
        """Decrypt a secret, given its full name: ``version`` if it was kept, else the newest.

        Raises `TrustError` if it is missing or its content does not match its header.
        """
        me = self.identity
        pinned = pinned_secrets.read(self.store, name, version) if version else None
        document = pinned or self.store.document(f"secret/{name}/{me.device}")
        if not isinstance(document, Secret):
            problem = f"cannot decrypt secret {name}: its file is not on this disk"
            raise TrustError("not-sealed-to-us", problem)
        return trust.open_secret(document, me.seal, self.ledger)

    def decrypt_secrets(
        self, deployment: str, names: Iterable[str], versions: Mapping[str, int] | None = None
    ) -> dict[str, bytes]:
        """Decrypt a deployment's secrets, keyed by short name; raise `TrustError` on failure.

        ``versions`` is keyed by full name. The default is the newest version.
        """
        full = {name: f"{deployment}/{name}" for name in sorted(names)}
        wanted = versions or {}
        return {name: self.decrypt_secret(each, wanted.get(each, 0)) for name, each in full.items()}

    def registry_credentials(
        self, image: str, scopes: Collection[str] = ()
    ) -> RegistryAccess | None:
        """Return the registry login and settings for an image, or None if none are set.

        ``image`` is the full reference, such as ``registry.example:5000/shop/till``. ``scopes`` are
        the operator permission scopes of the deployments that use the image.
        """
        return access.select_access_for_scopes(image, scopes, self._access, self._login_scope)

    def _login_scope(self, registry: str) -> str:
        stream = f"secret/{access.login_secret_name(registry)}/{self.identity.device}"
        return self.ledger.owner(stream) or ""

    def _access(self, registry: str) -> RegistryAccess | None:
        name = access.login_secret_name(registry)
        try:
            return access.decode_registry_access(self.decrypt_secret(name))
        except TrustError, WireError:
            return None

    def verify_peer_certificate(self, certificate: object) -> None:
        """Check the validity dates of a server's certificate; raise `TrustError` if it has expired.

        The check uses the newest timestamp in any signed document. The wall clock may report 1970
        or 2100 if the RTC battery is dead, which would cut the device off from the hub. This is
        safe because the device only trusts signed documents.
        """
        if isinstance(certificate, dict):
            tls.check_validity(certificate, self.ledger.floor, self.ledger.floor)


def open_device_state(
    settings: Settings, join: JoinFile | None, random: RandomBytes, clock: Clock
) -> Device:
    """Open the device's state folder; with a join file, initialise it if it is new.

    Raises `Damaged` if the device's identity is corrupt. Raises `StoreError`, before
    writing anything, if the folder was written by a newer release.
    """
    folder = settings.state
    if has_enrolled(folder) and not joined_fleet_name(folder):
        problem = f"cannot use {folder}: the file `anchor`, which identifies the fleet, is damaged"
        raise Damaged(f"{problem}; restore it, or move the state folder aside and enrol again")
    if join is not None:
        _pin_fleet(folder, join)
    fleet, root = read_anchor(folder)
    if not fleet:
        problem = f"cannot open {folder}: this device has not joined a fleet yet"
        raise ConfigError(f"{problem}; run `edge-node run --join FILE` once")
    is_encrypted = folders.is_encrypted(folder)
    is_locked = is_encrypted and not disk_key.is_unlocked(settings)
    keys = identity.load(folder / KEYS_FILE, is_locked=is_locked)
    if keys is None and is_locked:
        raise Damaged(f"cannot use {folder}: {KEYS_FILE} is missing; restore it, or enrol again")
    keys = keys or identity.create(folder / KEYS_FILE, random)
    ledger = Ledger(fleet=fleet, anchor=root, me=keys.device)
    scratch = settings.run / folders.LOCKED_RUN_FOLDER
    store = StateStore(folder, scratch if is_locked else folders.private_folder(folder))
    store.load(ledger)
    return Device(
        identity=keys,
        store=store,
        ledger=ledger,
        clock=clock,
        is_encrypted=is_encrypted,
        is_locked=is_locked,
        store_guard=StoreGuard(settings, is_locked=is_locked) if is_encrypted else None,
    )


def is_bound_to_fleet(folder: Path) -> bool:
    """Return whether a join file was ever used with this state folder."""
    return has_enrolled(folder) or bool(joined_fleet_name(folder))


def joined_fleet_name(folder: Path) -> str:
    """Return the name of the fleet that this state folder belongs to, "" for none."""
    return read_anchor(folder)[0]


@contextmanager
def lock_state_folder(folder: Path) -> Iterator[None]:
    """Lock the state folder, so that only one daemon uses it at a time."""
    folder.mkdir(mode=files.PRIVATE_FOLDER_MODE, parents=True, exist_ok=True)
    try:
        with files.lock_folder(folder, wait=False):
            yield
    except BlockingIOError as error:
        problem = f"cannot use {folder}: another edge-node is using it; stop it first"
        raise ConfigError(problem) from error


def read_anchor(folder: Path) -> tuple[str, str]:
    """Return the stored fleet name and root key fingerprint, or ("", "") if they are invalid.

    Worn flash can return zeros or garbage. Every use of a state folder starts here, so
    this is also where a newer folder format is refused.
    """
    files.check_state_format_version(folder, STATE_FORMAT_VERSION, "edge-node")
    content = files.read(folder / TRUST_ANCHOR_FILE, at_most=MAX_TRUST_ANCHOR_BYTES) or b""
    fleet, _, root = content.decode("ascii", "replace").strip().partition(" ")
    is_valid = names.is_name(fleet) and DIGEST.fullmatch(root)
    return (fleet, root) if is_valid else ("", "")


def has_enrolled(folder: Path) -> bool:
    """Return whether the device has enrolled, even if its documents are damaged."""
    has_document = any((folder / "documents").glob("member+*"))
    return has_document or (folder / CERTIFICATE_FILE).exists()


def _pin_fleet(folder: Path, join: JoinFile) -> None:
    """Bind the state folder to the join file's fleet, which cannot change after enrolment."""
    pinned = read_anchor(folder)
    offered = (join.fleet, join.root)
    if not has_enrolled(folder):
        if pinned != offered:
            files.write(folder / TRUST_ANCHOR_FILE, f"{join.fleet} {join.root}\n".encode())
        return
    if pinned[0] != join.fleet:
        problem = f"cannot join fleet {join.fleet!r}: this device is in fleet {pinned[0]!r}"
        raise ConfigError(f"{problem}; move {folder} aside to join another fleet")
