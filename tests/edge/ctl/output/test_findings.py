"""What was looked at, for people."""

from edge.ctl.output import findings


def test_advice_stands_under_what_it_is_for():
    """Whoever reads on a phone sees the whole command."""
    found = (
        findings.passed("broker", "answers"),
        findings.problem("hub", "does not answer", "start it"),
    )
    assert findings.count_problems(found) == 1
    assert findings.format_findings(found).split("\n") == [
        "✓ broker       answers",
        "✗ hub          does not answer",
        "               → start it",
    ]
