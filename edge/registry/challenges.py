"""Parses the authentication challenges in ``WWW-Authenticate`` headers.

One header may hold several challenges, and there may be several headers. Source: RFC
9110 section 11.6.1, and distribution's token authentication.
"""

import re
from collections.abc import Iterable, Mapping

import msgspec

CHALLENGE_LENGTH_MAX = 4096  # characters of one header; real ones have about 200
_TOKEN = r"[A-Za-z0-9!#$%&'*+.^_`|~-]+"  # noqa: S105 - RFC 9110's term
_WORD = (
    rf"(?P<name>{_TOKEN})"
    rf'(?:\s*=\s*(?:"(?P<quoted>(?:[^"\\]|\\.)*)"|(?P<bare>{_TOKEN})))?'
)
_ESCAPED = r"\\(.)"
BEARER = "bearer"
BASIC = "basic"


class AuthChallenge(msgspec.Struct, frozen=True, kw_only=True):
    """An authentication scheme, in lower case, and its parameters."""

    scheme: str
    parameters: Mapping[str, str]


def parse_auth_challenges(headers: Iterable[str]) -> tuple[AuthChallenge, ...]:
    """Parse all challenges of a response, in order; invalid text is skipped."""
    challenges: list[tuple[str, dict[str, str]]] = []
    for header in headers:
        start = len(challenges)
        for match in re.finditer(_WORD, header[:CHALLENGE_LENGTH_MAX]):
            quoted = match["quoted"]
            bare = match["bare"]
            if quoted is None and bare is None:
                challenges.append((match["name"].lower(), {}))
            elif len(challenges) > start:
                value = bare if quoted is None else re.sub(_ESCAPED, r"\1", quoted)
                challenges[-1][1].setdefault(match["name"].lower(), value)
    return tuple(AuthChallenge(scheme=name, parameters=values) for name, values in challenges)


def choose_challenge(
    challenges: Iterable[AuthChallenge], *, has_login: bool
) -> AuthChallenge | None:
    """Choose bearer token authentication if offered, else basic if there are credentials."""
    offered = tuple(challenges)
    usable = [each for each in offered if each.scheme == BEARER and each.parameters.get("realm")]
    usable += (each for each in offered if each.scheme == BASIC and has_login)
    return next(iter(usable), None)
