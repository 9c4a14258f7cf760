"""Converts cron expressions with names or macros to five numeric fields.

Only the numeric form is signed, because devices and hubs read no other form.
"""

import re

from edge.manifest import scalars
from edge.util import crontab

MACROS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_MONTHS = "january february march april may june july august september october november december"
_WEEKDAYS = "sunday monday tuesday wednesday thursday friday saturday"


def to_numeric(value: object) -> str:
    """Return a cron expression without names or macros; `crontab.read` checks the numbers."""
    text = " ".join(scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS).split())
    if text.lower() == "@reboot":
        advice = "a schedule needs a time; workloads without `run` start at every boot"
        raise scalars.invalid_value_error(
            text, f"{advice}, and run = {{}} runs once after a deploy"
        )
    if text.startswith("@"):
        if text.lower() not in MACROS:
            advice = f"write five cron fields, or one of {', '.join(MACROS)}"
            raise scalars.invalid_value_error(text, advice)
        return MACROS[text.lower()]
    words = text.split()
    if len(words) != len(crontab.FIELDS):
        return text
    *times, months, weekdays = words
    months = ",".join(_replace_names(part, _MONTHS, 1) for part in months.split(","))
    weekdays = ",".join(_replace_names(part, _WEEKDAYS, 0) for part in weekdays.split(","))
    return " ".join([*times, months, weekdays])


def _replace_names(part: str, names: str, start: int) -> str:
    """Replace the names in one value or range; ``start`` is the number of the first name."""
    span, slash, step = part.partition("/")
    if not re.search(r"[A-Za-z]", span):
        return part
    numbers = {
        spelling: number
        for number, name in enumerate(names.split(), start)
        for spelling in (name[:3], name)
    }
    words = span.lower().split("-", 1)
    if not all(word in numbers or word.isdecimal() for word in words):
        choices = ", ".join(name[:3] for name in names.split())
        raise scalars.invalid_value_error(part, f"write a number, or one of {choices}")
    bounds = [numbers[word] if word in numbers else int(word) for word in words]
    if bounds[0] and words[-1] in {"sun", "sunday"}:
        bounds[-1] = crontab.SUNDAY  # Sunday is both 0 and 7, and "fri-sun" needs the 7
    if bounds[0] > bounds[-1]:
        advice = 'a range cannot wrap around; write a list such as "sat-sun,mon" or "nov-dec,jan"'
        raise scalars.invalid_value_error(part, advice)
    return "-".join(map(str, bounds)) + slash + step
