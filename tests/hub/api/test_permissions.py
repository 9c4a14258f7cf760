"""Who may use each route, as observed through the API."""

import re

import pytest
from msgspec.structs import replace

from edge.blobs import hub_client
from tests.support import blob_hub
from tests.support import builders as a
from tests.support.deploy_keys import WEB, granted, key_list

N1 = a.Device("n1")
EXPECTED = {
    "": ["GET /metrics"],
    "anyone operator device viewer ci-own ci-other ci-upload": [
        "GET /asyncapi.json",
        "GET /openapi.json",
        "GET /v1/challenge",
        "GET /v1/crl",
        "GET /v1/hub",
        "GET /v1/packages",
        "GET /v1/packages/{name}",
        "GET /v1/restricted-keys",
        "GET /v1/revocation",
        "GET /v1/trust",
        "POST /v1/documents",
        "POST /v1/sessions",
        "POST /v1/unlock",
    ],
    "operator": [
        "DELETE /v1/certificates/{name}",
        "DELETE /v1/nodes/{node}/lost-volumes/{deployment}/{volume}",
        "DELETE /v1/links/{name}",
        "DELETE /v1/series",
        "GET /v1/nodes/{name}/calls/{call}",
        "POST /v1/audit/exports",
        "POST /v1/broker/checks",
        "POST /v1/links",
        "POST /v1/nodes/{name}/calls",
        "POST /v1/reports",
        "POST /v1/sites/{name}/links",
        "POST /v1/sites/{name}/bundle",
        "PUT /v1/links/{name}/series",
        "PUT /v1/sites/{name}/time-zone",
    ],
    "operator ci-upload": [
        "POST /v1/blobs/query",
        "PUT /v1/blobs/{digest}",
        "PUT /v1/images/{digest}",
    ],
    "operator device": ["GET /v1/blobs/{digest}", "POST /v1/blobs/followers"],
    "operator device ci-upload": ["GET /v1/images/{digest}"],
    "operator viewer": [
        "GET /v1/alerts",
        "GET /v1/audit",
        "GET /v1/certificates",
        "GET /v1/costs",
        "GET /v1/counters",
        "GET /v1/deployments",
        "GET /v1/events",
        "GET /v1/hubs",
        "GET /v1/images",
        "GET /v1/integrations/revoked",
        "GET /v1/links",
        "GET /v1/neighbours",
        "GET /v1/inventory",
        "GET /v1/nodes",
        "GET /v1/nodes/{name}/telemetry",
        "GET /v1/series",
        "GET /v1/series/{id}/points",
        "GET /v1/series/{id}/totals",
        "GET /v1/telemetry",
        "GET /v1/time-zones",
        "GET /v1/upgrade",
        "GET /v1/vouchers",
    ],
    "operator viewer ci-own": [
        "GET /v1/deployments/{name}",
        "GET /v1/deployments/{name}/revisions",
        "GET /v1/deployments/{name}/revisions/{version}",
        "GET /v1/replicas",
        "GET /v1/rollouts/{name}",
    ],
    "operator viewer ci-own ci-other ci-upload": ["GET /v1/documents"],
}
"""The admitted callers → their routes.

A deploy key is ``ci-own`` for a deployment that names it and ``ci-other`` for another. It is
``ci-upload`` for that other deployment once a workload lets it upload.
"""


def admitted_callers(hub):
    paths = hub.ask("GET", "/openapi.json").json["paths"]
    admitted = {f"{method.upper()} {path}": [] for path in paths for method in paths[path]}

    def try_routes(caller, authorization, name="shop"):
        for route, callers in admitted.items():
            method, path = re.sub(r"{\w+}", "1", route.replace("{name}", name)).split()
            response = hub.ask(method, f"{path}?deployment={name}", authorization=authorization)
            reason = response.json["error"]["reason"] if response.status in {401, 403} else ""
            if reason not in {"no-session", "no-token", "out-of-scope"}:
                callers.append(caller)

    try_routes("anyone", "")
    try_routes("operator", hub.bearer())
    log_in = hub_client.device_login(N1.id, N1.sign.sign)
    try_routes("device", log_in(hub.device(N1), False))  # noqa: FBT003 - positional in `Login`
    try_routes("viewer", hub.bearer("viewer"))
    try_routes("ci-own", hub.bearer("ci"))
    try_routes("ci-other", hub.bearer("ci"), "other")
    assert not hub.submit(granted(2, workloads=(replace(WEB, deploy_key_uploads=True),)))
    try_routes("ci-upload", hub.bearer("ci"), "other")
    return {route: " ".join(callers) for route, callers in admitted.items()}


@pytest.mark.long
def test_each_route_admits_exactly_its_callers(tmp_path):
    with blob_hub.blob_hub(tmp_path, N1) as hub:
        assert not hub.submit(key_list(), a.ROOT)
        assert not hub.submit(granted())
        assert not hub.submit(a.deployment("other"))
        admitted = admitted_callers(hub)
    assert admitted == {route: callers for callers, routes in EXPECTED.items() for route in routes}
