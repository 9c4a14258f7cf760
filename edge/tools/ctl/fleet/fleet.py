"""edgectl's handle on a fleet: one context with its trust store, hub client and keys.

Each part is opened on first use, so reading needs no key and listing contexts needs no connection.
What the hub knows is read through `Fleet.snapshot`.
"""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from ssl import SSLContext
from typing import Self

from msgspec import Struct, field, structs

from edge import documents, tls
from edge.api.hub import Result
from edge.documents import (
    Command,
    Deployment,
    Document,
    Node,
    Operator,
    RestrictedKey,
    RestrictedKeys,
    Tombstone,
    Trust,
    codec,
    schemas,
)
from edge.errors import ConfigError, EdgeError, RequestError, TrustError, Unreachable, WireError
from edge.sealing import SigningKey
from edge.tools.ctl.fleet.prefetch import PrefetchedRequests
from edge.tools.ctl.fleet.snapshot import Snapshot
from edge.tools.ctl.home import contexts, credentials, trust_store
from edge.tools.ctl.home.contexts import Context
from edge.tools.ctl.home.credentials import Credential
from edge.tools.ctl.home.trust_store import TrustStore
from edge.tools.ctl.hub import api, http_client, session
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.hub.session import CachedSession
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.output.interface import UserInterface
from edge.trust import Ledger, Refused, approvals, grants
lazy from edge.encryption.labels import is_encrypted
lazy from edge.events import audit
lazy from edge.tools.ctl.fleet import approval, bootstrap, log_tails, rejections
lazy from edge.tools.ctl.fleet.approval import EnrolledDevice
lazy from edge.tools.ctl.home import agent, keys
lazy from edge.tools.ctl.home.keys import OperatorKey
lazy from edge.trust import root_history

ROOT_KEY_FILE = "root.key"
PENDING_KEY_SUFFIX = ".new"  # a new root key has it until the hub has accepted the rotation
OPERATOR_KEY_FILE = "operator.key"
DEFAULT_HUB_PORT = 8443  # the hub's own default
UNLOCK_HINT = ", or run `edgectl key unlock` at a terminal first"

type _OptionalOperatorKey = OperatorKey | None


