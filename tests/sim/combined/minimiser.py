"""Shortens a failing script for as long as it breaks the same rule."""

from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from tests.sim.combined import manifests, scenario
from tests.sim.combined.failures import rule_of
from tests.sim.combined.script import Command, Script, Step, save

MAX_REPLAYS = 25
FAILED_SCRIPTS = Path(__file__).parents[3] / "build" / "sim-failures"
ESSENTIAL_KEYS = {"name", "workload", "image", "env", "health", "run"}


def save_failure(name: str, script: Script, problems: Sequence[str], max_replays: int) -> str:
    """Minimise and save a script if it has problems. Return its path, or ""."""
    if not problems:
        return ""
    FAILED_SCRIPTS.mkdir(parents=True, exist_ok=True)
    path = FAILED_SCRIPTS / f"{name.replace('/', '_')}.jsonl"
    save(minimise(script, partial(_breaks_rule, rule_of(problems[0])), max_replays), path)
    return str(path)


def minimise(script: Script, fails: Callable[[Script], bool], max_replays: int) -> Script:
    """Leave out steps, workloads and settings. The remaining steps keep their times."""
    for simplify in list(_simplifications(script)):
        simpler = simplify(script)
        if max_replays and simpler != script:
            max_replays -= 1
            if fails(simpler):
                script = simpler
    return script


def _breaks_rule(rule: str, script: Script) -> bool:
    try:
        return rule in map(rule_of, scenario.play(script).problems)
    except Exception:  # noqa: BLE001 - another failure must not hide the one that is minimised
        return False


def _simplifications(script: Script) -> Iterator[Callable[[Script], Script]]:
    yield partial(replace, ends_with_power_cut=False)
    for step in reversed(script.steps):
        yield partial(_without_step, step)
    paths: set[tuple[str, ...]] = set()
    for table in _manifests(script):
        paths |= {(key,) for key in table}
        for name, workload in table["workload"].items():
            paths |= {("workload", name), *(("workload", "*", key) for key in workload)}
    for path in sorted(paths, key=lambda each: (len(each), each)):
        if path[-1] not in ESSENTIAL_KEYS:
            yield partial(_without_key, path)


def _manifests(script: Script) -> list[manifests.Table]:
    return [each.manifest for each in script.steps if isinstance(each, Command) and each.manifest]


def _without_step(step: Step, script: Script) -> Script:
    return replace(script, steps=tuple(each for each in script.steps if each is not step))


def _without_key(path: tuple[str, ...], script: Script) -> Script:
    """Remove a key from all manifests, unless that makes one invalid."""
    simpler = deepcopy(script)
    tables = _manifests(simpler)
    for key in path[:-1]:
        tables = [value for each in tables for name, value in each.items() if key in {name, "*"}]
    for table in tables:
        table.pop(path[-1], None)
    return simpler if all(map(manifests.parse, _manifests(simpler))) else script
