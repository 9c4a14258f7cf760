"""The API routes by which an operator logs in (`hub.api.sessions`)."""

import os
import secrets

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.api.hub import Challenge, Token
from edge.errors import RequestError
from edge.names import Counter
from hub.api import requests
from hub.api.guard import SESSION_TOKEN_BYTES, RequestGuard
from hub.api.openapi import EnvelopeSchema, Route, query_param
from hub.api.permissions import Access
from hub.api.sessions import NONCE_RANDOM_BYTES, TOKEN_TTL
from hub.fleet.rate_limits import ResourceQuota
from hub.intake.bundles import http_status
from hub.intake.writer import StateWriter

LOGIN_BODY_MAX_BYTES = 16 * 1024  # bytes of a signed challenge


class SessionRoutes(Struct):
    """Issues login challenges, and exchanges signed ones for session tokens."""

    writer: StateWriter
    guard: RequestGuard
    bodies: ResourceQuota

    @Route(
        "GET /v1/challenge",
        Access.PUBLIC,
        "A login challenge: a single-use nonce to sign within a minute",
        Challenge,
        parameters=[query_param("trust", Counter, "1 adds the field `trust`")],
    )
    async def create_login_challenge(self, request: Request) -> Response:
        self.guard.admit(request)
        now = self.writer.clock()
        nonce = self.guard.sessions.challenge(os.urandom(NONCE_RANDOM_BYTES), now)
        state = self.writer.state
        # Only on request, because a script may copy the whole challenge into its signed login.
        is_requested = requests.get_int_query_param(request, "trust", 0)
        version = state.ledger.trust.version if is_requested and state.ledger.trust else 0
        return requests.as_json(Challenge(nonce=nonce, hub=state.hub, trust=version))

    @Route(
        "POST /v1/sessions",
        Access.PUBLIC,
        "Log in: exchange a signed challenge for a session token",
        Token,
        body=EnvelopeSchema,
        errors=(400, 403),
    )
    async def create_session(self, request: Request) -> Response:
        address = self.guard.admit(request)
        with self.bodies.reserve(address) as hold:
            body = await requests.read_body(request, LOGIN_BODY_MAX_BYTES, hold)
        token = secrets.token_urlsafe(SESSION_TOKEN_BYTES)
        ledger = self.writer.state.ledger
        now = self.writer.clock()
        refused = self.guard.sessions.open(body, token, ledger, now)
        if refused is not None:
            self.writer.backlog.record_rejected_message(refused, now)
            raise RequestError(http_status(refused), refused.reason, refused.problem)
        self.guard.refund(address)
        return requests.as_json(Token(token=token, expires_in=TOKEN_TTL))