class Fleet(Struct, kw_only=True, dict=True):
    """A handle on one fleet, through which commands read, sign and submit documents."""

    name: str
    context: Context
    folder: Path
    store: TrustStore
    ui: UserInterface = terminal
    credential: Credential | None = None
    """The key from an environment variable, which replaces the context and its key file."""
    requested_scope: str | None = None
    """The scope that this command hands deployments over to; "" for the whole fleet."""
    is_verbose: bool = False
    """Whether this command prints the output of builds and the progress of every replica."""
    console_user: str = ""
    """The person for whom the console service makes remote calls; the audit log names them."""
    _hub: HubClient | None = None
    _connection: http_client.HubConnection | None = None
    _tls: SSLContext | None = None
    _operator: _OptionalOperatorKey = None
    _root: SigningKey | None = None
    _public: str = ""
    _spare: list[HubClient] = field(default_factory=list)
    """Hub clients that were connected in advance, for `new_hub_client` to hand out."""

    def __enter__(self) -> Self:
        """Return the fleet; the hub connection and keys are opened on first use."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the connection to the hub and save the trust store."""
        if self._connection is not None:
            self._connection.close()
        self.store.save_signature_cache()
        if not self.store.is_saved:
            self.store.save()
        self.store.save_completion_names()

    def reopen(self, ui: UserInterface) -> Fleet:
        """Return a new handle for another thread, which shares only the unlocked operator key."""
        return Fleet(
            name=self.name,
            context=self.context,
            folder=self.folder,
            store=trust_store.load(self.folder, self.context.fleet, self.context.anchor),
            ui=ui,
            credential=self.credential,
            _operator=self.operator_key,
        )

    @cached_property
    def snapshot(self) -> Snapshot:
        """Return the fleet's documents and status, which are fetched on demand."""
        return Snapshot(self, self.store, self.ui.print_message)

    @property
    def ledger(self) -> Ledger:
        """Return the store of all signed documents that have been verified so far."""
        return self.store.ledger

    @property
    def trusted_keys(self) -> Trust:
        """Return the newest version of the fleet's signed list of operator and hub keys."""
        if self.ledger.trust is None:
            problem = f"cannot use context {self.name!r}: its list of trusted keys is missing"
            raise ConfigError(f"{problem}; restore {self.folder} from a backup")
        return self.ledger.trust

    @property
    def root_fingerprint(self) -> str:
        """Return the fleet's current fingerprint; `Context.anchor` is the first one."""
        return root_history.fingerprint(self.context.anchor, self.trusted_keys.root)

    @property
    def hub(self) -> HubClient:
        """Return the hub client; raise `ConfigError` if the fleet has no hub yet."""
        if self._hub is None:
            self._connection = self._new_connection(
                self._trust_replacement_hub, self._find_moved_hub
            )
            self._hub = HubClient(self._connection, self._credentials(), self._trust_rekeyed_hub)
        return self._hub

    def new_hub_client(self) -> HubClient:
        """Return a hub client with its own connection, for use in another thread."""
        with suppress(IndexError):
            return self._spare.pop()
        return HubClient(self._new_connection(), self._credentials())

    def prefetch_hub_responses(
        self, *paths: str, calls: int = 0, prefetched: PrefetchedRequests | None = None
    ) -> None:
        """Start the hub requests that are needed soon, while imports continue.

        Requests in ``prefetched`` are reused if they went to the same hub. ``calls`` is the number
        of remote calls (exec, logs…) to expect; two connections are opened for each.
        """
        with suppress(ConfigError):  # raised again when the hub is used
            if prefetched and self._matches_hub(prefetched.session) and self._connection:
                self._connection.adopt_prefetched_responses(prefetched.thread)
            else:
                if prefetched:
                    prefetched.thread.discard()
                self.hub.prefetch(*paths)
            for _ in range(2 * calls):
                hub = HubClient(self._new_connection(), self._credentials())
                hub.prefetch()
                self._spare.append(hub)

    def _matches_hub(self, cached: CachedSession) -> bool:
        """Return whether a cached session is for the hub and CA that the fleet now trusts."""
        return (cached.hub, cached.ca) == (self.hub.address, self.trusted_keys.ca)

    @property
    def hub_certificate(self) -> Mapping[str, object]:
        """Return the hub's certificate; empty before the first request."""
        return self._connection.certificate if self._connection else {}

    @property
    def operator_key(self) -> OperatorKey:
        """Return the operator's private key, from the key agent or else from the key file."""
        if self._operator is None and self.credential:
            self._operator = keys.operator_key_from_seeds(
                self.credential.name, self.credential.seeds
            )
        if self._operator is None:
            path = self.folder / OPERATOR_KEY_FILE
            key = keys.read(path)
            held = agent.find_unlocked_key(key.public) if key.is_locked else None
            self._operator = held or keys.unlock_operator(path, UNLOCK_HINT)[0]
        return self._operator

    @property
    def is_key_unlocked(self) -> bool:
        """Return whether the operator's private key can be used without a passphrase prompt."""
        if self.credential or self._operator is not None:
            return True
        try:
            key = keys.read(self.folder / OPERATOR_KEY_FILE)
        except EdgeError:
            return False
        return not key.is_locked or agent.find_unlocked_key(key.public) is not None

    @property
    def local_operator(self) -> Operator:
        """Return this machine's entry in the fleet's list of operators; raise if absent.

        A read-only operator gets an entry without a sealing key, for previews and checks.
        """
        public = self.operator_public_key
        for operator in self.trusted_keys.operators:
            if operator.key == public:
                return operator
        if (key := self.restricted_key) and key.role == "read-only" and not key.is_removed:
            return Operator(name=key.name, key=public, seal="", expires_at=key.expires_at)
        self.require_full_operator()
        problem = f"cannot sign: fleet {self.context.fleet!r} has no operator with key {public}"
        raise CommandExit(ExitCode.NOT_ALLOWED, problem)

    @property
    def restricted_key(self) -> RestrictedKey | None:
        """Return this machine's deploy, read-only or support key; None for any other key."""
        public = self.operator_public_key
        if not self.trusted_keys.hubs or any(e.key == public for e in self.trusted_keys.operators):
            return None
        return self.snapshot.restricted_keys().get(public)

    def require_full_operator(self) -> None:
        """Raise if this machine has only a restricted key."""
        if key := self.restricted_key:
            raise CommandExit(ExitCode.NOT_ALLOWED, f"{key.title} may not do this; ask an operator")

    @property
    def support_key(self) -> RestrictedKey | None:
        key = self.restricted_key
        return key if key and key.is_support else None

    def require_remote_calls(self) -> None:
        """Raise unless this machine has an operator's key or a support key."""
        if not self.support_key:
            self.require_full_operator()

    def export_credential(self, name: str, seeds: bytes) -> Credential:
        """Return a key together with this context's settings, for an environment variable."""
        context = structs.replace(self.context, hub=self.hub.address, before="")
        return Credential(
            name=name,
            seeds=seeds,
            context=context,
            trust=self.trusted_keys.version,
            root=self.root_fingerprint,
        )

    def next_device_settings_version(self, device: EnrolledDevice) -> Node:
        """Return the next version of a device's settings, which leaves its approval as it is."""
        node = self.next_device_approval(device)
        rejected = rejections.unverified_document(node.stream, self.snapshot.rejected, self.ledger)
        unverified = rejected if isinstance(rejected, Node) else None
        signer = self.operator_public_key
        return approval.with_unchanged_approval(node, self.ledger, signer, unverified)

    def was_never_approved(self, device: EnrolledDevice) -> bool:
        """Return whether no operator, current or former, has approved a device for any scope."""
        return approvals.is_never_approved(self.next_device_settings_version(device).approval_mark)

    def bulk_approval_blocker(self, device: EnrolledDevice) -> str | None:
        """Return why a device must be approved by name, or None."""
        first_seen = self.store.first_seen
        if problem := self.encryption_problem(device):
            return problem
        return approval.bulk_approval_blocker(device, self.ledger, first_seen, self.now())

    def encryption_problem(self, device: EnrolledDevice) -> str | None:
        """Return why a device cannot be approved even by name, or None."""
        if not is_encrypted(device.labels):
            return None
        return approval.encryption_problem(device, self.snapshot.nodes())

    def require_encryption(self, device: EnrolledDevice) -> None:
        if problem := self.encryption_problem(device):
            raise TrustError("not-encrypted", f"cannot approve {device.name}: {problem}")

    def next_device_approval(self, device: EnrolledDevice) -> Node:
        """Return the next version of a device's settings, which approves it for this operator."""
        self.require_encryption(device)
        version = self.store.next_document_version(f"node/{device.id}")
        scope = self.local_operator.scope.name
        return approval.build_device_approval(device, version, scope, self.now())

    def deployment_permission_scope(self, name: str) -> str:
        """Return the permission scope that a new revision of a deployment belongs to.

        A restricted operator uses their own scope. An unrestricted one keeps the deployment's.
        """
        head = self.ledger.head(f"deployment/{name}")
        return self.local_operator.scope.name or (head.scope if head else "")

    def permitted_deployments(self) -> tuple[Deployment, ...]:
        """Return the deployments that are within this operator's permission scope."""
        scope = self.local_operator.scope.name
        known = self.ledger.deployments.values()
        return tuple(each for each in known if scope in {"", each.scope})

    def require_permitted(self, name: str, problem: str) -> None:
        """Raise, beginning with ``problem``, unless this operator may change a deployment."""
        if all(each.name != name for each in self.permitted_deployments()):
            advice = "ask an operator who may deploy it"
            raise TrustError(
                "out-of-scope", f"{problem}: it is outside your permission scope; {advice}"
            )

    def build_deployment_tombstone(self, name: str) -> Tombstone:
        """Return the deletion record that, once signed, deletes a deployment."""
        stream = f"deployment/{name}"
        head = self.ledger.head(stream)
        return Tombstone(
            fleet=self.context.fleet,
            name=name,
            version=self.store.next_document_version(stream),
            issued_at=self.now(),
            parent=head.digest if head else "",
            scope=self.deployment_permission_scope(name),
        )

    def root_key(self, path: Path | None = None) -> SigningKey:
        """Return a root key from its file; raise unless the fleet trusts it now.

        The key's passphrase is asked for once.
        """
        path = path or self.folder / ROOT_KEY_FILE
        key = self._root or keys.unlock_root_key(path)
        if key.public not in self.trusted_keys.root.keys:
            problem = f"cannot change the trusted keys of fleet {self.context.fleet!r}"
            why = "this is another fleet's root key, or the hub has lost the change that added it"
            if self.is_rotation_unfinished(path):
                why = f"a rotation was interrupted; run `edgectl root rotate --root-key {path}`"
            elif key.public in root_history.removed_keys(self.ledger):
                why = f"{path} is a former root key; pass a current one with --root-key"
            raise CommandExit(ExitCode.NOT_ALLOWED, f"{problem}: {why}")
        self._root = key
        return key

    def is_rotation_unfinished(self, path: Path) -> bool:
        """Return whether `edgectl root rotate` was interrupted before it replaced ``path``.

        The fleet then trusts the new key, which is still in a pending file beside the old one.
        """
        pending = Path(f"{path.resolve()}{PENDING_KEY_SUFFIX}")
        return (
            pending.exists()
            and keys.read(pending).public in self.trusted_keys.root.keys
            and keys.read(path).public in root_history.removed_keys(self.ledger)
        )

    def now(self) -> float:
        """Return this machine's clock, seconds since the epoch."""
        return time.time()

    def verify_and_store_trusted_keys(self, newer: tuple[bytes, ...]) -> None:
        """Verify and store new versions of the trusted-key list; raise `TrustError` if forged."""
        for data in newer:
            if data in self.store.chain:  # stored while connecting to a replacement hub
                continue
            before = self._signed_url
            verdict = self.store.verify_and_store_document(data, self.now())
            trust_store.require_verified_document(verdict, "the hub's trust document")
            self._follow_hub_move(before, self._signed_url)
        if newer:
            self.store.save()

    def has_hub_lost_key_lists(self) -> bool:
        """Return whether the hub's newest list of trusted keys is older than this machine's."""
        return not self.hub.get_trusted_key_updates(self.trusted_keys.version - 1)

    def resubmit_lost_key_lists(self, hub: HubClient) -> None:
        """Give a hub that was restored from a backup the lists of trusted keys that it lacks."""
        if lost := self.lost_key_lists(hub):
            hub.submit_signed_documents(lost)
            self.ui.print_message("note: the hub lacked the newest list of trusted keys; sent it")

    def lost_key_lists(self, hub: HubClient) -> list[bytes]:
        """Return this machine's lists of trusted keys that are newer than the hub's."""
        if hub.get_trusted_key_updates(self.trusted_keys.version - 1):
            return []
        on_hub = hub.get_trusted_key_updates(0)
        newest = max((codec.parse_unverified(each).counter for each in on_hub), default=(0,))
        return [each for each in self.store.chain if codec.parse_unverified(each).counter > newest]

    def _follow_hub_move(self, old: str, new: str) -> None:
        """Update the context when the hub's URL changes, unless the user set a custom URL."""
        if new not in {"", old} and old and self.context.hub == normalise_hub_url(old):
            self.context = structs.replace(self.context, hub=normalise_hub_url(new))
            if self.credential is None:
                contexts.update(self.name, self.context)

    @property
    def _signed_url(self) -> str:
        return next((hub.url for hub in self.trusted_keys.hubs), "")

    def sign(self, document: Document) -> bytes:
        """Sign a document with the operator's key and return the signed envelope."""
        if isinstance(document, Command):
            self.require_remote_calls()
        elif not grants.is_release(document):
            self.require_full_operator()
        return audit.sign_document(document, self.operator_key.signer)

    def submit(self, *drafts: Document, base: Sequence[bytes] = ()) -> tuple[Result, ...]:
        """Sign documents as the operator and submit them; raise if one is invalid.

        ``base`` has signed documents that the drafts rely on. They are submitted again first, so
        that a hub with a newer version of one accepts nothing.
        """
        return self.submit_signed_documents(drafts, [self.sign(each) for each in drafts], base)

    def submit_signed_documents(
        self, drafts: Iterable[Document], sealed: Iterable[bytes], base: Sequence[bytes] = ()
    ) -> tuple[Result, ...]:
        """Submit signed documents, and record them once the hub accepts them."""
        drafts = tuple(drafts)
        sealed = tuple(sealed)
        now = self.now()
        check_hub_supports_documents(drafts, self.hub)
        for document, data in zip(drafts, sealed, strict=True):
            _precheck(data, self.store, now, document)
        if any(isinstance(each, Trust | RestrictedKeys) for each in drafts):
            self.resubmit_lost_key_lists(self.hub)
            # A hub with a newer list rejects this one and stops. Versions may skip, so the new
            # documents could otherwise undo a change that was made at the same time.
            base = [*self.store.chain[-1:], *base]
        self.store.reserve_document_versions(*drafts)
        results = self.hub.submit_signed_documents((*base, *sealed))[len(base) :]
        self.snapshot.refresh_rows()
        if warning := approval.describe_lost_approvals(drafts, self.ledger):
            self.ui.print_message(f"warning: {warning}")
        for data in sealed:
            self.store.verify_and_store_document(data, now)
        self.store.save()
        return results

    def record_in_trust_store(self, data: bytes) -> None:
        """Record a signed document in the trust store without submitting it."""
        verdict = self.store.verify_and_store_document(data, self.now())
        trust_store.require_verified_document(verdict, "the document that was just signed")
        self.store.save()

    @property
    def operator_public_key(self) -> str:
        """Return the local operator's public key. Reading it needs no passphrase."""
        if self.credential:
            return self.operator_key.public
        if not self._public:
            self._public = keys.read(self.folder / OPERATOR_KEY_FILE).public
        return self._public

    def _trust_replacement_hub(self) -> SSLContext | None:
        """Return a TLS context for the hub's new CA, or None unless the root key signed one."""
        before = self.trusted_keys
        with suppress(RequestError, TrustError, Unreachable, WireError):  # the TLS error is raised
            updates = bootstrap.download_key_lists(self.hub.address, before.version)
            self.verify_and_store_trusted_keys(updates)
        if self.trusted_keys.ca == before.ca:
            return None
        self.ui.print_message("note: the fleet's root key has approved a new CA for the hub")
        return self._reload_tls_context()

    def _trust_rekeyed_hub(self) -> None:
        """Fetch and trust the hub's new keys after `edge-hub rekey`.

        The TLS handshake does not reveal that change, because the old CA has cross-signed the new
        one.
        """
        self._trust_replacement_hub()
        self._reload_tls_context()

    def _find_moved_hub(self) -> http_client.Endpoint | None:
        """Ask the spare URLs for newer key lists; return the hub's new URL if they name one."""
        address = self.hub.address
        signed = (each.hubs[0].url for each in self.store.key_lists if each.hubs)
        if address not in map(normalise_hub_url, signed):  # the user has set a custom URL
            return None
        for spare in self.trusted_keys.hubs[1:]:
            with suppress(RequestError, TrustError, Unreachable, WireError):
                updates = bootstrap.download_key_lists(spare.url, self.trusted_keys.version)
                self.verify_and_store_trusted_keys(updates)
        url = normalise_hub_url(self._signed_url or address)
        if url == address:
            return None
        self.context = structs.replace(self.context, hub=url)
        self.ui.print_message(f"note: the hub has moved to {url}")
        return http_client.parse_address(url), self._reload_tls_context()

    def _reload_tls_context(self) -> SSLContext:
        self._tls = tls.client_context(self.trusted_keys.ca.encode())
        self._spare.clear()
        self.hub.replace_credentials(self._credentials())
        return self._tls

    def _new_connection(
        self,
        renew_context: Callable[[], SSLContext | None] = lambda: None,
        relocate: Callable[[], http_client.Endpoint | None] = lambda: None,
    ) -> http_client.HubConnection:
        url = self.context.hub or self._signed_url
        if not url or not self.trusted_keys.ca:
            problem = f"cannot reach a hub: fleet {self.context.fleet!r} has no hub yet"
            raise ConfigError(f"{problem}; run `edgectl hub adopt`")
        if self._tls is None:
            self._tls = tls.client_context(self.trusted_keys.ca.encode())
        address = http_client.parse_address(url, port=DEFAULT_HUB_PORT)
        return http_client.HubConnection(
            address, self._tls, self._check_certificate, renew_context, relocate
        )

    def _check_certificate(self, certificate: object) -> None:
        assert isinstance(certificate, dict)  # noqa: S101 - what ssl returns
        tls.check_validity(certificate, self.now(), self.ledger.floor)

    def _credentials(self) -> api.HubCredentials:
        return api.HubCredentials(
            fleet=self.context.fleet,
            hubs=frozenset(hub.key for hub in self.trusted_keys.hubs),
            signer=lambda: self.operator_key.signer,
            now=self.now,
            session=self.folder / session.SESSION_FILE,
            ca=self.trusted_keys.ca,
            floor=self.ledger.floor,
            trust=self.trusted_keys.version,
            update_hub=self.resubmit_lost_key_lists,
            unseal=lambda stage: log_tails.decrypt_log_tails(stage, self._key_if_unlocked),
        )

    def _key_if_unlocked(self) -> OperatorKey | None:
        """Return the operator's key, or None if that would need a passphrase."""
        if self.credential:
            return self.operator_key
        key = keys.read(self.folder / OPERATOR_KEY_FILE)
        is_available = self._operator is not None or not key.is_locked
        return self.operator_key if is_available else agent.find_unlocked_key(key.public)


