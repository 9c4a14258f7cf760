"""Reads Podman's image signature policy (containers-policy.json(5)).

Podman selects rules by the name that an image is pulled under, so a pull through the
registry proxy could bypass one. If a rule applies, Podman pulls directly instead.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path

import msgspec

from node.containers.runtime import HOST
from node.images.roads import fits

FILES = (
    Path.home() / ".config/containers/policy.json",
    Path("/etc/containers/policy.json"),
)
"""The first one that exists is used."""
OPEN = "insecureAcceptAnything"


class _Rule(msgspec.Struct, frozen=True):
    type: str = ""


Rules = tuple[_Rule, ...]


class Policy(msgspec.Struct, frozen=True):
    """Podman's signature requirements for images."""

    default: Rules = (_Rule(OPEN),)
    transports: Mapping[str, Mapping[str, Rules]] = {}

    def is_open(self, reference: str) -> bool:
        """Return whether neither the registry nor the proxy requires a signature."""
        return all(
            each.type == OPEN
            for name in (reference, HOST)
            for each in self._rules(name)
        )

    def _rules(self, reference: str) -> Rules:
        scopes = self.transports.get("docker", {})
        fitting = [each for each in scopes if not each or fits(reference, each)]
        return scopes[max(fitting, key=len)] if fitting else self.default


def read(files: Iterable[Path] = FILES) -> Policy:
    """Load the device's policy; a damaged file is left for Podman to report."""
    for file in files:
        try:
            return msgspec.json.decode(file.read_bytes(), type=Policy)
        except FileNotFoundError:
            continue
        except (OSError, msgspec.MsgspecError, UnicodeError):
            break
    return Policy()
