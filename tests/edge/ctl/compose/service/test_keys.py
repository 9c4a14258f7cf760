"""Each Compose key is translated, ignored with a notice, or rejected with advice."""

import pytest

from edge.ctl.compose.service import keys
from edge.errors import ManifestError
from tests.support.compose_files import conversion_notices, service


def test_key_tables_do_not_overlap():
    assert not keys.TRANSLATED_KEYS & keys.IGNORED_KEYS
    assert not keys.UNSUPPORTED_KEYS.keys() & (keys.TRANSLATED_KEYS | keys.IGNORED_KEYS)


def test_ignored_keys_share_one_notice():
    notices = conversion_notices("labels: {a: b}\ntty: true\nlogging: {driver: none}")
    assert notices == "ignored: labels, logging, tty"


def test_rejects_an_unknown_key_with_a_hint():
    with pytest.raises(ManifestError, match='key "enviroment": did you mean environment'):
        service("enviroment: {A: 1}")
    with pytest.raises(ManifestError, match="list the volumes under `volumes`"):
        service("volumes_from: [db]")


def test_ignores_dns_with_a_reason():
    assert "ignored: dns (web): containers use the device's DNS" in conversion_notices(
        "dns: 192.0.2.1"
    )


def test_reports_ignored_parts_of_translated_keys():
    notices = conversion_notices(
        "deploy: {placement: {constraints: [a]}, resources: {reservations: {cpus: 1}}}"
        "\nsecurity_opt: ['apparmor:unconfined', 'no-new-privileges:true']"
    )
    assert notices == (
        "ignored: deploy.placement, deploy.resources.reservations, security_opt apparmor:unconfined"
    )
