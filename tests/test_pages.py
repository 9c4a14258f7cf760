"""The manifests, settings and commands in the documentation are valid as written."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

import hub.cli
import node.cli
from edge import manifest
from edge.card import networkfile, proxyfile
from edge.tools.ctl import main
from edge.tools.ctl.options import DefaultCommandGroup
from edge.tools.ctl.upgrade import upgrade_file
from hub import settings
from hub.alerts.notifications import receivers
from tests.support import manual
from tests.support.manual import FENCED_BLOCK

ROOT = Path(__file__).parent.parent
MANUAL = set(ROOT.glob("docs/**/*.md")) - set(ROOT.glob("docs/adr/*.md"))
PAGES = (
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "tests/soak/README.md",
    *sorted(MANUAL),
)
INLINE = re.compile(r"`((?:edgectl|edge-hub|edge-node) [^`]+)`")
OURS = ("edgectl", "edge-hub", "edge-node")
BEFORE = {"sudo", "./dev"}
WHOLE = 'name = "web"\n[workload.web]\nimage = "registry.example/web:1"\n'
"""The lines that complete an example of a single table."""
KNOWN_ISSUES = (ROOT / "docs/reference/known-issues.md").read_text()
ISSUE_ENTRY = re.compile(r"^### ([^\n]*)(.*?)(?=^#|\Z)", re.MULTILINE | re.DOTALL)
ISSUE_PART = re.compile(r"^\*\*([\w ]+):\*\* ", re.MULTILINE)


def blocks(*languages: str) -> Iterator[tuple[str, str]]:
    """Yield the location and text of each code block."""
    for page in PAGES:
        text = page.read_text()
        for found in FENCED_BLOCK.finditer(text):
            if found[1] in languages:
                line = text.count("\n", 0, found.start()) + 1
                yield f"{page.name}:{line}", found[2]


def commands() -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield the location and arguments of each documented Tutti command."""
    for place, text in blocks("", "sh"):
        for line in text.splitlines():
            for part in re.split(r" && | ; | \| ", line.split("  #")[0]):
                words = [word for word in part.split() if word not in BEFORE]
                if words and Path(words[0]).name in OURS:
                    _, *arguments = (word for word in shlex.split(part) if word not in BEFORE)
                    yield (place, (Path(words[0]).name, *arguments))
    for page in PAGES:
        for found in INLINE.findall(page.read_text()):
            words = re.sub(r"[\[\]]| …", "", found).split()
            yield page.name, tuple(words)


@pytest.mark.parametrize(("place", "text"), list(blocks("toml")))
def test_each_toml_example_parses(place: str, text: str) -> None:
    if "[ethernet]" in text:
        assert networkfile.parse(text)
        return
    if text.startswith("proxy = "):
        assert proxyfile.parse(text)
        return
    if text.startswith("# hub.toml"):
        assert settings.load({}, {}, text.encode()) != settings.Settings()
        return
    if text.startswith(("[system.", "packages = ")):
        assert upgrade_file.read_rollout(upgrade_file.parse(text, place))
        return
    if "[webhook." in text:
        assert receivers.parse_receivers(text.encode(), place)
        return
    if "name = " not in text.partition("[")[0]:
        missing = WHOLE if "[workload." not in text else WHOLE.partition("[")[0]
        text = missing + text
    if not any(f"{key} = " in text for key in ("image", "disk", "build")):
        text = text.replace("]\n", ']\nimage = "registry.example/web:1"\n', 1)
    assert manifest.parse(text, file=place).workloads


def split_short_options(option: str) -> tuple[str, ...]:
    """Return ``-i`` and ``-t`` of ``-it``."""
    is_combined = option[1:2] != "-" and len(option) > 2
    return tuple(f"-{each}" for each in option[1:]) if is_combined else (option,)


PARSERS = {"edge-hub": hub.cli.parser(), "edge-node": node.cli.parser()}


@pytest.mark.parametrize(("place", "words"), sorted(set(commands())))
def test_each_documented_command_and_option_exists(place: str, words: tuple[str, ...]) -> None:
    program, *rest = words
    ours = rest[: rest.index("--")] if "--" in rest else rest  # then another program's
    options = [word.partition("=")[0] for word in ours if word.startswith("-")]
    given = {each for word in options for each in split_short_options(word)} - {"-"}
    if program == "edgectl":
        assert given <= options_of_edgectl(rest)
        return
    parser = PARSERS[program]
    arguments = [*rest, "x", "x"]  # prose may leave out up to two required arguments
    assert set(parser.parse_known_args(arguments)[1]) <= {"x"}


def options_of_edgectl(words: list[str]) -> set[str]:
    """The options of the command that these words begin with."""
    command: click.Command = main.cli
    context = click.Context(command)
    known = {"--help"}
    for word in words:
        known |= {name for each in command.params for name in (*each.opts, *each.secondary_opts)}
        if isinstance(command, DefaultCommandGroup) and word not in command.commands:
            command = next(iter(command.commands.values()))
        if not isinstance(command, click.Group) or word.startswith("-") or word == "COMMAND":
            break
        found = command.get_command(context, word)
        assert found is not None, word
        command = found
    return known | {name for each in command.params for name in (*each.opts, *each.secondary_opts)}


@pytest.mark.parametrize("entry", [*ISSUE_ENTRY.finditer(KNOWN_ISSUES)], ids=lambda each: each[1])
def test_each_known_issue_has_a_symptom_a_cause_and_a_command(entry: re.Match[str]) -> None:
    """`test_each_documented_command_and_option_exists` checks the command itself."""
    before, *parts = ISSUE_PART.split(entry[2])
    assert not before.strip()
    labels = parts[::2]
    assert labels[:3] == ["Symptom", "Cause", "What to do"]
    assert labels[3:] in ([], ["To avoid it"])
    assert INLINE.search(parts[1::2][2])


def test_each_known_issue_has_a_heading() -> None:
    entries = ISSUE_ENTRY.findall(KNOWN_ISSUES)
    _, _, groups = ISSUE_ENTRY.sub("", KNOWN_ISSUES).partition("\n## ")
    assert entries
    assert not any(text.strip() for text in manual.sections(f"## {groups}").values())


def test_no_known_issue_is_dangerous() -> None:
    """Lost data, two copies and an exposed secret are fixed, not listed."""
    groups = re.findall(r"^## (.*)", KNOWN_ISSUES, re.MULTILINE)
    assert {"Can lose data", "Can run two copies", "Can expose a secret"}.isdisjoint(groups)
