"""Lines are whole again, however they came."""

from edge.ctl.logs import lines
from edge.ctl.logs.lines import LineAssembler
from node.logs import messages
from node.logs.messages import LogChunk
from tests.support.logs import line

STAMP = b"1970-01-01T00:00:01.000000000+00:00"


def piece(*records: bytes, mark: str = "m") -> LogChunk:
    """Return a piece of one container."""
    packed = messages.compress(b"".join(records))
    return LogChunk(source="abc", slot="web/web.1", mark=mark, packed=packed)


def part(text: bytes, stream: bytes = b"stdout") -> bytes:
    """Return a record of a line that goes on."""
    return STAMP + b" " + stream + b" P " + text + b"\n"


def test_each_record_is_a_line():
    """With whose it is."""
    (found,) = LineAssembler("n1").add(piece(line(1, "one")))
    assert (found.node, found.slot, found.text) == ("n1", "web/web.1", b"one")
    assert found.at == 1_000_000_000


def test_parts_are_put_together_over_messages_and_connections():
    """Each of the two streams for itself."""
    device = LineAssembler("n1")
    assert device.add(piece(part(b"lo"), part(b"oops", b"stderr"))) == []
    assert [each.text for each in device.add(piece(line(2, "ng")))] == [b"long"]
    assert [(each.text, each.is_error) for each in device.flush()] == [(b"oops", True)]
    assert device.flush() == []


def test_a_line_without_an_end_is_cut():
    """Or it would fill the memory of whoever reads it."""
    many = piece(*[part(b"x" * 8192)] * 20)
    found = LineAssembler("n1").add(many)
    assert [len(each.text) for each in found] == [lines.LINE_MAX] * 2


def test_the_mark_of_each_source_is_kept():
    """A lost connection goes on from there."""
    device = LineAssembler("n1")
    device.add(piece(mark="here"))
    assert device.marks == {"abc": "here"}
