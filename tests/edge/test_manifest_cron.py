"""Cron names and macros become the numeric form that every release can read."""

import pytest

from edge import manifest
from edge.errors import ManifestError
from edge.manifest import cron
from edge.util import crontab

HEAD = 'name = "a"\n[workload.a]\nimage = "registry.example/a:1"\n'


@pytest.mark.parametrize(
    ("written", "numeric"),
    [
        ("0  2 * * 1-5", "0 2 * * 1-5"),
        ("0 2 * JAN-Mar,december mon-fri/2", "0 2 * 1-3,12 1-5/2"),
        ("0 2 * * fri-sun", "0 2 * * 5-7"),
        ("0 2 * * 6-Sunday", "0 2 * * 6-7"),
        ("0 2 * * sun-thu,sat", "0 2 * * 0-4,6"),
        ("0 2 * * sun-sun", "0 2 * * 0-0"),
        ("0 2 * */2 sun", "0 2 * */2 0"),
        (" @Weekly ", "0 0 * * 0"),
    ],
)
def test_names_become_numbers(written, numeric):
    assert cron.to_numeric(written) == numeric


@pytest.mark.parametrize("macro", cron.MACROS)
def test_jobs_hours_and_windows_get_the_numeric_form(macro):
    period = f'{{ opens = "{macro}", lasts = "10m" }}'
    job = manifest.parse(f'{HEAD}run = {{ at = "{macro}" }}').workloads[0].template
    service = manifest.parse(f"{HEAD}hours = {period}\n[rollout]\nwindow = {period}")
    hours, window = service.workloads[0].template.hours, service.rollout.template.window
    assert job.run.at == hours.opens == window.opens
    assert not crontab.read(job.run.at).is_never


@pytest.mark.parametrize(
    ("written", "named"),
    [
        ("@reboot", "run = {}"),
        ("@every 5m", "@hourly"),
        ("0 0 * * jan", "mon"),
        ("0 0 * mon *", "jan"),
        ("0 0 * * mon-", "mon-"),
        ("0 0 * * sat-mon", "sat-mon"),
        ("0 0 30 feb *", "30 feb"),
        ("mon 0 * * *", "minute"),
    ],
)
def test_rejects_a_bad_schedule_at_its_line(written, named):
    with pytest.raises(ManifestError) as caught:
        manifest.parse(f'{HEAD}run = {{ at = "{written}" }}')
    assert (caught.value.line, caught.value.path) == (4, "workload.a.run.at")
    assert named in caught.value.problem


def test_an_unsupported_placeholder_names_the_alternative():
    with pytest.raises(ManifestError, match="`sites`"):
        manifest.parse(HEAD + 'ports = ["@{port}:80"]')
