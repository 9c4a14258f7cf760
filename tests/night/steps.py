"""The parts and subjects of the long suite, and the builders of their steps."""

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Part:
    """Steps that run one after another, independently of the other parts."""

    minutes: int
    """The budget on two idle cores. Split a part that takes more than 30."""
    summary: str
    steps: tuple[str, ...]
    guards: tuple[str, ...] = ()
    """The source files and folders whose changes call for this part."""


@dataclass(frozen=True, slots=True)
class Subject:
    """Related parts, which one name runs. No subject has the name of a part."""

    summary: str
    parts: Mapping[str, Part]


def integration(names: str) -> tuple[str]:
    """Return the step that runs all tests of some files in tests/integration."""
    files = (f"tests/integration/test_{name}.py" for name in names.split())
    return (f"integration-long {' '.join(files)}",)


def firmware(names: str) -> tuple[str]:
    """Return the step that runs all tests of some files in tests/firmware."""
    files = (f"tests/firmware/test_{name}.py" for name in names.split())
    return (f"_firmware {' '.join(files)}",)


def firmware_with(name: str, word: str) -> tuple[str]:
    """Return the step that runs the tests of a file in tests/firmware whose names have a word."""
    return (f"{firmware(name)[0]} -k {word}",)


def firmware_without(name: str, *words: str) -> tuple[str]:
    """Return the step that runs the tests which `firmware_with` leaves for these words."""
    selection = " and ".join(f"not {word}" for word in words)
    return firmware_with(name, f"\"'{selection}'\"")


def on_debian(release: int, name: str) -> tuple[str]:
    """Return the step that runs a file of tests/integration on one Debian release."""
    return (f"{integration(name)[0]} -k {DEBIAN_SELECTIONS[release]}",)


def stock(release: int | None, wanted: str) -> tuple[str]:
    """Return the step that runs some files of tests/stock, on one Debian release or on all."""
    others = (name for name in STOCK_FILES.split() if name not in wanted.split())
    ignored = (f"--ignore=tests/stock/test_{name}.py" for name in others)
    selection = f"-k {DEBIAN_SELECTIONS[release]} " if release else ""
    return (f"stock {selection}{' '.join(ignored)}",)


DEBIAN_SELECTIONS = {12: "bookworm", 13: "\"'not bookworm'\""}
STOCK_SYSTEM = "apparmor compose hub sandbox uninstall"
STOCK_NETWORK = "firewalls tunnel"
STOCK_FILES = (
    f"{STOCK_SYSTEM} {STOCK_NETWORK} first_fleet floating_address replication shipping"
    " proxy shutdown sick_device soak distribution_upgrade encryption"
)
