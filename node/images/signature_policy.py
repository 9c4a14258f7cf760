"""Reads Podman's image signature policy."""

from collections.abc import Iterable, Mapping
from pathlib import Path

import msgspec

from edge.util import decoding
from node.containers.runtime import PROXY_HOST
from node.images import pull_route

POLICY_FILES = (
    Path.home() / ".config/containers/policy.json",
    Path("/etc/containers/policy.json"),
    Path("/usr/share/containers/policy.json"),  # since Podman 6
)
"""Podman's image signature policy files. The first one that exists is used."""
ACCEPT_ANYTHING_POLICY = "insecureAcceptAnything"


class _Rule(msgspec.Struct, frozen=True):
    type: str = ""


SignaturePolicyRules = tuple[_Rule, ...]


class SignaturePolicy(msgspec.Struct, frozen=True):
    """Podman's signature requirements for images (containers-policy.json(5)).

    Podman selects rules by the name that an image is pulled under, so a pull through the
    registry proxy could bypass one. If a rule applies, Podman pulls directly instead.
    """

    default: SignaturePolicyRules = (_Rule(ACCEPT_ANYTHING_POLICY),)
    transports: Mapping[str, Mapping[str, SignaturePolicyRules]] = {}

    def accepts_unsigned(self, reference: str) -> bool:
        """Return whether Podman's policy allows pulling this image without a signature.

        That must hold both for the registry's name and for the local proxy's.
        """
        rules = (*self._rules(reference), *self._rules(PROXY_HOST))
        return all(each.type == ACCEPT_ANYTHING_POLICY for each in rules)

    def _rules(self, reference: str) -> SignaturePolicyRules:
        scopes = self.transports.get("docker", {})
        fitting = [e for e in scopes if not e or pull_route.image_matches_prefix(reference, e)]
        return scopes[max(fitting, key=len)] if fitting else self.default


def load_signature_policy(files: Iterable[Path] = POLICY_FILES) -> SignaturePolicy:
    """Load Podman's image signature policy; a damaged file is left for Podman to report."""
    for file in files:
        try:
            return msgspec.json.decode(file.read_bytes(), type=SignaturePolicy)
        except FileNotFoundError:
            continue
        except (OSError, *decoding.DECODE_ERRORS):
            break
    return SignaturePolicy()
