"""The ``--from`` option of the commands that read files of a backup or a restore point."""

import re
from contextlib import suppress
from datetime import date

import click

from edge.tools.ctl.options import LOCAL_TIME_PARAM, ParsedParam
from edge.tools.ctl.volumes.rows import ID_LENGTH
from edge.tools.ctl.volumes.version_choice import VersionId, When


def parse_version(text: str) -> VersionId | When:
    if re.fullmatch(f"[0-9a-f]{{{ID_LENGTH}}}", text):
        return VersionId(text)
    if text == "latest":
        return "latest"
    if text == "yesterday":
        return "yesterday"
    with suppress(ValueError):
        return date.fromisoformat(text)
    try:
        return LOCAL_TIME_PARAM.convert(text, None, None)
    except click.BadParameter as error:
        advice = "or use latest, yesterday, or an ID from `edgectl volumes browse`"
        raise click.BadParameter(f"{error.message}; {advice}") from None


version_option = click.option(
    "--from",
    "version",
    type=ParsedParam("version", parse_version),
    metavar="ID|TIME",
    help="Read a backup or restore point: its ID, latest, or the last one until a time such as "
    "yesterday, 3h, 2027-01-31 or 2027-01-31T14:00, in the site's time zone.",
)
