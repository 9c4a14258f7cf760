"""The ``[rollout]`` table: defaults by strategy, waves, windows, contradictions."""

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import manifest
from edge.errors import ManifestError
from edge.manifest import RolloutDraft, WaveDraft
from edge.rollout.shapes import WHOLE, Limit, Window

ALL = WaveDraft(share=WHOLE)
HEAD = 'name = "web"\n[workload.web]\nimage = "h:1/web:1"\n'
NIGHT = 'window = { opens = "0 2 * * *", lasts = "2h" }'
LINE = 5
"""The line number of the first field."""


def rollout(*fields: str, workload: str = "") -> RolloutDraft:
    """Return the rollout with these lines."""
    lines = "\n".join(fields)
    result = manifest.parse(f"{HEAD}{workload}[rollout]\n{lines}\n", file="web.toml")
    assert result.rollout is not None
    return result.rollout


def refusal(*fields: str, workload: str = "") -> ManifestError:
    """Return the error of a rollout with these lines."""
    with pytest.raises(ManifestError, match="cannot ") as caught:
        rollout(*fields, workload=workload)
    return caught.value


def test_empty_table_is_a_rolling_update() -> None:
    result = rollout()
    assert result.waves == (ALL,)
    assert result.template.strategy == "rolling"
    assert result.template.max_unavailable == Limit(count=1)


def test_canary_defaults_to_one_device_first() -> None:
    assert rollout('strategy = "canary"').waves == (WaveDraft(count=1), ALL)


def test_all_at_once_has_no_limit() -> None:
    result = rollout('strategy = "all-at-once"', 'waves = ["100%"]')
    assert result.waves == (ALL,)
    assert result.template.max_unavailable == Limit(share=WHOLE)


def test_parses_every_field() -> None:
    result = rollout(
        'strategy = "canary"',
        'waves = [1, "site=lab", "3", "role=test", "2.5%", "50%", "100%"]',
        'max_unavailable = "25%"',
        'group_by = "site"',
        'healthy_for = "30s"',
        'progress_deadline = "5m"',
        'on_failure = "pause"',
        'order = "stop-first"',
        'window = { opens = " 0  2 * * 1-5", lasts = "2h", zone = "Europe/Berlin",'
        ' spread = "20m" }',
    )
    assert result.waves == (
        WaveDraft(count=1),
        WaveDraft(label=("site", "lab")),
        WaveDraft(count=3),
        WaveDraft(label=("role", "test")),
        WaveDraft(share=250),
        WaveDraft(share=5000),
        ALL,
    )
    template = result.template
    assert (template.max_unavailable, template.group_by) == (Limit(share=2500), "site")
    assert (template.healthy_for, template.progress_deadline) == (30.0, 300.0)
    assert (template.on_failure, template.order) == ("pause", "stop-first")
    assert template.window == Window(
        opens="0 2 * * 1-5", lasts=7200.0, zone="Europe/Berlin", spread=1200.0
    )


@pytest.mark.parametrize(
    ("waves", "path", "problem"),
    [
        ("[]", "waves", "the last wave is the whole fleet"),
        ('["1", "50%"]', "waves", 'end with "100%"'),
        ('["100%", "1"]', "waves", 'end with "100%"'),
        ('["2", "1", "100%"]', "waves[1]", "cannot shrink"),
        ('["site=a", "20%", "10%", "100%"]', "waves[2]", "cannot shrink"),
        ('["10%", "3", "100%"]', "waves[1]", "write counts first"),
        ('["1", "1", "100%"]', "waves[1]", 'cannot have "1" twice'),
        ('["0", "100%"]', "waves[0]", 'write a count "1", a share "10%"'),
        ('["half", "100%"]', "waves[0]", 'a label "site=lab"'),
        ('["0%", "100%"]', "waves[0]", "a share is from 0.01% to 100%"),
        ('["101%", "100%"]', "waves[0]", "a share is from 0.01% to 100%"),
        ('["Site lab=1", "100%"]', "waves[0]", "write a label such as"),
        ("[true]", "waves[0]", "write text in quotes"),
        ('"100%"', "waves", "write a list"),
        (str([*range(1, 33), "100%"]), "waves", "at most 32"),
    ],
)
def test_rejects_invalid_waves(waves: str, path: str, problem: str) -> None:
    error = refusal(f"waves = {waves}")
    assert (error.path, error.line) == (f"rollout.{path}", LINE)
    assert problem in error.problem


