"""The hub's limits on deploy keys and read-only operators, through its HTTP API."""

import re

import pytest
from msgspec.structs import replace

from edge import envelope
from edge.errors import RequestError
from hub.api import openapi
from hub.api.routes import ROUTE_GROUPS
from tests.support import blob_hub, offline_hub
from tests.support import builders as a
from tests.support.blob_hub import layer, noise, push
from tests.support.deploy_keys import (
    CI,
    DB,
    LIFETIME,
    WEB,
    granted,
    image,
    key_list,
    release,
    with_support_key,
)

N1 = a.Device("n1")
GRANTED = granted()


@pytest.fixture
def hub(tmp_path):
    with blob_hub.blob_hub(tmp_path, N1) as hub:
        assert not hub.submit(key_list(), a.ROOT)
        for each in (GRANTED, a.deployment("other"), a.secret("shop/pw", N1)):
            assert not hub.submit(each)
        yield hub


def open_routes(hub, key, name):
    bearer, routes = hub.bearer(key), set()
    for group in ROUTE_GROUPS:
        for route in openapi.declared_routes(group).values():
            if route.access.needs_session:
                path = re.sub(r"{\w+}", "1", route.path.replace("{name}", name))
                if hub.ask(route.method, path, authorization=bearer).status != 403:
                    routes.add((route.method.lower(), route.path))
    return routes


def test_a_deploy_key_reads_only_its_own_deployments(hub):
    assert open_routes(hub, "ci", "other") == {("get", "/v1/documents")}
    assert ("get", "/v1/rollouts/{name}") in open_routes(hub, "ci", "shop")
    bearer = hub.bearer("ci")
    listed = envelope.unbundle(hub.ask("GET", "/v1/documents", authorization=bearer).body)
    assert listed == (a.signed(GRANTED),)
    assert hub.ask("GET", "/v1/rollouts/other?deployment=shop", authorization=bearer).status == 403


def test_a_read_only_operator_changes_nothing_and_reaches_no_device_or_image(hub):
    routes = open_routes(hub, "viewer", "n1")
    assert ("get", "/v1/nodes") in routes
    assert {method for method, _ in routes} == {"get"}
    assert not [route for _, route in routes if "calls" in route or "{digest}" in route]


def test_a_support_key_has_only_the_calls_beyond_a_read_only_operator(hub):
    assert not hub.submit(with_support_key(2), a.ROOT)
    calls = {("post", "/v1/nodes/{name}/calls"), ("get", "/v1/nodes/{name}/calls/{call}")}
    assert open_routes(hub, "helpdesk", "n1") == open_routes(hub, "viewer", "n1") | calls


def test_a_device_of_0_4_0_is_too_old_for_a_support_key(hub):
    async def report():
        offline_hub.report(hub.writer, N1, schemas=("12",))

    assert not hub.submit(with_support_key(2), a.ROOT)
    hub.run(report())
    for key, status in (("helpdesk", 409), ("operator", 400)):
        reply = hub.ask("POST", "/v1/nodes/n1/calls", authorization=hub.bearer(key))
        assert reply.status == status


@pytest.mark.parametrize("change", [{"is_removed": True}, {"expires_at": a.NOW - LIFETIME}])
def test_a_session_ends_with_its_key(hub, change):
    bearer = hub.bearer("ci")
    assert not hub.submit(key_list(2, **change), a.ROOT)
    assert hub.ask("GET", "/v1/rollouts/shop", authorization=bearer).status == 401


def test_a_second_release_cannot_make_an_untested_one_the_rollback_target(hub):
    first = release(GRANTED)
    assert not hub.submit(first, CI)
    assert hub.submit(release(first, fallback=first.version), CI) == "conflict"
    assert hub.submit(release(first, parent=a.digest(GRANTED)), CI) == "conflict"
    assert not hub.submit(release(first), CI)


@pytest.mark.parametrize("action", ["pause", "abort"])
def test_a_release_does_not_override_an_operator(hub, action):
    second = granted(2, fallback=1)
    assert not hub.submit(second)
    assert not hub.submit(a.control("shop", target=2, action=action))
    assert hub.submit(release(second), CI) == "conflict"


def test_an_image_may_be_promoted_from_another_repository(hub):
    """test_image_origin.py shows that devices run it only if its own repository has it."""
    promoted = replace(WEB.image, platforms=DB.image.platforms)
    assert not hub.submit(release(GRANTED, images={"web": promoted}), CI)


def test_a_release_cannot_name_another_workloads_image_on_the_hub(hub):
    private = image("db", "1", push(hub.operator(), layer(b"private")), on_hub=True)
    second = granted(2, workloads=(WEB, replace(DB, image=private)))
    assert not hub.submit(second)
    stolen = replace(WEB.image, platforms=private.platforms)
    assert hub.submit(release(second, images={"web": stolen}), CI) == "out-of-scope"


def test_a_key_releases_only_its_own_uploads_within_its_quota(hub):
    def on_hub(image_id):
        return image("web", image_id[-8:], image_id, on_hub=True)

    first, private = (push(hub.operator(), layer(each)) for each in (b"first", b"private"))
    second = granted(2, workloads=(replace(WEB, image=on_hub(first), deploy_key_uploads=True),))
    assert not hub.submit(second)
    ci = hub.operator("ci")
    assert hub.submit(release(second, images={"web": on_hub(private)}), CI) == "out-of-scope"
    with pytest.raises(RequestError):
        ci.fetch_index(private)
    with pytest.raises(RequestError):
        ci.upload_index(blob_hub.index_of(layer(b"private")))
    own = push(ci, layer(noise(1, 600_000)))
    assert not hub.submit(release(second, images={"web": on_hub(own)}), CI)
    with pytest.raises(RequestError) as refusal:
        push(ci, layer(noise(2, 600_000)))
    assert refusal.value.status == 507
    assert not hub.submit(key_list(2, quota=2 << 20), a.ROOT)
    assert push(ci, layer(noise(2, 600_000)))
