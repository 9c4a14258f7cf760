"""The interface of the ways to install a release: A/B slots, or folders beside a package."""

from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from edge.documents.upgrades import Release


class Installed(Struct, frozen=True, kw_only=True):
    """What is installed on the device."""

    system: str
    architecture: str
    running: Release | None
    """None if apt or pip installed the running release."""
    is_on_trial: bool = False
    is_commit_final: bool = False
    """Whether the system on trial has a later Debian release, so no revert can follow a commit."""
    revert_problem: str = ""
    """Why the device can never go back to the other release, or ""."""
    has_failed_trial: bool = False
    """Whether the boot loader has given up on the other release."""
    capacity: int = 0
    """The size of the largest root file system that fits; 0 if there is no such limit."""
    floor: int = 0
    """The number of the newest upgrade when the device's first card was built."""


class Installer(Protocol):
    """Switches between releases. Its methods block, and raise `EdgeError` or `OSError`.

    Power may be cut at any point in any method, and the device must still start one of the two
    releases. Every method can be called again after that.
    """

    @property
    def reboots(self) -> bool:
        """Return whether `activate` and `roll_back` reboot, so that the caller must exit."""

    def inspect(self) -> Installed:
        """Return what is installed now."""

    def stage(self, release: Release, blobs: Mapping[str, Path]) -> None:
        """Write a release beside the running one, and verify what was written.

        ``blobs`` are untrusted files, by blob name. Nothing starts the release yet.
        """

    def stage_previous(self) -> Release | None:
        """Verify the release that ran before this one, and make it the staged release."""

    def activate(self, deadline: float) -> None:
        """Start the staged release on trial. It must roll back even if the updater dies."""

    def find_fault(self, pid: int) -> str:
        """Return a fault that ends the trial at once, such as a crash loop, or "".

        ``pid`` is the process that wrote the health snapshot, or 0 if it shows a regression.
        """

    def self_test(self) -> None:
        """Raise unless the release on trial can start a container and run its own updater."""

    def commit(self) -> None:
        """Make the running release permanent."""

    def roll_back(self) -> None:
        """End the trial, and start the old release."""
