"""The files with credentials that a project may not send, even if they are in its own folder.

A pipeline often keeps them in the workspace that it has checked out.
"""

import os
from pathlib import Path

from edge.ctl.home import contexts
from edge.ctl.home.protected_variables import PASSPHRASE_VARIABLE

GIT_CONFIG = "/.git/config"
"""CI services store the repository's access token in this file."""


class ProtectedFiles:
    """Recognises edgectl's keys and sessions, its passphrase file and Git's settings."""

    def __init__(self) -> None:
        """Resolve the paths once, because a folder can have thousands of files."""
        home = contexts.home_folder()
        paths = (
            home / contexts.CONTEXTS_FOLDER,
            home / "pipelines",
            os.environ.get(PASSPHRASE_VARIABLE),
        )
        self._prefixes = tuple(f"{os.path.realpath(each)}/".lower() for each in paths if each)

    def __contains__(self, resolved: Path) -> bool:
        """Compare in lower case, as the file systems of macOS do."""
        name = str(resolved).lower()
        return name.endswith(GIT_CONFIG) or f"{name}/".startswith(self._prefixes)
