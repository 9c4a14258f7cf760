"""The systemd units are as closed as docs/systemd.md says, line by line."""

import re
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from node.boot import firstboot, network_config

ROOT = Path(__file__).parent.parent
UNITS = {
    "edge-hub.service": ROOT / "hub/systemd/edge-hub.service",
    "edge-node.service": ROOT / "node/systemd/edge-node.service",
    "edge-guard.service": ROOT / "node/systemd/edge-guard.service",
    "edge-leave.service": ROOT / "node/systemd/edge-leave.service",
}

# Exposure on systemd's scale, 0 (closed) to 10 (open), as version 252 counts it.
HIGHEST_EXPOSURE = {
    "edge-hub.service": 2.0,
    "edge-node.service": 2.3,
    "edge-guard.service": 1.0,
    "edge-leave.service": 0.9,
}

IMAGE = ROOT / "firmware-images/common/tree/usr/lib/systemd/system"
"""Units that only an image has; the running system is asked in tests/firmware."""
HIGHEST_IN_IMAGE = {
    "edge-boot-ok.service": 2.2,
    "edge-console.service": 1.7,
    "edge-firstboot.service": 1.6,
    "edge-wifi@.service": 2.7,
}
PROGRAM = re.compile(r"^(ExecStart|ExecStop)=-?/(opt/tutti|sbin|usr/lib/tutti)/.*$", re.MULTILINE)
"""A command that the machine of this test need not have."""

# The page's tables: | `Directive=value` | exposure without it | …
ROW = re.compile(r"^\| `(?P<line>[A-Za-z]+=[^`]*)` \| (?P<without>\d+\.\d) \|", re.MULTILINE)


def exposures(texts: Mapping[str, str], folder: Path) -> dict[str, float]:
    """What systemd-analyze makes of units with these texts, all asked at once."""
    units = {key: folder / f"u{number}.service" for number, key in enumerate(texts)}
    for key, unit in units.items():
        unit.write_text(texts[key])
    told = subprocess.run(
        ["systemd-analyze", "security", "--offline=true", "--no-pager", *units.values()],
        capture_output=True,
        check=True,
        env={"PATH": "/usr/bin:/bin", "LC_ALL": "C.UTF-8"},
        text=True,
    ).stdout
    found = dict(re.findall(r"Overall exposure level for (\S+): (\d+\.\d)", told))
    assert found.keys() == {unit.name for unit in units.values()}, told
    return {key: float(found[unit.name]) for key, unit in units.items()}


def rows(name: str) -> list[tuple[str, float]]:
    """The lines of this unit that docs/systemd.md prices."""
    page = (ROOT / "docs/systemd.md").read_text()
    section = page.split(f"## {name}", 1)[1].split("\n## ", 1)[0]
    return [(row["line"], float(row["without"])) for row in ROW.finditer(section)]


def without(line: str, text: str) -> str:
    """The unit's text less one line."""
    assert text.count(f"\n{line}\n") == 1, f"cannot find {line!r} once in the unit"
    return text.replace(f"\n{line}\n", "\n")


def too_open(units: Mapping[str, Path], highest: Mapping[str, float], to: Path) -> set[str]:
    """Names of the units that are more open than they may be."""
    found = exposures({name: path.read_text() for name, path in units.items()}, to)
    return {name for name, exposure in found.items() if exposure > highest[name]}


def test_every_unit_stays_closed(tmp_path: Path) -> None:
    """A directive that gets lost is noticed here and not by an attacker."""
    assert too_open(UNITS, HIGHEST_EXPOSURE, tmp_path) == set()


@pytest.mark.parametrize("name", UNITS)
def test_the_page_prices_each_line_as_systemd_does(name: str, tmp_path: Path) -> None:
    """What the page says a line is worth was measured, and still holds."""
    text, told = UNITS[name].read_text(), dict(rows(name))
    assert told
    assert exposures({line: without(line, text) for line in told}, tmp_path) == told


