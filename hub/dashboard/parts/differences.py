"""The dashboard's table of changes between two revisions of a deployment."""

from msgspec import Struct

from edge.documents import Deployment
from edge.model import Workload
from edge.model.control_labels import SCALED_LABEL, STOPPED_LABEL
from edge.status import revision_diff
from edge.status.revision_diff import FieldDiff
from edge.util.text_utils import to_single_line

VALUE_MAX_CHARS = 120
CONTEXT_CHARS = 20
"""How many unchanged characters to show before the first difference in a long value."""
INTERNAL_PATHS = frozenset({f"prefer.{STOPPED_LABEL}", f"prefer.{SCALED_LABEL}"})
"""They record the settings that `edgectl stop` or `scale` replaced, which have their own rows."""


class DiffRow(Struct, frozen=True, kw_only=True):
    """A changed field of a workload; "" means that the value is not set."""

    workload: str
    field: str
    before: str
    after: str


def diff_rows(before: Deployment | None, after: Deployment) -> tuple[DiffRow, ...]:
    """Return the changes between two revisions, sorted by workload and field."""
    old = before.workloads_by_name if before else {}
    new = after.workloads_by_name
    names = sorted(old.keys() | new.keys())
    changes = {name: _changed_fields(old.get(name), new.get(name)) for name in names}
    return tuple(_shortened_row(name, field) for name in names for field in changes[name])


def _changed_fields(old: Workload | None, new: Workload | None) -> list[FieldDiff]:
    """Return a workload's changed fields, or all non-default ones if it was added or removed."""
    changed = revision_diff.diff_fields(old, new, is_verbatim=True)
    fields = [each for each in changed if each.path not in INTERNAL_PATHS]
    if (workload := old or new) is None or (old and new):
        return fields
    defaults = Workload(name=workload.name, image=workload.image)
    shown = {each.path for each in revision_diff.diff_fields(defaults, workload)} | {"image"}
    return [field for field in fields if field.path in shown]


def _shortened_row(workload: str, field: FieldDiff) -> DiffRow:
    """Return a diff row with long values truncated so that the changed part stays visible."""
    old = field.before
    new = field.after
    pairs = enumerate(zip(old, new, strict=False))
    common = next((at for at, (a, b) in pairs if a != b), min(len(old), len(new)))
    start = common - CONTEXT_CHARS if common > VALUE_MAX_CHARS // 2 else 0
    prefix = "…" if start else ""
    before, after = (
        to_single_line(f"{prefix}{value[start:]}" if value else "", at_most=VALUE_MAX_CHARS)
        for value in (old, new)
    )
    return DiffRow(workload=workload, field=field.path, before=before, after=after)
