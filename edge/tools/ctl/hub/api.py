"""A client for the hub's HTTPS API, as listed in docs/internals/protocol.md.

Responses are untrusted: signed documents are returned as bytes for the caller to verify, and
everything else is for display only. The client logs in when needed, caches the session token in the
context's folder, and logs in again once if the hub rejects the token.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from pathlib import Path
from urllib.parse import quote, urlencode
lazy from email.utils import parsedate_to_datetime

import msgspec

from edge import documents, envelope
from edge.api import hub as hub_api
from edge.api.hub import Error, Event, Events, HubWord, Result, Results
from edge.api.nodes import (
    NeighbourRow,
    Neighbours,
    NodeRow,
    Nodes,
    ReplicaRow,
    Replicas,
    VoucherRow,
    Vouchers,
)
from edge.api.upgrades import UpgradeProgress
from edge.documents import schemas
from edge.errors import ConfigError, RequestError, TrustError, Unreachable, WireError
from edge.sealing import Signer
from edge.status import stored_texts
from edge.tools.ctl.hub import paths, session
from edge.tools.ctl.hub.http_client import HttpReply, HubConnection
from edge.tools.ctl.hub.session import CachedSession
from edge.util import decoding, files, units
lazy from edge.api.access import CertificateRow, Certificates, RevokedIntegrations
lazy from edge.api.alerts import Alerts
lazy from edge.api.audit import AuditItem, AuditPage, ExportRecords
lazy from edge.api.blobs import ImageStore
lazy from edge.api.broker import BROKER_CHECKS_TIMEOUT, BrokerCheck, BrokerChecks
lazy from edge.api.bundles import ImportedReport, ReportFile, SiteExport
lazy from edge.api.calls import Inbound, Outbound
lazy from edge.api.cost import Costs
lazy from edge.api.deployments import DeploymentRow, Deployments, Revision, Status
lazy from edge.api.inventory import InventoryPage, InventoryRow
lazy from edge.api.links import LinkMade, LinkRow, Links, LinkSeries, LinkWish
lazy from edge.api.series import (
    PointRow,
    PointsPage,
    SeriesPage,
    SeriesRow,
    SiteTimeZone,
    TimeZones,
    TotalRow,
    TotalsPage,
)
lazy from edge.api.telemetry import DeviceMetricsPage, FiguresRow
lazy from edge.blobs.hub_client import BlobClient
lazy from edge.tools.ctl.hub.rollout_views import RolloutView
lazy from edge.web import pages

HUB_ERROR_PREFIX = "the hub returned an error: "
SUBMIT_SUCCESS_RESULTS = frozenset({"accepted", "known"})
SESSION_EXPIRY_MARGIN = 30.0  # seconds; a token this close to expiry is not used
MAX_BATCH_PAYLOAD_BYTES = envelope.BUNDLE_MAX - 1024  # bytes; the rest is the frame
RECENT_EVENTS_MAX = 100
NO_FILTERS: Mapping[str, str] = frozendict()
STREAM_IDLE_TIMEOUT = 60.0
"""Seconds of silence on a dashboard event stream after which the hub counts as down.

A working hub sends data every few seconds.
"""
PAGES_MAX = 10_000  # guards against a hub that never ends a list

type Polled[ResponseT] = tuple[ResponseT | None, str]
"""The result of a long poll: the response (None if unchanged) and its ETag."""
type RolloutDecrypter = Callable[[RolloutView], RolloutView]
Headers = dict[str, str]


class HubCredentials(msgspec.Struct, frozen=True, kw_only=True):
    """What the client needs to log in to the hub and to cache its session."""

    fleet: str
    hubs: frozenset[str]
    """The public keys of the fleet's trusted hubs. The client logs in to no other hub."""
    signer: Callable[[], Signer]
    now: Callable[[], float]
    session: Path
    ca: str = ""
    floor: float = 0.0
    trust: int = 0
    """The version of the fleet's list of trusted keys, which is cached with the session."""
    unseal: RolloutDecrypter = lambda rollout: rollout
    """Decrypts the container logs in a rollout status with the operator's key."""
    update_hub: Callable[[HubClient], None] = lambda _: None
    """Sends a restored hub its lost key lists, without which it trusts removed operators."""


