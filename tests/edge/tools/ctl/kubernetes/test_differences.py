"""Where Kubernetes and Tutti behave differently, the import makes up for it or reports it."""

import pytest

from edge import manifest
from edge.errors import ManifestError
from edge.rollout import order
from edge.util import crontab
from tests.support.kubernetes_objects import (
    CLAIM,
    HTTP,
    USES_CLAIM,
    container,
    cron_job,
    env,
    item,
    mounting,
    service,
    translate,
    workload,
)

SIDECAR = container("proxy", restartPolicy="Always")


def comments(result) -> str:
    lines = result.imported.manifest.splitlines()
    return " ".join(each for each in lines if each.startswith("#"))


def warnings(result) -> list[str]:
    return [each for each in result.imported.notices if each.startswith("warning:")]


def template(result):
    return manifest.parse(result.imported.manifest).workloads[0].template


@pytest.mark.parametrize(
    ("schedule", "policy", "deadline", "seconds"),
    [
        ("* * * * *", "Replace", None, 60),
        ("0 1,23 * * *", "Replace", None, 2 * 3600),
        ("0 2 * * mon,thu", "Replace", None, 3 * 86400),
        ("@monthly", "Replace", None, 7 * 86400),
        ("*/5 * * * *", "Replace", 9000, 300),
        ("*/5 * * * *", "Replace", 30, 30),
        ("* * * * *", "Allow", None, 3600),
        ("@daily", None, None, 86400),
        ("* * * * *", None, 9000, 9000),
    ],
)
def test_a_hung_run_does_not_end_the_schedule(schedule, policy, deadline, seconds):
    job = cron_job({"activeDeadlineSeconds": deadline}, schedule=schedule, concurrencyPolicy=policy)
    result = translate(job)
    assert template(result).run.timeout == seconds
    assert "timeout" in comments(result)
    assert ("`timeout`" in result.notices) == (seconds != deadline)


def test_a_cron_job_that_forbids_overlaps_needs_no_timeout():
    assert translate(cron_job(concurrencyPolicy="Forbid"))["web"]["run"]["timeout"] == "none"


def test_a_mistyped_concurrency_policy_is_refused():
    with pytest.raises(ManifestError, match="concurrencyPolicy"):
        translate(cron_job(concurrencyPolicy="forbid"))


@pytest.mark.parametrize(
    ("spec", "is_reported"),
    [
        ({}, True),
        ({"schedule": "@daily"}, True),
        ({"schedule": "*/5 * * * *"}, False),
        ({"timeZone": "Etc/UTC"}, False),
        ({"schedule": "TZ=Europe/Berlin 0 2 * * *"}, False),
    ],
)
def test_fixed_hours_without_a_time_zone_are_reported(spec, is_reported):
    result = translate(cron_job(**spec))
    assert ("`zone`" in result.notices, "zone" in comments(result)) == (is_reported, is_reported)


@pytest.mark.parametrize(
    ("schedule", "expected"),
    [
        ("0/15 * * * *", "0,15,30,45 * * * *"),
        ("59/5 1/12,5 * * *", "59 1,5,13 * * *"),
        ("0 0 ? JAN/6 1/2", "0 0 * 1,7 1,3,5"),
        ("0 0 */15 * 1", "0 0 1,16,31 * 1"),
    ],
)
def test_a_step_means_what_it_does_in_kubernetes(schedule, expected):
    run = template(translate(cron_job(schedule=schedule))).run
    assert crontab.read(run.at) == crontab.read(expected)._replace(
        is_hourly=crontab.read(run.at).is_hourly
    )


@pytest.mark.parametrize("schedule", ["@every 5m", "61/5 * * * *", "0 0 30 2 *", "0 0 * * x/2"])
def test_an_invalid_schedule_is_unresolved(schedule):
    (line,) = translate(cron_job(schedule=schedule), is_resolved=False).unresolved
    assert "run" in line


def test_an_init_container_after_a_native_sidecar_is_unresolved():
    translate(workload(pod={"initContainers": [container("migrate"), SIDECAR]}))
    late = workload(pod={"initContainers": [SIDECAR, container("migrate")]})
    (line,) = translate(late, is_resolved=False).unresolved
    assert "web-migrate" in line
    assert "web-proxy" in line


@pytest.mark.parametrize(
    ("user", "has_comment", "has_warning"),
    [
        ({"runAsUser": 1000}, True, True),
        ({"runAsNonRoot": True}, True, True),
        ({}, True, False),
        ({"runAsUser": 0}, False, False),
    ],
)
def test_capabilities_that_a_user_gains_are_reported(user, has_comment, has_warning):
    result = translate(workload(securityContext={"capabilities": {"add": ["NET_ADMIN"]}, **user}))
    assert ("`capabilities`" in comments(result)) == has_comment
    assert any("NET_ADMIN" in each for each in warnings(result)) == has_warning


@pytest.mark.parametrize("kind", ["NodePort", "LoadBalancer"])
def test_a_published_deployment_is_updated_without_downtime(kind):
    result = translate(workload(readinessProbe=HTTP), service(type=kind))
    assert not order.stops_first(template(result))


@pytest.mark.parametrize(
    "objects",
    [
        [workload()],
        [workload(readinessProbe=HTTP, spec={"strategy": {"type": "Recreate"}})],
        [workload(readinessProbe=HTTP, spec={"strategy": {"rollingUpdate": {"maxSurge": 0}}})],
        [workload(readinessProbe=HTTP, kind="StatefulSet")],
        [workload(readinessProbe=HTTP, pod={"initContainers": [SIDECAR]})],
        [mounting(USES_CLAIM, readinessProbe=HTTP), CLAIM],
    ],
)
def test_two_containers_overlap_only_where_that_is_safe(objects):
    assert translate(*objects, service(type="NodePort"))["web"].get("order") != "start-first"


@pytest.mark.parametrize(
    ("fields", "is_reported"),
    [
        ({"env": env(MQTT_HOST="mosquitto.mqtt")}, True),
        ({"args": ["--db=postgres://u@main.db:5432/x"]}, True),
        ({"env": env(A_HOST="web.ns", B_URL="https://example.com", C_HOST="nas.local")}, False),
        ({"env": env(A_URL="https://heise.de", FILE="app.conf")}, False),
    ],
)
def test_a_short_name_in_another_namespace_gets_a_warning(fields, is_reported):
    assert bool(warnings(translate(workload(**fields), service()))) == is_reported


def test_a_short_name_in_a_secret_is_not_printed():
    secret = item("Secret", "s", stringData={"URL": "amqp://u:pw@rabbit.queues/"})
    (line,) = warnings(translate(workload(envFrom=[{"secretRef": {"name": "s"}}]), secret))
    assert "rabbit" not in line


def test_a_script_that_reads_its_namespace_is_unresolved():
    path = "/var/run/secrets/kubernetes.io/serviceaccount/namespace"
    script = workload(command=["sh", "-c", f"nc db.$(cat {path}) 5432"])
    (line,) = translate(script, is_resolved=False).unresolved
    assert path in line


@pytest.mark.parametrize(("limit", "is_reported"), [(4, True), ("1500m", True), (1, False)])
def test_a_cpu_limit_that_excludes_small_devices_is_reported(limit, is_reported):
    result = translate(workload(resources={"limits": {"cpu": limit}}))
    assert ("`cpus`" in result.notices) == is_reported
