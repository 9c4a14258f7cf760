"""The API route by which an encrypted device has the hub open its key slot."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from urllib.parse import urlsplit

from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response

from edge import sealing
from edge.encryption import protocol, unlockers
from edge.encryption.protocol import UnlockReply, UnlockRequest
from edge.errors import StoreError
from hub.api import requests
from hub.api.guard import RequestGuard
from hub.api.openapi import Route
from hub.api.permissions import Access
from hub.fleet.rate_limits import ResourceQuota
from hub.fleet.unlock_addresses import Sighting
from hub.intake.writer import StateWriter
from hub.keys import retired_keys

RESOLVE_TIMEOUT = 2.0  # seconds
RETIRED_KEYS_INTERVAL = 30.0
"""Seconds between checks whether a retired key can be deleted."""


class UnlockRoutes:
    """Answers unlock requests with the hub's key, or with one that a rekey has retired."""

    def __init__(self, writer: StateWriter, guard: RequestGuard, bodies: ResourceQuota) -> None:
        self._writer = writer
        self._guard = guard
        self._bodies = bodies

    @cached_property
    def _retired(self) -> tuple[sealing.SigningKey, ...]:
        return retired_keys.load(self._writer.identity.folder)

    @Route(
        "POST /v1/unlock",
        Access.PUBLIC,
        "Open the key slot of the encrypted device that signed the request",
        UnlockReply,
        body=UnlockRequest,
        errors=(400, 413),
    )
    async def unlock(self, request: Request) -> Response:
        with self._bodies.reserve(self._guard.admit(request)) as quota:
            body = await requests.read_body(request, protocol.MESSAGE_MAX_BYTES, quota)
        asked = requests.decode_body(body, UnlockRequest)
        assert request.client is not None  # noqa: S101 - the API listens only on TCP
        reply = self._answer(asked, unlockers.site_address(request.client.host))
        if asked.proof or asked.token:
            reply = replace(reply, hub_addresses=await self._public_addresses())
        return requests.as_json(reply)

    async def delete_retired_keys(self, log: Callable[[str], None]) -> None:
        """Delete each retired key once no device needs it, and then return."""
        while self._retired:
            await asyncio.sleep(RETIRED_KEYS_INTERVAL)
            state = self._writer.state
            encrypted = unlockers.encrypted_devices(state.ledger)
            if not encrypted or self._writer.is_awaiting_devices or state.recovery.is_recovering:
                continue  # the database may have lost devices
            statuses = {
                each: state.reports[each].report.encryption if each in state.reports else None
                for each in encrypted
                if not state.ledger.is_revoked(each)
            }
            identity = self._writer.identity
            kept = tuple(
                e for e in self._retired if retired_keys.is_needed(e, identity.key, statuses)
            )
            if kept != self._retired:
                try:
                    retired_keys.save(identity.folder, kept)
                except StoreError as error:
                    log(str(error))
                    continue
                self._retired = kept
                log("deleted a retired hub key, because no device has a slot for it any more")

    def _answer(self, request: UnlockRequest, address: str) -> UnlockReply:
        ledger = self._writer.state.ledger
        addresses = self._writer.state.unlock_addresses
        now = self._writer.clock()
        if refusal := protocol.check_device(request, ledger):
            token = ledger.vouchers.get(request.token)
            is_shared = addresses.is_shared(address, "", token.site, ledger, now) if token else None
            return UnlockReply(refusal=refusal, address=address, is_shared=is_shared)
        key = self._writer.identity.key
        sighting = Sighting(address=address, reply_key=request.reply_key, at=now)
        addresses.newest[request.device] = sighting
        is_rehearsal = protocol.is_from_unlocked_device(request, ledger, key)
        if is_rehearsal:
            addresses.claim(request.device, sighting)
        site = ledger.site_of(request.device)
        is_shared = addresses.is_shared(address, request.device, site, ledger, now)
        reply = UnlockReply()
        if request.box:
            keys = {sealing.exchange_of(each.public): each for each in (key, *self._retired)}
            reply = protocol.answer_as_hub(
                request, keys, ledger, address, is_shared=bool(is_shared)
            )
        if reply.sealed_key and not is_rehearsal:  # a thief's daemon would not report it
            name = ledger.members[request.device].member.name
            text = f"released the key of {name} to {address}"
            self._writer.emit_event("key-released", name, text, node=name, site=site)
        return replace(reply, address=address, is_shared=is_shared)

    async def _public_addresses(self) -> tuple[str, ...]:
        """Return the addresses of the hub's names, which a device behind a proxy cannot resolve."""
        trust = self._writer.state.ledger.trust
        hosts = {urlsplit(each.url).hostname for each in trust.hubs} if trust else set()
        resolved: set[str] = set()
        for host in hosts:
            with suppress(OSError):  # TimeoutError is one
                async with asyncio.timeout(RESOLVE_TIMEOUT):
                    records = await asyncio.get_running_loop().getaddrinfo(host, None)
                resolved.update(str(address[0]) for *_, address in records)
        return tuple(sorted(each for each in resolved if not unlockers.is_private(each)))
