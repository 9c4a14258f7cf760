"""Every way to end has its number, and scripts may rely on it."""

import pytest

from edge.ctl.output import exits
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.errors import (
    ConfigError,
    KeyMissing,
    LabError,
    LabMissing,
    ManifestError,
    RequestError,
    TemporaryError,
    TrustError,
    Unreachable,
    WireError,
)


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (ConfigError("x"), 1),
        (ManifestError("x"), 1),
        (WireError("x"), 1),
        (LabError("x"), 1),
        (TemporaryError("the registry"), 1),
        (exits.not_found("x"), 3),
        (LabMissing("x"), 3),
        (RequestError(404, "unknown", "x"), 3),
        (RequestError(403, "not-authorised", "x"), 4),
        (RequestError(401, "not-authorised", "x"), 4),
        (TrustError("fingerprint", "x"), 4),
        (KeyMissing("x"), 4),
        (Unreachable("x"), 5),
        (CommandExit(ExitCode.ROLLOUT_FAILED, "x"), 6),
        (CommandExit(ExitCode.TIMED_OUT, "x"), 7),
        (RequestError(409, "conflict", "x"), 8),
        (RequestError(400, "malformed", "x"), 1),
        (RequestError(500, "broken", "x"), 1),
    ],
)
def test_an_error_ends_a_command_with_its_number(error, code):
    """The numbers are the issue's."""
    assert exits.exit_code_for(error) == code


def test_help_explains_every_number():
    """A person who sees `$? = 7` finds it."""
    told = exits.help_epilog()
    assert all(f"{code.value} {exits.DESCRIPTIONS[code]}" in told for code in ExitCode)


def test_an_address_that_was_just_typed_may_be_wrong():
    """No device plays on without a hub that was never there."""
    said = "check the address"
    with pytest.raises(CommandExit, match=said) as caught, exits.hint_if_unreachable():
        raise Unreachable("cannot reach https://127.0.0.1:9")
    assert caught.value.code is ExitCode.UNREACHABLE
