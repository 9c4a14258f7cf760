"""A Swarm stack file on two devices. The tests share one lab and run in order."""

from collections.abc import Iterator

import pytest

from tests.support import labs
from tests.support.labs import Lab, wait

pytestmark = pytest.mark.long
STACK = """
name: stack
x-server: &server
  image: {registry}/web:1
  init: true
  hostname: "{{{{.Node.Hostname}}}}"
  command: [sh, -c, 'echo "$$WHERE $$(hostname)" >/tmp/index.html; exec httpd -f -p 80 -h /tmp']
  environment: {{WHERE: "{{{{.Service.Name}}}} on {{{{.Node.Hostname}}}}"}}
services:
  web:
    <<: *server
    ports: ["8080:80"]
    deploy:
      placement: {{constraints: [node.role == manager, node.labels.zone == east]}}
      update_config: {{parallelism: 1, monitor: 1s, failure_action: rollback}}
  db:
    <<: *server
    volumes: ["data:/data"]
    ports: [{{target: 80, published: 8081, mode: host}}]
    deploy: {{placement: {{constraints: [node.hostname == {host}]}}}}
  agent:
    <<: *server
    ports: [{{target: 80, published: 8082, mode: host}}]
    deploy: {{mode: global}}
  migrate:
    <<: *server
    command: ["true"]
    deploy: {{mode: replicated-job}}
volumes: {{data: }}
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    with labs.lab(tmp_path_factory.mktemp("swarm"), "--nodes", "2") as lab:
        yield lab


def deploy(lab: Lab, host: str) -> None:
    (lab.folder / "stack.yaml").write_text(STACK.format(registry=lab.registry, host=host))
    lab.edgectl("deploy", "stack.yaml", "--yes")


def replicas(lab: Lab, workload: str) -> list[dict]:
    return [row for row in lab.rows("ps") if row["workload"].startswith(workload)]


def test_services_run_where_the_stack_file_says(lab):
    deploy(lab, "n2")
    assert lab.fetch("n2", port=8081) == "stack_db on n2 n2"
    assert lab.fetch("n1", port=8081) == ""
    for node in ("n1", "n2"):
        assert lab.fetch(node, port=8082) == f"stack_agent on {node} {node}"
        wait(lambda node=node: lab.fetch(node, port=8080).startswith("stack_web"), "the mesh")
    assert [row["state"] for row in replicas(lab, "migrate")] == ["done"]


def test_deploying_the_same_file_signs_no_revision(lab):
    deploy(lab, "n2")
    assert {row["revision"] for row in replicas(lab, "")} == {1}


def test_a_constraint_does_not_take_a_service_from_its_data(lab):
    deploy(lab, "n1")
    assert [row["node"] for row in replicas(lab, "db")] == ["n2"]


def test_a_service_without_a_volume_fails_over(lab):
    (lost,) = (row["node"] for row in replicas(lab, "web"))
    (other,) = {"n1", "n2"} - {lost}
    lab.lab("kill", lost)
    wait(
        lambda: lab.fetch(other, port=8080) == f"stack_web on {other} {other}",
        "a failover",
        within=120,
    )
