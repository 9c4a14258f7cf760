"""A device enforces the limits of a support key, even if the hub relays every frame."""

import msgspec
import pytest

from edge import documents
from edge.documents import KeySet
from edge.errors import TrustError
from edge.model import Run
from edge.remote import permission
from edge.remote.permission import RemoteCallTarget
from node.remote.handlers import HANDLERS
from tests.node.remote import call_ends
from tests.node.remote.call_ends import SLOT, start_call
from tests.support import builders as a
from tests.support import remote_commands
from tests.support.deploy_keys import CI, HELPDESK, LIFETIME, VIEWER, with_support_key

target = call_ends.target
dispatcher = call_ends.dispatcher

ALLOWED = {
    "log": {"slot": SLOT},
    "logs": {},
    "restart": {"slot": SLOT},
    "reboot": {"id": "0123456789abcdef"},
    "run": {"slot": SLOT},
}
NIGHTLY = a.workload(run=Run(at="0 3 * * *"))


def accept(ledger, document, *signers):
    ledger.record(a.trust.judge(documents.sign(document, *signers), ledger, a.NOW))


@pytest.fixture
def ledger():
    result = remote_commands.ledger()
    accept(result, with_support_key(), a.ROOT)
    return result


def verify(ledger, call, signer=HELPDESK, now=a.NOW):
    body = msgspec.json.encode(ALLOWED[call]).decode()
    command = msgspec.structs.replace(remote_commands.command(), call=call, body=body)
    keys = {"nonce": remote_commands.NONCE, "key": remote_commands.KEY}
    return permission.verify_signed_command(documents.sign(command, signer), ledger, now, **keys)


def is_allowed(command, workload=NIGHTLY):
    try:
        permission.require_authorised(
            command, RemoteCallTarget(deployment="web", workload=workload)
        )
    except TrustError:
        return False
    return True


async def test_refuses_every_other_call_and_option(target, dispatcher):
    accept(target.agent.ledger, with_support_key(), a.ROOT)
    forbidden = [
        *((name, {"slot": SLOT}) for name in sorted({*HANDLERS, "future"} - ALLOWED.keys())),
        ("restart", {**ALLOWED["restart"], "recreate": True}),
        ("reboot", {**ALLOWED["reboot"], "now": True}),
        ("run", {**ALLOWED["run"], "has_message": True}),
        ("run", {**ALLOWED["run"], "again": "web-1"}),
    ]
    for number, (name, body) in enumerate(forbidden):
        fields = {"call": name, "body": msgspec.json.encode(body).decode(), "number": number}
        caller = await start_call(target, dispatcher, HELPDESK, **fields)
        assert (await caller.wait_for_end()).reason == "not-authorised", (name, body)
    assert {each.kind for each in target.agent.journal.events} == {"refused"}
    assert not target.runtime.asked


@pytest.mark.parametrize("call", ALLOWED)
def test_only_a_valid_support_key_makes_the_allowed_calls(ledger, call):
    assert is_allowed(verify(ledger, call))
    for changes in ({"signer": VIEWER}, {"signer": CI}, {"now": a.NOW + LIFETIME}):
        with pytest.raises(TrustError):
            verify(ledger, call, **changes)


@pytest.mark.parametrize("run", [Run(), Run(called=True), Run(http=8080)])
def test_starts_no_job_without_a_schedule_but_reads_its_log(ledger, run):
    allowed = [
        e for e in ("run", "restart", "log") if is_allowed(verify(ledger, e), a.workload(run=run))
    ]
    assert allowed == ["log"]


@pytest.mark.parametrize("change", [{"is_removed": True}, {"quota": 0}, {"expires_at": a.NOW}])
def test_an_open_call_ends_with_the_keys_permission(ledger, change):
    command = verify(ledger, "log")
    accept(ledger, with_support_key(2, **change), a.ROOT)
    assert not is_allowed(permission.with_current_trust(command, ledger, a.NOW))


def test_a_key_that_only_a_former_root_key_listed_is_refused(ledger):
    new_root = a.signing_key("new root")
    accept(ledger, a.trusted(2, root=KeySet(keys=(new_root.public,))), a.ROOT, new_root)
    with pytest.raises(TrustError):
        verify(ledger, "log")
    accept(ledger, with_support_key(2), new_root)
    assert is_allowed(verify(ledger, "log"))
