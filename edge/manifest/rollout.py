"""Parses and validates the ``[rollout]`` table into a `RolloutDraft`.

Settings that no fleet could follow are errors with a line number: waves that do not
grow or do not end with the whole fleet, a limit that allows no change, a window that
never opens, or old and new containers that need the same port.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Literal, get_args

from msgspec import structs

from edge.manifest import converters, cron, scalars, update_order
from edge.manifest.drafts import RolloutDraft, WaveDraft
from edge.manifest.fields import TomlTable, toml_keys_of_struct
from edge.manifest.scalars import invalid_value_error
from edge.model import Workload
from edge.rollout import order, strategies, windows
from edge.rollout.shapes import FAIL_ON_MAX, WHOLE, Limit, OnFailure, Order, Rollout, Wave, Window
from edge.rollout.strategies import Strategy, StrategyName
from edge.util import crontab
from edge.util.text_utils import join_truncated
from edge.util.units import DAY, format_exact_duration

WAVES_MAX = 32  # `edge.rollout.shapes.Rollout.waves`
MAX_ROLLOUT_COUNT = 10_000
HEALTHY_PERIOD_RANGE = (0.0, DAY)
PROGRESS_DEADLINE_RANGE = (1.0, 7 * DAY)
WINDOW_DURATION_RANGE = (windows.LASTS_MIN, windows.LASTS_MAX)
ROLLOUT_KEYS = {
    **toml_keys_of_struct(Rollout),
    "auto_promote": "waves advance automatically; on_failure sets what stops them",
    "batch_size": "write max_unavailable",
    "canary": 'write strategy = "canary" and waves = ["1", "100%"]',
    "max_parallel": "write max_unavailable",
    "max_surge": "write order and max_unavailable",
    "min_healthy_time": "write healthy_for",
    "parallelism": "write max_unavailable",
    "written_waves": "write waves",
}
MAINTENANCE_WINDOW_KEYS = {
    **toml_keys_of_struct(Window),
    "cron": "write opens",
    "duration": "write lasts",
    "schedule": "write opens",
    "start": "write opens",
    "templates": "write placeholders in the other keys",
    "timezone": "write zone",
    "values": "write [values] at the top level",
}
STRATEGIES: tuple[StrategyName, ...] = get_args(StrategyName)
ON_FAILURE_CHOICES: tuple[OnFailure, ...] = ("rollback", "pause")
ORDER_CHOICES: tuple[Order, ...] = ("auto", "start-first", "stop-first")
WAVES_BY_CHOICES: tuple[Literal["node", "site"], ...] = ("node", "site")
DEFAULT_SITE_WAVES = ("1", "100%")
KEEP_FOR_RANGE = (0.0, 7 * DAY)
DEFAULT_KEEP_FOR = 600.0
"""Seconds for which a blue-green rollout keeps the old replicas by default."""

DEFAULT_ROLLOUT = Rollout(strategy="rolling", waves=(Wave(share=WHOLE),))

_COUNT = re.compile(r"\d{1,5}", re.ASCII)
_SHARE = re.compile(r"(\d{1,3})(?:\.(\d{1,2}))?%", re.ASCII)
_WAVE_ADVICE = 'write a count "1", a share "10%" or a label "site=lab"'
_LIMIT_ADVICE = 'write a count, 1, or a share, "25%"'


def read_rollout(root: TomlTable, workloads: Sequence[Workload]) -> RolloutDraft | None:
    """Return the ``[rollout]`` table, None if absent and not implied; raise `ManifestError`."""
    if "rollout" not in root:
        if not any(e.site_needs or e.leader or e.order == "start-first" for e in workloads):
            return None
        root = TomlTable(content={"rollout": {}}, place=root.place)
    table = root.subtable("rollout", ROLLOUT_KEYS)
    name = table.read("strategy", scalars.choice_parser(STRATEGIES), DEFAULT_ROLLOUT.strategy)
    strategy = strategies.get_strategy(name)
    template = Rollout(
        strategy=name,
        waves=DEFAULT_ROLLOUT.waves,
        max_unavailable=_limit(table, strategy),
        group_by="site" if table.read("group_by", scalars.choice_parser(("site",)), "") else "",
        healthy_for=table.read_seconds(
            "healthy_for", HEALTHY_PERIOD_RANGE, DEFAULT_ROLLOUT.healthy_for
        ),
        progress_deadline=table.read_seconds(
            "progress_deadline", PROGRESS_DEADLINE_RANGE, DEFAULT_ROLLOUT.progress_deadline
        ),
        on_failure=table.read("on_failure", scalars.choice_parser(ON_FAILURE_CHOICES), "rollback"),
        order=table.read("order", scalars.choice_parser(ORDER_CHOICES), "auto"),
        window=read_window(table),
        keep_for=_keep_for(table, strategy),
    )
    _check_consistency(table, template)
    template = structs.replace(template, fail_on=_fail_on(table, template, workloads))
    for workload in workloads:
        update_order.check_workload_order(root, workload, template)
    _check_side_by_side(table, template, workloads)
    waves = _waves(table, strategy)
    if _has_site_waves(table, workloads):
        limit = template.max_unavailable
        template = with_site_defaults(template)
        if "max_unavailable" in table:
            template = structs.replace(template, max_unavailable=limit)
        if "waves" in table:
            template = structs.replace(template, written_waves=tuple(map(_format_wave, waves)))
        else:
            waves = tuple(map(parse_wave, template.written_waves))
    return RolloutDraft(template=template, waves=waves, line=table.place.line)


def with_site_defaults(rollout: Rollout) -> Rollout:
    """Return settings that update one site, then all in parallel, one device at a time in each."""
    is_limited = strategies.get_strategy(rollout.strategy).is_limited
    return structs.replace(
        rollout,
        waves_by="site",
        written_waves=DEFAULT_SITE_WAVES if is_limited else DEFAULT_SITE_WAVES[-1:],
        group_by="site" if is_limited else "",
        max_unavailable=Limit(share=WHOLE),
    )


def _has_site_waves(table: TomlTable, workloads: Iterable[Workload]) -> bool:
    dependant = next((each.name for each in workloads if each.site_needs), "")
    electing = next((each.name for each in workloads if each.leader), "")
    default = "site" if dependant or electing else "node"
    waves_by = table.read("waves_by", scalars.choice_parser(WAVES_BY_CHOICES), default)
    if default == "site" and waves_by == "node":
        why = f"{dependant} needs a workload on another device, which could be in a later wave"
        if electing:
            why = f"the leader of {electing} is updated last, and could be in the first wave"
        raise table.error(
            "waves_by", f'cannot use waves of devices: {why}; write waves_by = "site"'
        )
    return waves_by == "site"


def _format_wave(wave: WaveDraft) -> str:
    if wave.label:
        return "=".join(wave.label)
    return f"{wave.share / 100:g}%" if wave.share else str(wave.count)


def _fail_on(table: TomlTable, rollout: Rollout, workloads: Iterable[Workload]) -> tuple[str, ...]:
    """Return the alert rules in ``fail_on``; each must be able to fire within the bake time."""
    rules = {f"{e.name}/{name}": rule for e in workloads for name, rule in e.alerts.items()}
    names = table.read_list(
        "fail_on", lambda value: scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    )
    if len(names) > FAIL_ON_MAX:
        raise table.error("fail_on", f"cannot name {len(names)} rules: at most {FAIL_ON_MAX}")
    for index, name in enumerate(names):
        place = table.place.at("fail_on", index)
        rule = rules.get(name)
        if rule is None:
            known = f"one of {join_truncated(sorted(rules))}"
            advice = f"write {known}" if rules else "add it to a workload's `alerts` first"
            raise place.error(f"cannot find the alert rule {name!r} (WORKLOAD/RULE): {advice}")
        if rule.above is None and rule.below is None:
            problem = f"cannot fail on {name}: missing readings never fail a revision"
            raise place.error(f"{problem}; give the rule `above` or `below`")
        if rule.duration > rollout.healthy_for:
            duration, bake_time = map(format_exact_duration, (rule.duration, rollout.healthy_for))
            problem = f"cannot fail on {name}: its `for` ({duration}) exceeds the bake time"
            raise place.error(f"{problem} ({bake_time}); write a longer healthy_for")
    return names


def _keep_for(table: TomlTable, strategy: Strategy) -> float:
    if strategy.has_two_sets:
        return table.read_seconds("keep_for", KEEP_FOR_RANGE, DEFAULT_KEEP_FOR)
    if "keep_for" in table:
        raise table.error("keep_for", "cannot set a keep time: only a blue-green rollout has one")
    return DEFAULT_ROLLOUT.keep_for


def _limit(table: TomlTable, strategy: Strategy) -> Limit:
    if strategy.is_limited:
        return table.read("max_unavailable", parse_max_unavailable, DEFAULT_ROLLOUT.max_unavailable)
    kind = "an all-at-once rollout"
    if strategy.has_two_sets:
        kind = "a blue-green rollout, where the old set serves until the promote command"
    for key in ("max_unavailable", "group_by"):
        if key in table:
            advice = 'remove it, or write strategy = "rolling"'
            raise table.error(key, f"cannot use `{key}` in {kind}: {advice}")
    return Limit(share=WHOLE)


def parse_max_unavailable(value: object) -> Limit:
    """Parse ``max_unavailable``: a replica count, or a share such as ``"25%"``."""
    if isinstance(value, str) and (match := _SHARE.fullmatch(value)):
        return Limit(share=_share(match))
    if isinstance(value, str):
        raise invalid_value_error(value, _LIMIT_ADVICE)
    return Limit(count=scalars.int_parser(0, MAX_ROLLOUT_COUNT)(value))


def _waves(table: TomlTable, strategy: Strategy) -> tuple[WaveDraft, ...]:
    if "waves" not in table:
        return tuple(parse_wave(each) for each in strategy.waves)
    waves = table.read_list("waves", parse_wave)
    if len(waves) > WAVES_MAX:
        raise table.error("waves", f"cannot have {len(waves)} waves: at most 32")
    if not waves or not waves[-1].is_whole:
        advice = 'end with "100%", so that the last wave is the whole fleet'
        raise table.error("waves", f"cannot skip devices: {advice}")
    if len(waves) > 1 and not strategy.is_limited:
        raise table.error("waves", _waves_unsupported(strategy))
    if len(waves) == 1 < len(strategy.waves):
        problem = "cannot try it on a canary: there is no wave before the whole fleet"
        raise table.error("waves", f'{problem}; write waves = ["1", "100%"]')
    _check_waves_grow(table, waves)
    place = table.place.at("waves")
    return tuple(replace(wave, line=place.at(index).line) for index, wave in enumerate(waves))


def _waves_unsupported(strategy: Strategy) -> str:
    if strategy.has_two_sets:
        problem = "cannot use waves with blue-green: it starts a complete new set of replicas"
        advice = 'remove `waves`, or write strategy = "canary"'
        return f"{problem}, and one promote switches to all of it; {advice}"
    return 'cannot use waves with all-at-once: remove `waves`, or write strategy = "rolling"'


def parse_wave(value: object) -> WaveDraft:
    """Parse one wave; a bare number is a device count."""
    if scalars.is_integer(value):
        return WaveDraft(count=scalars.int_parser(1, MAX_ROLLOUT_COUNT)(value))
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    if _COUNT.fullmatch(text) and int(text):
        return WaveDraft(count=scalars.int_parser(1, MAX_ROLLOUT_COUNT)(int(text)))
    if match := _SHARE.fullmatch(text):
        return WaveDraft(share=_share(match))
    if "=" not in text:
        raise invalid_value_error(text, _WAVE_ADVICE)
    return WaveDraft(label=converters.parse_label(text))


def _share(match: re.Match[str]) -> int:
    share = int(match[1]) * 100 + int((match[2] or "").ljust(2, "0"))
    if not 0 < share <= WHOLE:
        raise invalid_value_error(match[0], "a share is from 0.01% to 100%")
    return share


def _check_waves_grow(table: TomlTable, waves: tuple[WaveDraft, ...]) -> None:
    """Raise for a wave that is not larger than an earlier one."""
    count = share = 0
    for index, step in enumerate(waves):
        place = table.place.at("waves", index)
        if (step.count and step.count <= count) or (step.share and step.share <= share):
            raise place.error("cannot shrink a wave: each must be larger than the one before it")
        if step.count and share:
            raise place.error("cannot use a count after a percentage wave: write counts first")
        count = step.count or count
        share = step.share or share


def read_window(table: TomlTable) -> Window | None:
    """Return the update window of a ``[rollout]`` table, None for always."""
    if "window" not in table:
        return None
    inner = table.subtable("window", MAINTENANCE_WINDOW_KEYS)
    for key, example in (("opens", '"0 2 * * *"'), ("lasts", '"2h"')):
        if key not in inner:
            raise inner.place.error(f"cannot use a window without `{key}`: write {key} = {example}")
    window = Window(
        opens=inner.read("opens", _opens, ""),
        lasts=inner.read_seconds("lasts", WINDOW_DURATION_RANGE),
        zone=inner.read("zone", parse_time_zone, "UTC"),
        spread=inner.read_seconds("spread", (0.0, windows.LASTS_MAX)),
    )
    if reason := windows.problem(window):
        raise inner.error("spread", f"cannot use this window: {reason}")
    return window


def _opens(value: object) -> str:
    """Return a cron expression in its numeric form."""
    text = cron.to_numeric(value)
    if crontab.read(text).is_never:
        raise invalid_value_error(value, "the window never opens: that date does not exist")
    return text


def parse_time_zone(value: object) -> str:
    """Return the name of a time zone that this machine knows."""
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    if windows.is_machine_local_zone(text):
        problem = "this time zone differs from device to device"
        raise invalid_value_error(text, f'{problem}, write a time zone such as "Europe/Berlin"')
    if not windows.is_zone(text):
        raise invalid_value_error(text, 'no such time zone, write one such as "Europe/Berlin"')
    return text


def _check_consistency(table: TomlTable, template: Rollout) -> None:
    if template.healthy_for >= template.progress_deadline:
        key = "healthy_for" if "healthy_for" in table else "progress_deadline"
        times = f"{template.healthy_for:g} s within {template.progress_deadline:g} s"
        advice = "write a longer progress_deadline or a shorter healthy_for"
        raise table.error(key, f"cannot be healthy for {times}: {advice}")
    if template.order == "stop-first" and template.max_unavailable == Limit():
        problem = "cannot stop the old copy first with max_unavailable = 0"
        advice = 'write order = "start-first", or a max_unavailable of 1'
        raise table.error("max_unavailable", f"{problem}: {advice}")


def _check_side_by_side(table: TomlTable, template: Rollout, workloads: Iterable[Workload]) -> None:
    """Raise if old and new replicas must run side by side but would conflict."""
    is_blue_green = strategies.get_strategy(template.strategy).has_two_sets
    for workload in workloads:
        if workload.reload and is_blue_green:
            problem = f"cannot reload files of {workload.name} in two sets of replicas (blue-green)"
            advice = 'old replicas would get the new files too; remove `reload`, or write "canary"'
            raise table.error("strategy", f"{problem}: {advice}")
        if workload.can_delay_updates and is_blue_green:
            problem = f"cannot let {workload.name} delay a blue-green rollout: you time its switch"
            raise table.error("strategy", f'{problem}; remove `busy.updates`, or write "canary"')
        inherits_start_first = template.order == "start-first" and not workload.order
        if workload.disk and workload.volumes and inherits_start_first:
            problem = f"cannot start a new VM of {workload.name} beside the old one"
            why = f"the VM that has disk {workload.volumes[0].source} attached must stop first"
            raise table.error("order", f'{problem}: {why}; write order = "auto"')
        why = order.clash(workload, template)
        if why and is_blue_green:
            raise table.error(*_blue_green_error(workload, template, why))
        other_remedy = ""
        if order.stops_only_for_ports(workload):
            other_remedy = f', or order = "start-first" in [workload.{workload.name}]'
        if why and inherits_start_first:
            problem = f"cannot start a new replica of {workload.name} beside the old one"
            raise table.error("order", f'{problem}: {why}; write order = "auto"{other_remedy}')
        if why and template.max_unavailable == Limit():
            problem = f"cannot replace {workload.name} when none may be unavailable"
            advice = "the old replica must stop first; write max_unavailable = 1"
            raise table.error("max_unavailable", f"{problem}: {why}, so {advice}{other_remedy}")


def _blue_green_error(workload: Workload, template: Rollout, why: str) -> tuple[str, str]:
    """Return the key and message for a workload that cannot run blue-green."""
    problem = f"cannot run two sets of {workload.name}: {why}"
    if template.order == "stop-first":
        advice = 'remove order = "stop-first", or write strategy = "rolling"'
        return "order", f"{problem}; {advice}"
    advice = 'write strategy = "canary" or "rolling" instead of "blue-green"'
    if not workload.needs_voters and not (workload.disk and workload.volumes):
        advice += ', or order = "start-first" if two replicas can share that resource'
    return "strategy", f"{problem}; {advice}"
