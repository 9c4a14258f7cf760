"""Host paths and content digest of a manifest's config files."""

import hashlib
from collections.abc import Iterable, Mapping


def config_file_host_paths(root: str, container: str, targets: Iterable[str]) -> dict[str, str]:
    """Map each config file's path in the container to its path on the host."""
    return {target: f"{root}/{container}/{number}" for number, target in enumerate(sorted(targets))}


def mount_host_paths(root: str, container: str, targets: Iterable[str]) -> dict[str, str]:
    """Map the container path of each read-only mount to its path on the host."""
    numbered = enumerate(sorted(targets))
    return {target: f"{root}/{container}/mount-{number}" for number, target in numbered}


def config_files_digest(texts: Mapping[str, str]) -> str:
    """Return the SHA-256 digest of a set of config files, or "" if it is empty."""
    hasher = hashlib.sha256()
    for target in sorted(texts):
        content = texts[target].encode()
        hasher.update(len(content).to_bytes(8) + content)
    return hasher.hexdigest() if texts else ""
