"""The table of shapes: each promise holds for each shape, as a manifest and as a Compose file."""

import pytest

from tests.sim.shapes.cell import CommandError, open_cell
from tests.sim.shapes.columns import FORMATS, SHAPES
from tests.sim.shapes.rows import ROWS


@pytest.mark.parametrize("file_format", FORMATS)
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("row", ROWS)
def test_promise_is_kept_or_refused(row, shape, file_format) -> None:
    refusal = ROWS[row].refusals.get(shape)
    with open_cell(shape, file_format, has_quorum=ROWS[row].needs_quorum) as cell:
        if refusal is None:
            ROWS[row].check(cell)
            return
        with pytest.raises(CommandError) as caught:
            ROWS[row].check(cell)
        process = caught.value.process
        assert process.line.startswith(refusal.command)
        assert process.exit_code == refusal.exit_code
        assert refusal.mentions in process.error
        assert not cell.accepted_documents


@pytest.mark.long
@pytest.mark.parametrize("row", ROWS)
def test_row_fails_if_the_product_is_broken(monkeypatch, row) -> None:
    shape = next(each for each in ("site", *SHAPES) if each not in ROWS[row].refusals)
    monkeypatch.setattr(*ROWS[row].mutation)
    opened = open_cell(shape, "manifest", has_quorum=ROWS[row].needs_quorum)
    with pytest.raises(AssertionError), opened as cell:
        ROWS[row].check(cell)