@pytest.mark.parametrize("name", UNITS)
def test_the_page_prices_every_line_that_counts(name: str, tmp_path: Path) -> None:
    """A line that is worth something is on the page."""
    text = UNITS[name].read_text()
    service = text.split("[Service]", 1)[1].split("[Install]", 1)[0]
    lines = set(re.findall(r"^(?!ExecStart)[A-Z]\w+=.*$", service, re.MULTILINE))
    silent = lines - {line for line, _ in rows(name)}
    texts = {line: without(line, text) for line in silent}
    found = exposures({"": text, **texts}, tmp_path)
    assert {line for line, it in found.items() if it != found[""]} == set()


def test_every_unit_of_an_image_stays_closed(tmp_path: Path) -> None:
    """Seen without building one."""
    units = {name: IMAGE / name for name in HIGHEST_IN_IMAGE}
    assert too_open(units, HIGHEST_IN_IMAGE, tmp_path) == set()


@pytest.mark.parametrize(
    "unit",
    [*UNITS.values(), *(IMAGE / name for name in HIGHEST_IN_IMAGE)],
    ids=lambda path: path.name,
)
def test_no_unit_leaves_a_core_dump(unit: Path) -> None:
    """It would hold keys and opened secrets, on a disk where nobody looks for them."""
    assert "\nLimitCORE=0\n" in unit.read_text()


@pytest.mark.parametrize(
    "unit",
    [*UNITS.values(), *(IMAGE / name for name in HIGHEST_IN_IMAGE)],
    ids=lambda path: path.name,
)
def test_every_unit_makes_run_read_only(unit: Path) -> None:
    """The exposure score ignores this; `./dev debian-test` tries it under systemd."""
    text = unit.read_text()
    assert "\nReadOnlyPaths=/run\n" in text
    writable = " ".join(re.findall(r"^ReadWritePaths=(.*)", text, re.MULTILINE)).split()
    protected = Path("/run/systemd/system")
    assert not any(protected.is_relative_to(path.lstrip("-")) for path in writable)


def test_first_boot_may_write_all_its_files() -> None:
    """Each is in a directory that is writable for the unit, and exists before it."""
    unit = (IMAGE / "edge-firstboot.service").read_text()
    (line,) = re.findall(r"^ReadWritePaths=(.*)", unit, re.MULTILINE)
    tmpfiles = (IMAGE.parents[1] / "tmpfiles.d/tutti.conf").read_text()
    assert all(f"d {directory} " in tmpfiles for directory in line.split())
    names = (
        *(network_config.ETHERNET_FILE, network_config.TIMESYNCD_FILE, network_config.WIFI_FILE),
        *(network_config.REGISTRIES_FILE, network_config.NODE_SETTINGS_FILE),
    )
    for path in (*(Path("/run", name) for name in names), Path("/", firstboot.CARD_STATUS_FILE)):
        assert any(path.is_relative_to(directory) for directory in line.split())


def test_systemd_understands_every_line_of_a_device(tmp_path: Path) -> None:
    """A word it does not know is a warning in a log that nobody reads."""
    folders = (IMAGE, ROOT / "node/systemd")
    found = [path for each in folders for path in each.glob("**/*") if path.is_file()]
    for path in found:
        folder = tmp_path / path.parent.relative_to(
            next(each for each in folders if path.is_relative_to(each))
        )
        folder.mkdir(exist_ok=True)
        content = PROGRAM.sub(r"\1=/bin/true", path.read_text())
        # A template is looked at as one of its instances.
        (folder / path.name.replace("@.", "@wlan0.")).write_text(content)
    units = sorted(str(each) for each in tmp_path.glob("*.*") if each.is_file())
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *units],
        capture_output=True,
        check=False,
        env={"PATH": "/usr/bin:/bin", "LC_ALL": "C.UTF-8", "SYSTEMD_UNIT_PATH": f"{tmp_path}:"},
        text=True,
    )
    ours = [line for line in done.stderr.splitlines() if str(tmp_path) in line]
    assert (ours, done.returncode) == ([], 0), done.stderr


def test_a_slow_board_has_time_to_start() -> None:
    """Systemd's 90 s end a daemon that loads its programs while all others do."""
    assert "\nTimeoutStartSec=15min\n" in UNITS["edge-node.service"].read_text()
