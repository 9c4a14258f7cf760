"""The README's recording shows what the demo printed, and nothing about the machine."""

import xml.etree.ElementTree as ET

import pytest

from tests import demo_recording


def shown_text(picture):
    texts = ET.fromstring(picture).findall(".//{*}text")  # noqa: S314 - our own file
    return [each.text for each in texts]


def draw(*lines):
    return demo_recording.draw(list(demo_recording.lay_out((0.1, line) for line in lines)))


def test_output_is_shown_as_text_without_colour_codes():
    picture = draw("\033[1m$ cat <<< …\033[0m", "<h1>a & b</h1>")
    assert shown_text(picture)[1:] == ["$ cat <<< …", "<h1>a & b</h1>"]


def test_the_temporary_folder_is_hidden():
    assert shown_text(draw("in /scratch/tutti-demo-x_1/labs"))[1:] == ["in $DEMO/labs"]


def test_the_login_token_is_hidden():
    assert "c4uT" not in draw("dashboard  http://127.0.0.1:8440/enter/c4uT-k_o  (one-time login)")


@pytest.mark.parametrize("path", [demo_recording.ROOT, "/home/anna/.config"])
def test_any_other_local_path_is_refused(path):
    with pytest.raises(ValueError, match="path"):
        draw(f"reading {path}")


def test_the_committed_recording_includes_the_failover():
    rows = shown_text(demo_recording.PICTURE.read_text())
    assert any(row.startswith(demo_recording.STILL_ENDS_BEFORE) for row in rows)
