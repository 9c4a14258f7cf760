"""The fallbacks and faults of the device itself, for its status report."""

from collections.abc import Callable

from edge.documents.voices import REPORTED_PROBLEMS_MAX
from edge.model import DeviceProblem
from edge.util.text_utils import to_single_line

TEXT_LENGTH_MAX = 500


class DeviceProblems:
    """At most one current problem of each kind. A restarted daemon detects them again."""

    def __init__(self) -> None:
        self._by_kind: dict[str, DeviceProblem] = {}
        self.on_change: Callable[[], None] = lambda: None

    def report(self, kind: str, summary: str, advice: str, *, is_limitation: bool = False) -> None:
        """Add or replace a problem. Each new text causes a report, so leave out running counts."""
        problem = DeviceProblem(
            kind=kind,
            summary=to_single_line(summary, TEXT_LENGTH_MAX),
            advice=to_single_line(advice, TEXT_LENGTH_MAX),
            is_limitation=is_limitation,
        )
        if self._by_kind.get(kind) != problem:
            self._by_kind[kind] = problem
            self.on_change()

    def resolve(self, kind: str) -> None:
        """Remove the problem of this kind, if there is one."""
        if self._by_kind.pop(kind, None) is not None:
            self.on_change()

    def current(self) -> tuple[DeviceProblem, ...]:
        """Return the problems, faults first."""
        ordered = sorted(self._by_kind.values(), key=lambda each: (each.is_limitation, each.kind))
        return tuple(ordered[:REPORTED_PROBLEMS_MAX])
