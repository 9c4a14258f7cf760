"""Rewrites the manifest settings that a message advises, for the user of a Compose file."""

import re

_ASSIGNMENT = re.compile(r"""(?<=[a-z_"]) = (?=["\[{0-9]|true\b|false\b)""")


def to_yaml(message: str) -> str:
    """Turn ``key = value`` into ``key: value``. TOML's inline values are then valid YAML."""
    return _ASSIGNMENT.sub(": ", message)
