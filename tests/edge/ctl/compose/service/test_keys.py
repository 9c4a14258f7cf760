"""Each key is taken, left out and said, or refused with what to write instead."""

import pytest

from edge.ctl.compose.service import keys
from edge.errors import ManifestError
from tests.support.composed import remarks, service


def test_a_key_has_one_fate():
    """In none of the tables twice."""
    assert not keys.TRANSLATED_KEYS & keys.IGNORED_KEYS
    assert not keys.UNSUPPORTED_KEYS.keys() & (keys.TRANSLATED_KEYS | keys.IGNORED_KEYS)


def test_what_is_left_out_is_said_in_one_line():
    """Nobody reads twenty."""
    told = remarks("labels: {a: b}\ntty: true\nlogging: {driver: none}")
    assert told == "ignored: labels, logging, tty"


def test_an_unknown_key_is_refused_with_the_one_that_is_meant():
    """A typing error is no key of a later version."""
    with pytest.raises(ManifestError, match='key "enviroment": did you mean environment'):
        service("enviroment: {A: 1}")
    with pytest.raises(ManifestError, match="list the volumes under `volumes`"):
        service("volumes_from: [db]")


def test_a_name_server_is_left_out_with_the_reason():
    """Another one would not know the other services."""
    assert "ignored: dns (web): containers use the device's DNS" in remarks("dns: 192.0.2.1")


def test_what_is_left_of_a_key_that_is_taken_is_said_as_well():
    """A place that somebody asked for, above all."""
    told = remarks(
        "deploy: {placement: {constraints: [a]}, resources: {reservations: {cpus: 1}}}"
        "\nsecurity_opt: ['apparmor:unconfined', 'no-new-privileges:true']"
    )
    assert told == (
        "ignored: deploy.placement, deploy.resources.reservations, security_opt apparmor:unconfined"
    )
