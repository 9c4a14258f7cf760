"""Progress output without a terminal."""

import pytest

from edge.ctl.output import progress_bar


def test_prints_each_kind_of_step_once(capsys: pytest.CaptureFixture[str]) -> None:
    with progress_bar.show_progress("building") as report:
        report("unpacking bash", 0.1)
        report("unpacking zsh", 0.2)
        report("packing", 0.9)
        report("", 1.0)
    assert capsys.readouterr().err == "unpacking bash\npacking\n"
