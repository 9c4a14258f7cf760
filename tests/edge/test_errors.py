"""The exception hierarchy and the attributes of errors."""

import inspect

import pytest

from edge import errors

ALL = [each for _, each in inspect.getmembers(errors, inspect.isclass)]


@pytest.mark.parametrize("error", ALL)
def test_every_error_derives_from_edge_error(error):
    """Daemons rely on this to distinguish expected errors from bugs."""
    assert issubclass(error, errors.EdgeError)


@pytest.mark.parametrize("error", ALL)
def test_the_module_docstring_lists_every_error(error):
    assert f" {error.__name__} " in f"{errors.__doc__} ".replace("\n", " ")


def test_a_manifest_error_starts_with_file_and_line():
    error = errors.ManifestError("is no size", path="workload.web", file="a.toml", line=3)
    assert str(error) == "a.toml:3: workload.web: is no size"


def test_a_manifest_error_omits_unknown_parts():
    assert str(errors.ManifestError("is empty", file="a.toml")) == "a.toml: is empty"
    assert str(errors.ManifestError("is empty")) == "is empty"


def test_a_trust_error_has_a_reason_code():
    error = errors.TrustError("expired", "cannot use the key")
    assert (error.reason, str(error)) == ("expired", "cannot use the key")


def test_a_request_error_has_the_http_status():
    error = errors.RequestError(409, "conflict", "cannot deploy")
    assert (error.status, error.reason, str(error)) == (409, "conflict", "cannot deploy")


def test_a_temporary_error_has_a_retry_delay():
    assert errors.Unreachable("cannot reach it").retry_after == 1.0
    assert errors.RuntimeFailure("cannot pull", retry_after=9.0).retry_after == 9.0


@pytest.mark.parametrize("kind", [errors.WireError, errors.TrustError, errors.StoreError])
def test_permanent_errors_are_not_temporary_errors(kind):
    """Retry loops catch only `TemporaryError`."""
    assert not issubclass(kind, errors.TemporaryError)
