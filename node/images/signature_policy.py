"""Reads Podman's image signature policy (containers-policy.json(5)).

Podman selects rules by the name that an image is pulled under, so a pull through the
registry proxy could bypass one. If a rule applies, Podman pulls directly instead.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path

import msgspec

from node.containers.runtime import PROXY_HOST
from node.images.pull_route import matches_prefix

POLICY_FILES = (Path.home() / ".config/containers/policy.json", Path("/etc/containers/policy.json"))
"""The first one that exists is used."""
ACCEPT_ANYTHING = "insecureAcceptAnything"


class _Rule(msgspec.Struct, frozen=True):
    type: str = ""


Rules = tuple[_Rule, ...]


class SignaturePolicy(msgspec.Struct, frozen=True):
    """Podman's signature requirements for images."""

    default: Rules = (_Rule(ACCEPT_ANYTHING),)
    transports: Mapping[str, Mapping[str, Rules]] = {}

    def accepts_unsigned(self, reference: str) -> bool:
        """Return whether neither the registry nor the proxy requires a signature."""
        return all(
            each.type == ACCEPT_ANYTHING
            for name in (reference, PROXY_HOST)
            for each in self._rules(name)
        )

    def _rules(self, reference: str) -> Rules:
        scopes = self.transports.get("docker", {})
        fitting = [each for each in scopes if not each or matches_prefix(reference, each)]
        return scopes[max(fitting, key=len)] if fitting else self.default


def load_policy(files: Iterable[Path] = POLICY_FILES) -> SignaturePolicy:
    """Load the device's policy; a damaged file is left for Podman to report."""
    for file in files:
        try:
            return msgspec.json.decode(file.read_bytes(), type=SignaturePolicy)
        except FileNotFoundError:
            continue
        except (OSError, msgspec.MsgspecError, UnicodeError):
            break
    return SignaturePolicy()
