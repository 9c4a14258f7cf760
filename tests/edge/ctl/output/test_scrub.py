"""Nothing that was planted comes through."""

import json

import msgspec
import pytest

from edge.ctl.output import bundle_fields, scrub
from edge.ctl.output.scrub import REMOVED
from edge.model import Health
from tests.support import builders

PLANTED = "hunter2"


@pytest.mark.parametrize(
    "said",
    [
        "password=hunter2",
        "DB_PASSWORD: 'hunter2 and more'",
        '{"api_key": "hunter2"}',
        "run --password hunter2 now",
        "mysql --db-password=hunter2",
        "https://anna:hunter2@registry.example/v2",
        "postgres://hunter2@db/x",
        "Authorization: Bearer hunter2",
        "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----",
        "-----BEGIN OPENSSH PRIVATE KEY-----\nhunter2",
        "whsec_hunter2",
        "proxy http://anna:a/b@hunter2@proxy.example:3128 refuses",
        "cannot post to https://hooks.example/services/T1/hunter2: 404",
        'Get "https://r.example/v2/web/blobs/1?X-Amz-Signature=hunter2": timeout',
        "a token: eyJhunter2.eyJhunter2.hunter2",
    ],
)
def test_what_looks_like_a_secret_goes(said: str) -> None:
    """Wherever it stands."""
    assert PLANTED not in scrub.redact(said)
    assert PLANTED not in json.dumps(scrub.select({"a": [said]}, {"a": scrub.keep}))
    assert REMOVED in scrub.redact(said)


@pytest.mark.parametrize(
    "said",
    [
        "n1 is dead, and nobody else runs web/web.1",
        "secret web/token is sealed for no device",
        "cannot pull registry.example/web:1: 404 at https://registry.example/v2/",
        "edgectl token create --uses 20",
        "initializing source docker://r.example:5000/web@sha256:ab: not found",
    ],
)
def test_other_sentences_stay(said: str) -> None:
    """Or the report would help nobody."""
    assert scrub.redact(said) == said


def test_a_deployment_keeps_its_shape_and_none_of_its_values() -> None:
    """Nobody knows which value or argument is a password."""
    workload = builders.workload(
        env={"GREETING": PLANTED},
        command=("serve", f"-p{PLANTED}"),
        entrypoint=(f"mysql -p{PLANTED}",),
        health=Health(http=f"http://a:{PLANTED}@:80/{PLANTED}?k={PLANTED}"),
    )
    selected = scrub.select(msgspec.to_builtins(workload), bundle_fields.WORKLOAD)
    assert PLANTED not in json.dumps(selected)
    assert selected["env"] == {"GREETING": REMOVED}
    assert selected["command"] == ["serve", REMOVED]
    assert selected["health"]["http"] == f"http://:80/{REMOVED}"


def test_a_message_does_not_quote_what_was_removed_elsewhere() -> None:
    """A command written as one word comes back in the reason why it cannot start."""
    command = f"mysql -p{PLANTED}"
    workload = builders.workload("database", command=(command,), env={"A": "database"})
    quoted = scrub.removed_values(msgspec.to_builtins(workload), bundle_fields.WORKLOAD)
    reason = scrub.select(f"database: cannot start {command}", scrub.MessageRule(), quoted)
    assert reason == f"database: cannot start {REMOVED}"


@pytest.mark.parametrize("rule", [scrub.keep, scrub.MessageRule(), {"name": scrub.keep}])
def test_a_field_that_grew_into_an_object_is_removed(rule: scrub.Rule) -> None:
    """A newer device may send more under a name that is allowed."""
    assert PLANTED not in json.dumps(scrub.select([{"output": PLANTED}], rule))


def test_a_label_that_is_named_like_a_secret_is_removed() -> None:
    """Labels are filled into variables."""
    labels = {"api-token": PLANTED, "role": "till"}
    expected = {"api-token": REMOVED, "role": "till"}
    assert scrub.select(labels, bundle_fields.PLAIN_MAPPING) == expected