@pytest.mark.parametrize(
    ("field", "key", "problem"),
    [
        ('strategy = "waves"', "strategy", "write one of"),
        ('keep_for = "1h"', "keep_for", "only a blue-green rollout has one"),
        ("max_unavailable = -1", "max_unavailable", "must be from 0 to 10000"),
        ('max_unavailable = "1"', "max_unavailable", "write a count, 1, or a share"),
        ('max_unavailable = "0%"', "max_unavailable", "from 0.01% to 100%"),
        ('group_by = "label"', "group_by", 'write one of "site"'),
        ('on_failure = "stop"', "on_failure", "write one of"),
        ('healthy_for = "11m"', "healthy_for", "shorter healthy_for"),
        ('progress_deadline = "5s"', "progress_deadline", "longer progress_deadline"),
        ("max_parallel = 2", "max_parallel", "write max_unavailable"),
        ("wave = []", "wave", "did you mean waves?"),
    ],
)
def test_invalid_field_has_its_line(field: str, key: str, problem: str) -> None:
    error = refusal(field)
    assert str(error).startswith(f"web.toml:{LINE}: rollout.{key}: cannot ")
    assert problem in error.problem


@pytest.mark.parametrize(
    ("field", "key", "problem"),
    [
        ('waves = ["1", "100%"]', "waves", 'write strategy = "rolling"'),
        ("max_unavailable = 1", "max_unavailable", 'write strategy = "rolling"'),
        ('group_by = "site"', "group_by", 'write strategy = "rolling"'),
    ],
)
def test_all_at_once_rejects_limits(field: str, key: str, problem: str) -> None:
    error = refusal('strategy = "all-at-once"', field)
    assert (error.path, error.line) == (f"rollout.{key}", LINE + 1)
    assert problem in error.problem


def test_blue_green_defaults_and_keep_for() -> None:
    port = 'ports = ["8080:80"]\n'
    result = rollout('strategy = "blue-green"', workload=port)
    assert result.waves == (ALL,)
    assert result.template.max_unavailable == Limit(share=WHOLE)
    assert result.template.keep_for == 600.0
    kept = rollout('strategy = "blue-green"', 'keep_for = "2h"', 'waves = ["100%"]')
    assert kept.template.keep_for == 7200.0


@pytest.mark.parametrize(
    ("field", "key", "problem"),
    [
        ('waves = ["1", "100%"]', "waves", "one promote switches to all of it"),
        ("max_unavailable = 1", "max_unavailable", "the old set serves until"),
        ('group_by = "site"', "group_by", "the old set serves until the promote"),
        ('keep_for = "-1s"', "keep_for", "cannot "),
        ('order = "stop-first"', "order", "the manifest sets the order to stop-first"),
    ],
)
def test_blue_green_rejects_limits(field: str, key: str, problem: str) -> None:
    error = refusal('strategy = "blue-green"', field)
    assert str(error).startswith(f"web.toml:{LINE + 1}: rollout.{key}: cannot ")
    assert problem in error.problem


@pytest.mark.parametrize(
    ("workload", "problem"),
    [
        ('failover = "strict"\n', "strict failover allows only one running copy"),
        ('network = "host"\n', "both would listen on the host's network"),
        ('volumes = ["files:/data"]\n', "both would write to volume files"),
        ('devices = ["/dev/video0"]\n', "both would use /dev/video0"),
    ],
)
def test_blue_green_rejects_exclusive_resources(workload: str, problem: str) -> None:
    error = refusal('strategy = "blue-green"', workload=workload)
    assert (error.path, error.line) == ("rollout.strategy", LINE + 1)
    assert f"cannot run two sets of web: {problem}; write strategy" in error.problem
    vouched = ('strategy = "blue-green"', 'order = "start-first"')
    if "strict" in workload:
        assert "strict" in refusal(*vouched, workload=workload).problem
    else:
        assert rollout(*vouched, workload=workload).template.order == "start-first"


