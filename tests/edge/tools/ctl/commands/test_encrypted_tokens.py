"""Join tokens for encrypted devices, against a real hub in this process."""

from pathlib import Path

import pytest

from edge import joinfile
from edge.errors import ConfigError
from edge.tools.ctl.output.exits import ExitCode
from tests.support import scripted_site

pytestmark = pytest.mark.slow
site = scripted_site.site
CREATE = "token create --site shop --file join.toml"
ENCRYPTED = {"tutti.encrypted": "true"}


def token_labels(file="join.toml"):
    return joinfile.voucher(joinfile.parse(Path(file).read_text())).labels


@pytest.mark.parametrize(
    ("options", "labels"),
    [
        ("", {}),
        ("--no-encrypt", {}),
        ("--encrypt", ENCRYPTED),
        ("--encrypt --boot-offline", ENCRYPTED | {"tutti.unlock-neighbour": "any"}),
        (
            "--encrypt --boot-offline-with pi --unlock-from-anywhere",
            ENCRYPTED | {"tutti.unlock-neighbour": "pi", "tutti.unlock-hub": "anywhere"},
        ),
    ],
)
def test_the_options_become_labels_of_the_token(site, options, labels):
    assert site.run(f"{CREATE} {options}") == ExitCode.OK
    assert token_labels() == labels
    assert ("encrypt = true" in Path("join.toml").read_text()) == bool(labels)


@pytest.mark.parametrize(
    "options",
    [
        "--boot-offline",
        "--no-encrypt --unlock-from-anywhere",
        "--encrypt --boot-offline --boot-offline-with pi",
        "--encrypt --boot-offline-with any",
    ],
)
def test_contradictory_options_create_no_token(site, options):
    assert site.run(f"{CREATE} {options}") == ExitCode.USAGE
    assert not Path("join.toml").exists()


def test_editing_the_join_file_cannot_turn_encryption_off(site):
    site.run(f"{CREATE} --encrypt")
    with pytest.raises(ConfigError, match="encrypt"):
        joinfile.parse(Path("join.toml").read_text().replace("encrypt = true", ""))
