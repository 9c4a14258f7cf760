import re

import pytest

from edge.documents import Scope
from hub.api.hub_routes import ApiInfo
from hub.dashboard import console_links
from hub.dashboard.service import DashboardService
from tests.support import asgi, blob_hub, builders, offline_hub
from tests.support.deploy_keys import key_list

INFO = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")
SCOPES = {
    "operator": Scope(),
    "team": Scope(name="team"),
    "host": Scope(name="host", sites=("home",), host=True),
    "away": Scope(name="away", sites=("away",), host=True),
}


@pytest.fixture
def hub(tmp_path):
    with blob_hub.blob_hub(tmp_path, builders.Device("n1")) as hub:
        operators = tuple(builders.operator(name, scope=scope) for name, scope in SCOPES.items())
        assert not hub.submit(offline_hub.trust_for(hub.writer.identity, 2, operators=operators))
        assert not hub.submit(key_list(), builders.ROOT)
        assert not hub.submit(builders.deployment("web", scope="team"))
        yield hub


def test_actions_are_offered_within_the_scope(hub):
    keys = {name: builders.operator(name).key for name in (*SCOPES, "viewer")}
    ledger = hub.writer.state.ledger
    for action, target, expected in (
        ("restart", "web/web@n1", {"operator", "team"}),
        ("undo", "web", {"operator", "team"}),
        ("device-logs", "n1", {"operator"}),
        ("reboot", "n1", {"operator", "host"}),
        ("approve", "n1", {"operator", "team", "host"}),
    ):
        for name, key in keys.items():
            is_offered = console_links.is_in_scope(key, action, target, ledger)
            assert is_offered == (name in expected), (action, name)


def test_each_viewer_of_a_cached_page_gets_their_own_buttons(hub):
    DashboardService(hub.writer, hub.api, INFO)
    for name, expected in {"viewer": [], "team": ["logs"], "away": []}.items():
        headers = {"Authorization": hub.bearer(name), "Tutti_Console": "1"}
        page = hub.run(asgi.send_request(hub.api.app, "GET", "/deployments/web", **headers))
        assert page.status == 200
        assert re.findall(r"/do\?action=(\w+)&amp;target=web\"", page.body.decode()) == expected