def test_canary_needs_its_own_wave() -> None:
    error = refusal('strategy = "canary"', 'waves = ["100%"]')
    assert error.problem == (
        "cannot try it on a canary: there is no wave before the whole fleet; write"
        ' waves = ["1", "100%"]'
    )


def test_rejects_stop_first_with_zero_max_unavailable() -> None:
    error = refusal('order = "stop-first"', "max_unavailable = 0")
    assert (error.path, error.line) == ("rollout.max_unavailable", LINE + 1)
    assert "cannot stop the old copy first" in error.problem
    assert rollout("max_unavailable = 0").template.max_unavailable == Limit()


@pytest.mark.parametrize(
    ("workload", "problem"),
    [
        ('ports = ["8080:80"]\n', "host port 8080 can have only one listener"),
        ('failover = "strict"\n', "strict failover allows only one running copy"),
    ],
)
def test_rejects_explicit_start_first_with_exclusive_resources(workload: str, problem: str) -> None:
    error = refusal('order = "start-first"', workload=workload)
    assert (error.path, error.line) == ("rollout.order", LINE + 1)
    assert problem in error.problem
    assert rollout(workload=workload).template.order == "auto"


def test_rejects_zero_max_unavailable_if_a_replica_must_stop_first() -> None:
    port = 'ports = ["8080:80"]\n'
    error = refusal("max_unavailable = 0", workload=port)
    assert (error.path, error.line) == ("rollout.max_unavailable", LINE + 1)
    assert "cannot replace web when none may be unavailable" in error.problem
    assert "host port 8080 can have only one listener" in error.problem


def test_window_needs_only_opens_and_lasts() -> None:
    assert rollout(NIGHT).template.window == Window(opens="0 2 * * *", lasts=7200.0)


@pytest.mark.parametrize(
    ("fields", "key", "problem"),
    [
        ('lasts = "2h"', "", 'write opens = "0 2 * * *"'),
        ('opens = "0 2 * * *"', "", 'write lasts = "2h"'),
        ('opens = "0 0 30 2 *", lasts = "2h"', ".opens", "never opens"),
        ('opens = "0 2 * *", lasts = "2h"', ".opens", "it has 4 fields"),
        ('opens = "0 25 * * *", lasts = "2h"', ".opens", "cannot use the hour '25'"),
        ('opens = "0 2 * * *", lasts = "1s"', ".lasts", "must be from 60"),
        ('opens = "0 2 * * *", lasts = "1h", zone = "Mars/Base"', ".zone", "no such time zone"),
        ('opens = "0 2 * * *", lasts = "1h", zone = "localtime"', ".zone", "differs"),
        ('opens = "0 2 * * *", lasts = "1h", zone = "posixrules"', ".zone", "differs"),
        (
            'opens = "0 2 * * *", lasts = "1h", spread = "1h"',
            ".spread",
            "must be shorter than what the window lasts",
        ),
        ('cron = "0 2 * * *"', ".cron", "write opens"),
    ],
)
def test_rejects_an_invalid_window(fields: str, key: str, problem: str) -> None:
    error = refusal(f"window = {{ {fields} }}")
    assert (error.path, error.line) == (f"rollout.window{key}", LINE)
    assert problem in error.problem


WAVES = st.one_of(
    st.integers(1, 99).map(str),
    st.integers(1, 100).map("{}%".format),
    st.sampled_from(["site=a", "site=b", "role=x"]),
)


@given(st.lists(WAVES, max_size=6))
def test_accepted_waves_always_grow(written: list[str]) -> None:
    texts = ", ".join(f'"{each}"' for each in written)
    waves: tuple[WaveDraft, ...] = (ALL,)
    with contextlib.suppress(ManifestError):
        waves = rollout(f"waves = [{texts}]").waves
    shares = [each.share for each in waves if each.share]
    counts = [each.count for each in waves if each.count]
    assert waves[-1] == ALL
    assert shares == sorted(set(shares))
    assert counts == sorted(set(counts))
