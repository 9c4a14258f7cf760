"""A device derives egress rights and registry logins from stored signatures."""

import pytest
from msgspec.structs import replace

from edge import documents, envelope
from edge.documents import Scope
from edge.model import Health
from edge.registry import access
from edge.registry.access import RegistryAccess
from node.network import permissions
from tests.support import agents
from tests.support import builders as a
from tests.support.agents import agent, assigned, sealed_for

folder = agents.folder
__all__ = ["folder"]

BOBS = Scope(name="bobs", sites=("home",))
OPERATORS = (
    a.operator(),
    a.operator("bob", scope=BOBS),
    a.operator("host", scope=replace(BOBS, host=True)),
)


@pytest.fixture
def device(folder):
    """An agent that knows two operators of one scope, one of them with --host."""
    device = agent(folder)
    device.receive(envelope.bundle([a.signed(a.trusted(2, operators=OPERATORS))]))
    return device


def revision(signer, version=1, *, name="web", scope="bobs", port=7070):
    """Return a signed deployment whose probe names the device's loopback."""
    web = a.workload(sites=("home",), health=Health(tcp=f"localhost:{port}"))
    deployment = a.deployment(name, version, scope=scope, workloads=(web,))
    return a.signed(deployment, a.signing_key(signer))


@pytest.mark.parametrize(
    ("signer", "scope", "expected"),
    [
        ("bob", "bobs", False),
        ("host", "bobs", True),
        ("operator", "bobs", True),
        ("operator", "", True),
    ],
)
def test_host_access_follows_the_signer(folder, device, signer, scope, expected):
    """The document is accepted either way, and loads again after a restart."""
    assignment = assigned(device, a.place("web/web.1"))
    device.receive(envelope.bundle([revision(signer, scope=scope), assignment]))
    for running in (device, agent(folder)):
        (replica,) = running.replicas()
        assert permissions.egress_policy(running, replica).has_host_access is expected


@pytest.mark.parametrize(("old", "new"), [("bob", "host"), ("host", "bob")])
def test_a_running_revision_keeps_the_rights_of_its_own_signer(device, old, new):
    """A rollout must not give it the next signer's rights, or break its probe."""
    assignment = assigned(device, a.place("web/web.1"))
    device.receive(envelope.bundle([revision(old), assignment]))
    device.receive(envelope.bundle([revision(new, 2, port=7071)]))
    (replica,) = device.replicas()
    assert (replica.version, device.ledger.deployments["web"].version) == (1, 2)
    assert permissions.egress_policy(device, replica).has_host_access is (old == "host")


def test_a_scopes_login_does_not_override_the_fleets_for_other_images(device):
    """Otherwise a scope's wrong password would break everyone's pulls."""
    image = a.workload().image.reference
    fleets = RegistryAccess(registry=access.registry_of(image), username="fleet")
    scoped = RegistryAccess(registry=image, username="bob")
    owners, bobs = (
        sealed_for(
            device, access.login_secret_name(each.registry), access.encode_registry_access(each)
        )
        for each in (fleets, scoped)
    )
    bobs = documents.sign(replace(a.decode_unverified(bobs)[0], scope="bobs"), a.signing_key("bob"))
    device.receive(envelope.bundle([revision("bob"), owners, bobs]))
    assert permissions.registry_login_for_image(device, image) == scoped
    assert permissions.is_image_unprivileged(device, image)
    device.receive(envelope.bundle([revision("operator", name="till", scope="")]))
    assert permissions.registry_login_for_image(device, image) == fleets
    assert not permissions.is_image_unprivileged(device, image)