class HubClient:
    """A client for one hub; anonymous if there are no credentials."""

    def __init__(
        self,
        connection: HubConnection,
        credentials: HubCredentials | None = None,
        on_unknown_hub: Callable[[], None] = lambda: None,
    ) -> None:
        """Store the connection and credentials without connecting yet.

        ``on_unknown_hub`` is called if the hub presents a key that ``credentials`` do not list. It
        may replace the credentials with newer ones; otherwise the login fails.
        """
        self._on_unknown_hub = on_unknown_hub
        self._connection = connection
        self._optional_credentials = credentials
        self._token = ""

    @property
    def address(self) -> str:
        """Return the hub's URL."""
        return str(self._connection.at)

    def replace_credentials(self, credentials: HubCredentials) -> None:
        """Use these credentials from the next login on, because the hub was replaced."""
        self._optional_credentials = credentials

    def prefetch(self, *api_paths: str) -> None:
        """Connect in the background, and request API paths that will be needed soon.

        The requests are sent only if a session is cached, because logging in may prompt for a
        passphrase.
        """
        token = self._cached_token() if api_paths else ""
        headers = {"Authorization": f"Bearer {token}"}
        self._connection.prefetch(api_paths if token else (), headers)

    def read_ahead(self, api_path: str) -> None:
        """Let the hub prepare a response meanwhile. The caller must request that path next."""
        self._connection.read_ahead(api_path, self._auth_header())

    @property
    def _credentials(self) -> HubCredentials:
        if self._optional_credentials is None:
            raise ConfigError(f"cannot query {self.address}: the request needs an operator key")
        return self._optional_credentials

    def new_blob_client(self) -> BlobClient:
        """Return a client for the hub's blob store, with its own connection; close it after use."""

        def login(_client: BlobClient, is_rejected: bool) -> str:
            cached = "" if is_rejected else self._token or self._cached_token()
            self._token = cached or self._log_in()
            return f"Bearer {self._token}"

        return BlobClient(self._connection.connect, login)

    def info(self) -> HubWord:
        """Return the hub's version, key and addresses, without logging in.

        Raises `ConfigError` if the hub is outdated.
        """
        info = _decode(self._connection.get(paths.HUB_INFO_PATH), HubWord)
        if schemas.is_outdated(info.schema):
            release = schemas.OLDEST_RELEASE
            problem = f"cannot use the hub at {self.address}: it is older than {release}"
            advice = f"upgrade the hub and its devices to {release} first, with edgectl {release}"
            raise ConfigError(f"{problem}; {advice}")
        return info

    def check_version(self) -> None:
        """Raise `ConfigError` if the hub is outdated. A session shows that it is not."""
        if not (self._token or self._cached_token()):
            self.info()

    def get_hub_status(self) -> hub_api.Hubs:
        """Return the hub's instances and storage status."""
        return _decode(self._get("/v1/hubs"), hub_api.Hubs)

    def get_image_store(self) -> ImageStore:
        """Return the hub's images and its room for more."""
        return _decode(self._get("/v1/images"), ImageStore)

    def list_device_packages(self) -> tuple[str, ...]:
        """Return the edge-node packages that the hub offers for download, if any."""
        return _decode(self._connection.get("/v1/packages"), hub_api.Packages).packages

    def download_device_package(self, name: str) -> bytes:
        """Return an edge-node package; the caller must check its digest."""
        return _require_ok(self._connection.get(f"/v1/packages/{quote(name, safe='')}")).body

    def get_hub_time(self) -> float | None:
        """Return the hub's time from its Date header, or None if there is none."""
        date = self._connection.get("/v1/hub").headers.get("date", "")
        try:
            return parsedate_to_datetime(date).timestamp()
        except ValueError:
            return None

    def get_trusted_key_updates(self, version: int) -> tuple[bytes, ...]:
        """Return the signed lists of trusted keys that are newer than ``version``, oldest first."""
        reply = self._connection.get(paths.trusted_keys_api_path(version))
        return envelope.unbundle(_require_ok(reply).body)

    def get_restricted_keys(self) -> tuple[bytes, ...]:
        """Return the signed list of deploy keys and read-only operators, if there is one."""
        reply = self._connection.get("/v1/restricted-keys")
        return (
            ()
            if reply.status == HTTPStatus.NOT_FOUND
            else envelope.unbundle(_require_ok(reply).body)
        )

    def submit_signed_documents(
        self, sealed: Iterable[bytes], code: str = "", keys: str = ""
    ) -> tuple[Result, ...]:
        """Submit signed documents in order; raise `RequestError` at the first rejection.

        ``code`` is the one-time code that is needed to add a new hub to the fleet. ``keys`` are the
        private keys of a lost hub, and make this hub its replacement.
        """
        optional = {"Tutti-Adoption": code, "Tutti-Hub-Keys": keys}
        headers = {name: value for name, value in optional.items() if value}
        schema = {"Tutti-Schema": str(schemas.newest_schema())}
        results: list[Result] = []
        batches = units.batch_by_size(
            sealed, len, MAX_BATCH_PAYLOAD_BYTES, envelope.BUNDLE_COUNT_MAX, separator_size=1
        )
        bodies = [envelope.bundle(each) for each in batches]
        for number, body in enumerate(bodies, start=1):
            more = {"Tutti-More": "1"} if number < len(bodies) else {}
            try:
                reply = self._connection.post("/v1/documents", body, headers | schema | more)
            except Unreachable:
                if headers or not self._connection.has_several_addresses:
                    raise
                # Retry on the next leader; what the previous one stored comes back as
                # "known".
                reply = self._connection.post("/v1/documents", body, schema)
            results += _results(reply)
        return tuple(results)

    def list_signed_documents(self, prefix: str) -> Iterator[bytes]:
        """Yield the newest version of each signed document whose name has this prefix."""
        after = ""
        for _ in range(PAGES_MAX):
            reply = self._get(paths.signed_documents_api_path(prefix, after))
            if after := reply.headers.get("tutti-next", ""):
                self.read_ahead(paths.signed_documents_api_path(prefix, after))
            yield from envelope.unbundle(reply.body)
            if not after:
                return
        raise WireError(f"cannot read the documents {prefix!r}: the hub returns too many pages")

    def nodes(self) -> tuple[NodeRow, ...]:
        """Return all devices as the hub sees them."""
        return self.list_nodes_if_changed("", 0.0)[0] or ()

    def list_nodes_if_changed(self, etag: str, wait: float) -> Polled[tuple[NodeRow, ...]]:
        """Return all devices and an ETag, or None for the devices if nothing changed.

        Only the first page is watched for changes. That is enough, because in a fleet with several
        pages some device on the first page is always sending a new status.
        """
        page, etag = self._long_poll(paths.NODES_PATH, Nodes, etag, wait)
        if page is None:
            return None, etag
        rows = [*page.nodes]
        for _ in range(PAGES_MAX):
            if not page.next:
                return tuple(rows), etag
            page = _decode(self._get(paths.next_nodes_page_path(page.next)), Nodes)
            rows += page.nodes
        raise WireError("cannot read the devices: the hub returns too many pages")

    def replicas(self, deployment: str = "") -> tuple[ReplicaRow, ...]:
        """Return all replicas, or one deployment's, as the hub sees them."""
        return self.list_replicas_if_changed(deployment, "", 0.0)[0] or ()

    def list_replicas_if_changed(
        self, deployment: str, etag: str, wait: float
    ) -> Polled[tuple[ReplicaRow, ...]]:
        """Return replicas and their ETag, None if nothing changed."""
        response, etag = self._long_poll(paths.replicas_path(deployment), Replicas, etag, wait)
        return (response.replicas if response else None), etag

    def list_deployments_if_changed(
        self, etag: str, wait: float
    ) -> Polled[tuple[DeploymentRow, ...]]:
        """Return deployment summaries and their ETag, None if nothing changed."""
        response, etag = self._long_poll(paths.DEPLOYMENTS_PATH, Deployments, etag, wait)
        return (response.deployments if response else None), etag

    def status(self, deployment: str, etag: str = "", wait: float = 0.0) -> Polled[Status]:
        """Return a deployment's status and its ETag, None if nothing changed."""
        path = f"/v1/deployments/{quote(deployment, safe='')}"
        return self._long_poll(path, Status, etag, wait)

    def get_rollout_status(
        self, deployment: str, etag: str = "", wait: float = 0.0
    ) -> Polled[RolloutView]:
        """Return a rollout's status and its ETag, None if nothing changed."""
        path = paths.rollout_path(deployment)
        view, etag = self._long_poll(path, RolloutView, etag, wait)
        return (self.decrypt_rollout_logs(view) if view else None), etag

    def get_rollout_with_encrypted_logs(self, deployment: str) -> RolloutView | None:
        """Return the status of a rollout without decrypting any container's output."""
        path = paths.rollout_path(deployment)
        return self._long_poll(path, RolloutView, "", 0.0)[0]

    def decrypt_rollout_logs(self, rollout: RolloutView) -> RolloutView:
        """Return a rollout's status with the logs that this operator can decrypt."""
        return self._credentials.unseal(rollout)

    def revisions(self, deployment: str) -> tuple[Revision, ...]:
        """Return the revisions of a deployment that the hub keeps, oldest first."""
        path = f"/v1/deployments/{quote(deployment, safe='')}/revisions"
        return _decode(self._get(path), tuple[Revision, ...])

    def revision(self, deployment: str, version: int) -> bytes:
        """Return one revision of a deployment as its signed document."""
        return self._get(f"/v1/deployments/{quote(deployment, safe='')}/revisions/{version}").body

    def events(
        self, after: str = "", wait: float = 0.0, about: Mapping[str, str] = NO_FILTERS
    ) -> Events:
        """Return the events that follow the event id ``after``, oldest first.

        ``about`` holds filters (site, node, deployment, since).
        """
        params = {"after": after, **({"wait": f"{wait:g}"} if wait else {}), **about}
        query = "&".join(f"{key}={quote(value, safe='')}" for key, value in params.items())
        return _decode(self._get(f"/v1/events?{query}", wait=wait), Events)

    def read_audit_log(self, deployment: str = "") -> Iterator[AuditItem]:
        """Yield the audit log of the fleet or of one deployment, oldest first."""
        after = 0
        query = f"deployment={quote(deployment)}&schema={schemas.newest_schema()}"
        for _ in range(PAGES_MAX):
            reply = self._get(f"/v1/audit?after={after}&{query}")
            if not (items := _decode(reply, AuditPage).items):
                return
            yield from items
            after = items[-1].id
        raise WireError("cannot read the audit log: the hub returns too many pages")

    def log_exports(self, records: Iterable[str]) -> None:
        """Add the signed records of an export of secrets to the audit log."""
        body = msgspec.json.encode(ExportRecords(records=tuple(records)))
        path = "/v1/audit/exports"
        _require_ok(self._authenticated(lambda auth: self._connection.post(path, body, auth)))

    def list_inventory(self) -> Iterator[InventoryRow]:
        """Yield the system and the images of each device in the operator's scope."""
        after = ""
        for _ in range(PAGES_MAX):
            reply = self._get(f"/v1/inventory?after={quote(after, safe='')}")
            page = _decode(reply, InventoryPage)
            yield from page.devices
            if not page.next:
                return
            after = page.next
        raise WireError("cannot read the inventory: the hub returns too many pages")

    def list_series(self, filters: Mapping[str, str] = NO_FILTERS) -> Iterator[SeriesRow]:
        """Yield the series that match the filters: deployment, source, sensor and metric."""
        query = dict(filters)
        for _ in range(PAGES_MAX):
            page = _decode(self._get(f"/v1/series?{urlencode(query)}"), SeriesPage)
            yield from page.series
            if not page.next:
                return
            query["after"] = page.next
        raise WireError("cannot read the series: the hub returns too many pages")

    def read_point_pages(self, series: int, since: int, until: int) -> Iterator[Iterable[PointRow]]:
        """Yield the stored points of a series, oldest first, a page at a time."""
        for _ in range(PAGES_MAX):
            reply = self._get(f"/v1/series/{series}/points?since={since}&until={until}")
            page = _decode(reply, PointsPage)
            yield page.points
            if not page.next:
                return
            since = page.next
        raise WireError("cannot read the points: the hub returns too many pages")

    def read_total_pages(
        self, series: int, per: str, since: int, until: int
    ) -> Iterator[Iterable[TotalRow]]:
        """Yield a counter's hourly or daily totals, oldest first, a page at a time."""
        for _ in range(PAGES_MAX):
            reply = self._get(f"/v1/series/{series}/totals?per={per}&since={since}&until={until}")
            page = _decode(reply, TotalsPage)
            yield page.totals
            if not page.next:
                return
            since = page.next
        raise WireError("cannot read the totals: the hub returns too many pages")

    def list_time_zones(self) -> Mapping[str, str]:
        """Return the time zone of each site."""
        return _decode(self._get("/v1/time-zones"), TimeZones).sites

    def set_time_zone(self, site: str, zone: str) -> None:
        body = msgspec.json.encode(SiteTimeZone(zone=zone))
        self._send("PUT", f"/v1/sites/{quote(site, safe='')}/time-zone", body)

    def delete_series(self, filters: Mapping[str, str]) -> tuple[SeriesRow, ...]:
        """Delete the series that match the filters, and return them."""
        reply = self._send("DELETE", f"/v1/series?{urlencode(filters)}", None)
        return _decode(reply, SeriesPage).series

    def forget_lost_volume(self, node: str, deployment: str, volume: str) -> None:
        self._send("DELETE", f"/v1/nodes/{node}/lost-volumes/{deployment}/{volume}", None)

    def last_events(self) -> tuple[Event, ...]:
        """Return the most recent events, oldest first."""
        recent: tuple[Event, ...] = ()
        for _ in range(PAGES_MAX):
            newer = self.events(str(recent[-1].id) if recent else "").events
            if not newer:
                break
            recent = (*recent, *newer)[-RECENT_EVENTS_MAX:]
        return tuple(map(stored_texts.translate_event, recent))

    def list_alerts_if_changed(self, etag: str, wait: float) -> Polled[Alerts]:
        """Return the alerts and their ETag, None if nothing changed."""
        return self._long_poll("/v1/alerts", Alerts, etag, wait)

    def get_upgrade_progress(self, etag: str = "", wait: float = 0.0) -> Polled[UpgradeProgress]:
        """Return the progress of the newest upgrade and its ETag, None if nothing changed."""
        return self._long_poll("/v1/upgrade", UpgradeProgress, etag, wait)

    def neighbours(self, site: str) -> tuple[NeighbourRow, ...]:
        """Return how the devices of a site see each other."""
        return _decode(self._get(f"/v1/neighbours?site={quote(site)}"), Neighbours).neighbours

    def list_join_tokens(self) -> tuple[VoucherRow, ...]:
        """Return every join token on the hub, including those that this machine distrusts."""
        return _decode(self._get("/v1/vouchers"), Vouchers).vouchers

    def metrics(self, keys: Iterable[str]) -> tuple[FiguresRow, ...]:
        """Return every device's latest values of the metrics in ``keys``."""
        rows: list[FiguresRow] = []
        query = f"limit=1000&keys={quote(','.join(keys), safe='')}"
        after = ""
        for _ in range(PAGES_MAX):
            reply = self._get(f"/v1/telemetry?{query}&after={quote(after, safe='')}")
            page = _decode(reply, DeviceMetricsPage)
            rows += page.nodes
            after = page.next
            if not after:
                return tuple(rows)
        raise WireError("cannot read the metrics: the hub returns too many pages")

    def get_traffic_and_disk_writes(self) -> Costs:
        """Return each device's network traffic and disk writes."""
        return _decode(self._get("/v1/costs"), Costs)

    def get_rejection_counts(self) -> dict[str, int]:
        """Return how many messages the hub has rejected, keyed by ``<kind>: <reason>``."""
        return _decode(self._get("/v1/counters"), hub_api.Counters).counters

    def check_broker(self) -> tuple[BrokerCheck, ...]:
        """Ask the hub to test its MQTT broker, which takes some seconds."""
        self.get_rejection_counts()  # renews the session
        path = "/v1/broker/checks"
        signed = self._auth_header()
        reply = self._connection.send("POST", path, None, signed, BROKER_CHECKS_TIMEOUT)
        return _decode(reply, BrokerChecks).checks

    def page(self, path: str, tag: str = "") -> HttpReply:
        """Fetch a dashboard page or asset; the reply is 304 if its ETag is still ``tag``."""
        reply = self._get_raw(path, _page_headers() | ({"If-None-Match": tag} if tag else {}))
        is_page = reply.headers.get("content-type", "").startswith("text/html")
        return reply if is_page or reply.status == HTTPStatus.NOT_MODIFIED else _require_ok(reply)

    def stream_dashboard_events(self, path: str) -> Iterator[bytes]:
        """Return the endless event stream of a live dashboard page."""
        self._token = self._token or self._cached_token() or self._log_in()
        open_stream = partial(self._connection.stream, path, idle_timeout=STREAM_IDLE_TIMEOUT)
        reply, chunks = open_stream(_page_headers() | self._auth_header())
        if reply.status == HTTPStatus.UNAUTHORIZED:
            self._token = self._log_in()
            reply, chunks = open_stream(_page_headers() | self._auth_header())
        _require_ok(reply)
        return chunks

    def create_dashboard_link(self, request: LinkWish, site: str = "") -> LinkMade:
        """Create a dashboard link for a wall display, a phone or one site."""
        path = f"/v1/sites/{site}/links" if site else "/v1/links"
        return _decode(self._send("POST", path, msgspec.json.encode(request)), LinkMade)

    def list_dashboard_links(self) -> tuple[LinkRow, ...]:
        """Return the dashboard links that are still valid."""
        return _decode(self._get("/v1/links"), Links).links

    def set_dashboard_link_series(self, name: str, series: tuple[str, ...]) -> None:
        """Change the application metrics that a dashboard link shows."""
        body = msgspec.json.encode(LinkSeries(series=series))
        self._send("PUT", f"/v1/links/{quote(name, safe='')}/series", body)

    def revoke_dashboard_link(self, name: str) -> None:
        """Revoke a dashboard link."""
        self._send("DELETE", f"/v1/links/{quote(name, safe='')}", None)

    def list_mqtt_certificates(self) -> tuple[CertificateRow, ...]:
        """Return the read-only MQTT certificates, with those that expired unrenewed."""
        reply = self._get("/v1/certificates")
        listed = _decode(reply, Certificates)
        return (*listed.certificates, *listed.expired)

    def revoke_certificates(self, name: str) -> None:
        """Revoke every MQTT certificate that was issued to the named client."""
        self._send("DELETE", f"/v1/certificates/{quote(name, safe='')}", None)

    def revoked_integrations(self) -> tuple[str, ...]:
        """Return the enabled integrations whose token the hub refuses."""
        return _decode(self._get("/v1/integrations/revoked"), RevokedIntegrations).names

    def export_site(self, site: str) -> SiteExport:
        """Have the hub sign a site's assignments ahead; return the content of its bundle."""
        return self._post_for_bundle(f"/v1/sites/{quote(site, safe='')}/bundle", b"", SiteExport)

    def import_report(self, box: bytes) -> ImportedReport:
        """Submit a sealed status report that an offline bundle carried back."""
        body = msgspec.json.encode(ReportFile(box=box))
        return self._post_for_bundle("/v1/reports", body, ImportedReport)

    def _post_for_bundle[ResponseT](
        self, path: str, body: bytes, model: type[ResponseT]
    ) -> ResponseT:
        reply = self._authenticated(lambda auth: self._connection.post(path, body, auth))
        return _decode(reply, model)

    def close(self) -> None:
        """Close the connection; the next request reopens it."""
        self._connection.close()

    def send_frames_to_device(self, node: str, frames: Iterable[bytes], audit: bytes = b"") -> None:
        """Send encrypted frames of a remote call (exec, logs…) to a device through the hub."""
        body = msgspec.json.encode(Outbound(frames=tuple(frames), audit=audit.decode()))
        path = f"/v1/nodes/{quote(node, safe='')}/calls"
        _require_ok(self._authenticated(lambda auth: self._connection.post(path, body, auth)))

    def receive_frames_from_device(
        self, node: str, call: bytes, after: int, wait: float
    ) -> Inbound:
        """Return a device's frames of a remote call, waiting up to ``wait`` seconds for one."""
        path = f"/v1/nodes/{quote(node, safe='')}/calls/{call.hex()}"
        return _decode(self._get(f"{path}?after={after}&wait={wait:g}", wait=wait), Inbound)

    def _long_poll[ResponseT](
        self, path: str, model: type[ResponseT], etag: str, wait: float
    ) -> Polled[ResponseT]:
        """Return a response and its ETag, or None if it still matches ``etag`` after ``wait``."""
        headers = {"If-None-Match": etag} if etag else {}
        query = f"{'&' if '?' in path else '?'}wait={wait:g}" if wait else ""
        reply = self._get(f"{path}{query}", headers, wait)
        if reply.status == HTTPStatus.NOT_MODIFIED:
            return None, etag
        return _decode(reply, model), reply.headers.get("etag", "")

    def _get(self, path: str, headers: Headers | None = None, wait: float = 0.0) -> HttpReply:
        """Send an authenticated GET; raise `RequestError` if it is rejected."""
        reply = self._get_raw(path, headers, wait)
        return reply if reply.status == HTTPStatus.NOT_MODIFIED else _require_ok(reply)

    def _get_raw(self, path: str, headers: Headers | None = None, wait: float = 0.0) -> HttpReply:
        """Send an authenticated GET, and return the reply whatever its status."""
        return self._authenticated(
            lambda auth: self._connection.get(path, {**(headers or {}), **auth}, wait=wait)
        )

    def _authenticated(self, request: Callable[[Headers], HttpReply]) -> HttpReply:
        """Send a request with the session token; on HTTP 401, log in again and retry once."""
        self._token = self._token or self._cached_token() or self._log_in()
        reply = request(self._auth_header())
        if reply.status == HTTPStatus.UNAUTHORIZED:
            self._token = self._log_in()
            reply = request(self._auth_header())
        return reply

    def _send(self, method: str, path: str, body: bytes | None) -> HttpReply:
        """Send a state-changing request with the session token; it is never retried."""
        self._get("/v1/links")  # renews the session, so that nothing is sent twice
        return _require_ok(self._connection.send(method, path, body, self._auth_header()))

    def _auth_header(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self._token}"}

    def _cached_token(self) -> str:
        """Return the cached session token; "" if it expired or is for another hub.

        A session with a hub that may be outdated is not used, so that a new login checks it.
        """
        cached = session.read(self._credentials.session, self._credentials.now())
        if cached is None or cached.hub_schema < schemas.OLDEST_SCHEMA:
            return ""
        return cached.token if cached.hub == self.address else ""

    def _log_in(self) -> str:
        """Log in by signing the hub's challenge, then cache and return the session token."""
        hub_schema = self.info().schema
        challenge = _decode(self._connection.get("/v1/challenge?trust=1"), hub_api.Challenge)
        if challenge.hub not in self._credentials.hubs:
            self._on_unknown_hub()
        login = self._credentials
        if challenge.hub not in login.hubs:
            problem = f"cannot log in at {self.address}: the fleet trusts a different hub"
            raise TrustError("wrong-hub", f"{problem}; see `edgectl hub adopt`")
        if 0 < challenge.trust < login.trust:
            with suppress(RequestError, Unreachable):  # reading needs no writable hub
                login.update_hub(self)
        answer = documents.Session(fleet=login.fleet, nonce=challenge.nonce, hub=challenge.hub)
        sealed = documents.sign(answer, login.signer())
        token = _decode(self._connection.post("/v1/sessions", sealed), hub_api.Token)
        cached = CachedSession(
            hub=self.address,
            token=token.token,
            expires_at=login.now() + token.expires_in - SESSION_EXPIRY_MARGIN,
            ca=login.ca,
            floor=login.floor,
            trust=login.trust,
            hub_schema=hub_schema,
        )
        files.write(login.session, msgspec.json.encode(cached))
        return token.token