def open_fleet(name: str | None = None) -> Fleet:
    """Open the fleet of the named edgectl context.

    The default is the key in the environment, or else the current context.
    """
    if name is None and (credential := credentials.from_environment()):
        return _open_with_credential(credential)
    context_name, context = contexts.get(name)
    folder = contexts.context_folder(context_name)
    store = trust_store.load(folder, context.fleet, context.anchor)
    return Fleet(name=context_name, context=context, folder=folder, store=store)


def _open_with_credential(credential: Credential) -> Fleet:
    context = credential.context
    folder = credential.folder
    store = trust_store.load(folder, context.fleet, context.anchor)
    if store.ledger.trust is None:
        bootstrap.fetch_trusted_keys(store, context.hub, credential.trust, credential.root)
    # No context can have this name, so a command cannot change a stored one by mistake.
    name = f"{credential.name}@{context.fleet}"
    return Fleet(name=name, context=context, folder=folder, store=store, credential=credential)


def check_hub_supports_documents(drafts: Iterable[Document], hub: HubClient) -> None:
    """Raise `ConfigError` if the hub is outdated, or too old for a feature of a document."""
    hub.check_version()
    needs = (schemas.required_schema(document) for document in drafts)
    number, name = max(needs, default=(schemas.FIRST_SCHEMA, ""))
    if number > schemas.OLDEST_SCHEMA and number > hub.info().schema:
        problem = f"cannot use `{name}`: this fleet's hub is too old for it"
        raise ConfigError(f"{problem}; upgrade edge-hub first")


def normalise_hub_url(url: str) -> str:
    """Return a hub's URL as contexts and join files store it, with its port."""
    return str(http_client.parse_address(url, port=DEFAULT_HUB_PORT))


def _precheck(data: bytes, store: trust_store.TrustStore, now: float, document: Document) -> None:
    """Verify a newly signed document as the hub and devices will; raise if they would reject it."""
    if store.ledger.is_hidden(document.stream):
        problem = f"cannot sign {document.stream}: the hub lacks its newest version"
        raise TrustError("rolled-back", f"{problem}; run `edgectl doctor`")
    verdict = store.verify(data, store.ledger, now)
    if isinstance(verdict, Refused):
        subject = document.stream or documents.kind_of(type(document))
        raise TrustError(verdict.reason, f"cannot sign {subject}: {verdict.problem}")