def _results(reply: HttpReply) -> tuple[Result, ...]:
    """Parse the hub's result for each submitted document; raise if one was rejected."""
    response = decoding.try_decode(reply.body, Results)
    results = response.results if response else ()
    last = results[-1] if results else None
    if last is not None and last.result not in SUBMIT_SUCCESS_RESULTS:
        subject = last.stream or last.kind or "a document"
        problem = f"cannot submit {subject}: {last.problem or last.reason}"
        raise RequestError(reply.status, last.reason, problem)
    _require_ok(reply)
    return results


def _require_ok(reply: HttpReply) -> HttpReply:
    if reply.status == HTTPStatus.OK:
        return reply
    if failure := decoding.try_decode(reply.body, Error):
        reason = failure.error.reason
        problem = failure.error.problem
    else:
        reason = "refused"
        problem = f"HTTP status {reply.status}"
    prefix = "" if problem.startswith("there is no ") else HUB_ERROR_PREFIX
    raise RequestError(reply.status, reason, prefix + problem)


def _decode[ResponseT](reply: HttpReply, model: type[ResponseT]) -> ResponseT:
    return decoding.decode(_require_ok(reply).body, model, "cannot read the hub's response")


def _page_headers() -> dict[str, str]:
    return {pages.CONSOLE_HEADER: "1"}
