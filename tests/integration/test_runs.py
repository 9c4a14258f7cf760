"""Jobs: once per revision, on a schedule and on demand."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest

from tests.support import sites
from tests.support.labs import Lab, wait

NODES = ("n1", "n2", "n3")
JOB = """
name = "NAME"

[workload.NAME]
image = "REGISTRY/web:1"
"""


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    """Three devices, which are the voters for strict jobs."""
    with lab_pool.lease(__file__, nodes=3) as lab:
        yield lab


def job(lab: Lab, name: str, program: str, more: str = "run = {}") -> str:
    """Write a manifest of one job, a program for a shell; return its path."""
    command = f"command = ['sh', '-c', '''{program}''']\n"
    return lab.manifest(name, JOB.replace("NAME", name) + command + more)


def test_job_runs_once_per_revision(lab: Lab) -> None:
    program = 'echo "$EDGE_RUN $EDGE_ATTEMPT"; busybox sleep 1'
    lab.edgectl("deploy", job(lab, "migrate", program))
    (row,) = lab.rows("ps", "migrate")
    assert (row["state"], row["healthy"]) == ("done", True)
    output = lab.edgectl("logs", "migrate").stdout
    assert output.count("migrate/migrate@r1 1") == 1, output
    lab.lab("kill", row["node"])
    lab.lab("boot", row["node"])
    lab.edgectl("deploy", job(lab, "migrate", f"{program}; echo new"))
    # After a slow boot the job has moved, and `logs` also asks its previous device.
    assert "migrate/migrate@r2 1" in lab.edgectl("logs", "migrate", code=None).stdout
    lab.edgectl("delete", "migrate")


SALES = """
name = "sales"

[workload.web]
image = "REGISTRY/web:VERSION"
stop_after = "1s"

[workload.import]
image = "REGISTRY/web:1"
command = ["sh", "-c", "true"]
run = {}
"""


@pytest.mark.long
def test_only_a_changed_program_repeats_a_finished_job(lab: Lab) -> None:
    def deploy(version: str) -> None:
        lab.edgectl("deploy", lab.manifest("sales", SALES.replace("VERSION", version)))

    def runs() -> list[str]:
        return [each["run"] for each in lab.rows("runs", "sales")]

    def device() -> str:
        return next(e["node"] for e in lab.rows("ps", "sales") if e["workload"] == "import")

    deploy("1")
    lab.edgectl("stop", "sales/web")
    lab.edgectl("start", "sales/web")
    lab.edgectl("scale", "sales/web", "2")
    assert wait(runs, "the first run") == ["sales/import@r1"]
    lab.edgectl("move", "sales/import", "--to", next(e for e in NODES if e != device()))
    lab.edgectl("stop", "sales")
    lab.edgectl("start", "sales")
    deploy("1")
    deploy("2")
    wait(lambda: "sales/import@r4" in runs(), "the run for the new program")
    assert sorted(runs()) == ["sales/import@r1", "sales/import@r4"]
    lab.edgectl("delete", "sales")


def test_failing_job_is_retried_up_to_its_limit(lab: Lab) -> None:
    program = 'echo "try $EDGE_ATTEMPT" | busybox tee -a /data/tries; exit 3'
    more = 'run = { retries = 1 }\nvolumes = ["data:/data"]'
    path = job(lab, "fails", program, more)
    output = lab.edgectl("deploy", "--timeout", "60s", path, code=6).stderr
    assert "ended with exit code 3" in output, output
    assert "try 2" in output, output
    (row,) = lab.rows("ps", "fails")
    assert row["state"] == "failed"
    lab.edgectl("delete", "fails")


@pytest.mark.long
def test_a_job_that_floods_its_output_is_stopped_while_it_writes(lab: Lab) -> None:
    """It would never exit by itself. Its output is deleted."""
    flood = "busybox dd if=/dev/zero of=/run/edge/out/flood.bin bs=1M count=100"
    path = job(lab, "flood", f"trap '' TERM; {flood}; busybox sleep 1000")
    output = lab.edgectl("deploy", "--timeout", "60s", path, code=6).stderr
    assert "the job's output exceeds 64 MiB" in output, output
    assert not list(lab.state.rglob("flood.bin"))
    lab.edgectl("delete", "flood")


@pytest.mark.long
def test_scheduled_job_runs_every_minute(lab: Lab) -> None:
    """The deploy waits only for the image."""
    path = job(lab, "clock", 'echo "$EDGE_RUN"', 'run = { at = "* * * * *" }')
    lab.edgectl("deploy", path)

    def says(word: str) -> bool:
        return word in lab.edgectl("ps", "clock").stdout

    wait(lambda: says("next "), "its next time")
    wait(lambda: says("last done"), "a run", within=90)
    (row,) = lab.rows("ps", "clock")
    assert row["job"]["outcome"] == "done"
    assert 0 < row["job"]["done_at"] <= row["job"]["next_at"]
    lab.edgectl("delete", "clock")


def test_run_command_returns_job_output_and_exit_status(lab: Lab) -> None:
    program = "echo out; echo err >&2; exit $(busybox cat /data/code || echo 0)"
    more = 'run = { called = true }\nvolumes = ["data:/data"]'
    lab.edgectl("deploy", job(lab, "called", program, more))
    result = lab.edgectl("run", "called")
    assert result.stdout == "out\n"
    assert "err\n" in result.stderr
    assert "called/called@" in result.stderr
    (row,) = lab.rows("runs", "called")
    assert (row["outcome"], row["attempts"], row["code"]) == ("done", 1, 0)
    lab.edgectl("deploy", job(lab, "called", "echo no; exit 4", more))
    result = lab.edgectl("run", "called", code=6)
    assert "code 4" in result.stderr
    assert lab.rows("runs", "called", "--failed")
    wait(lambda: lab.rows("ps", "called")[0]["state"] == "failed", "the failure to be reported")
    for unchanged_then_fixed in ("echo no; exit 4", "true"):
        lab.edgectl("deploy", job(lab, "called", unchanged_then_fixed, more))
        assert "failed" in lab.edgectl("ps", "called").stdout.splitlines()[1].split()[:5]
    assert "failed" in lab.edgectl("runs").stdout
    lab.edgectl("delete", "called")


@pytest.mark.long
@pytest.mark.parametrize("cause", ["stop", "drain"])
def test_interrupted_manual_run_fails_its_command_and_is_listed(lab: Lab, cause: str) -> None:
    more = 'run = { called = true, retries = 1 }\nstop_after = "1s"'
    lab.edgectl("deploy", job(lab, cause, "busybox sleep 1000", more))
    node = lab.rows("ps", cause)[0]["node"]
    with ThreadPoolExecutor(1) as pool:
        command = pool.submit(lab.edgectl, "run", cause, code=6)
        wait(lambda: lab.rows("ps", cause)[0]["state"] == "running", "the attempt to start")
        lab.edgectl(*(("stop", cause) if cause == "stop" else ("node", "drain", node, "--wait")))
        command.result()
    (row,) = wait(lambda: lab.rows("runs", cause, "--failed"), "the run to be listed")
    assert (row["node"], row["outcome"], row["attempts"]) == (node, "interrupted", 1)
    lab.edgectl("node", "uncordon", node)
    others = [each for each in NODES if each != node]
    lab.edgectl("node", "drain", *others, "--wait")  # the failed run must not block its return
    lab.edgectl("node", "uncordon", *others)
    lab.edgectl("delete", cause)


@pytest.mark.long
def test_caller_of_a_stopped_function_gets_an_error(lab: Lab) -> None:
    more = 'run = { http = 8095 }\nports = ["8095:8095"]\nstop_after = "1s"'
    lab.edgectl("deploy", job(lab, "slow", "busybox sleep 1000", more))
    url = f"http://{lab.address(lab.rows('ps', 'slow')[0]['node'])}:8095/"
    post = f"curl -s -m 60 -o /dev/null -w '%{{http_code}}' -d x {url}"
    with ThreadPoolExecutor(1) as pool:
        status = pool.submit(lab.run, "hub", post)
        wait(lambda: lab.rows("ps", "slow")[0]["state"] == "running", "the attempt to start")
        lab.edgectl("stop", "slow")
        assert status.result() == "503"
    lab.edgectl("delete", "slow", "--yes")


EVENING = """
name = "evening"

[workload.collect]
image = "REGISTRY/web:1"
every = "*"
command = ["sh", "-c", "echo collected > /run/edge/out/file; echo x >> /data/collected"]
volumes = ["data:/data"]
run = { called = true }

[workload.send]
image = "REGISTRY/web:1"
needs = ["collect"]
volumes = ["data:/data"]
command = ["sh", "-c", '''
busybox cat /run/edge/in/collect/file; echo $EDGE_RUN > /run/edge/out/run
test $EDGE_ATTEMPT = 1 && busybox sleep 1000
busybox cat /data/collected''']
run = { retries = 2 }

[workload.mail]
image = "REGISTRY/web:1"
needs = ["send", "collect"]
command = ["busybox", "cat", "/run/edge/in/send/run", "/run/edge/in/collect/file"]
run = {}
"""


@pytest.mark.long
def test_a_workflow_survives_a_power_cut_in_its_second_step(lab: Lab) -> None:
    """The first step is not repeated, and its output reaches the last."""
    lab.edgectl("deploy", lab.manifest("evening", EVENING))
    lab.edgectl("run", "evening/collect", "--on", "n1")

    def state(name: str) -> str:
        rows = {e["replica"]: e["state"] for e in lab.rows("ps", "evening")}
        return rows[f"{name}@n1"]

    def log(name: str) -> str:
        words = ("logs", "--tail", "all", f"evening/{name}@n1")
        return lab.edgectl(*words, code=None).stdout  # it may be starting yet

    wait(lambda: state("send") == "running", "the second step")
    lab.lab("kill", "n1")
    lab.lab("boot", "n1")
    wait(lambda: "collected" in log("mail"), "the last step")
    (run,) = {e["run"].partition("@")[2] for e in lab.rows("runs", "evening")}
    assert f"evening/send@{run}" in log("mail")
    assert log("send").splitlines() == ["collected", "collected", "x"]
    assert list(lab.state.rglob("handed/evening"))
    lab.edgectl("delete", "evening")
    wait(lambda: not list(lab.state.rglob("handed/evening")), "its outputs to go")


@pytest.mark.long
def test_workload_is_stopped_outside_its_hours(lab: Lab) -> None:
    hour = (datetime.now(UTC).hour + 12) % 24
    later = f'hours = {{ opens = "0 {hour} * * *", lasts = "1h" }}'
    always = 'hours = { opens = "* * * * *", lasts = "1m" }'
    for more, state, count in ((always, "running", 1), (later, "ready", 0)):
        lab.edgectl("deploy", job(lab, "shop", "exec busybox sleep 1000", more))
        (row,) = lab.rows("ps", "shop")
        assert row["state"] == state
        assert len(lab.containers(row["node"], "shop")) == count
    assert "paused until" in lab.edgectl("ps", "shop").stdout
    lab.edgectl("delete", "shop")


@pytest.mark.long
def test_strict_job_is_not_restarted_after_failover(lab: Lab) -> None:
    """The voters tell the new holder that it had already started."""
    lab.edgectl("site", "voters", "lab", "--set", ",".join(NODES))
    more = 'run = {}\nfailover = "strict"\nlease = "4s"'
    path = job(lab, "pay", "busybox sleep 1000", more)
    lab.edgectl("deploy", "--timeout", "1s", path, code=7)
    wait(lambda: lab.rows("ps", "pay")[0]["state"] == "running", "it to be begun")
    lost = lab.rows("ps", "pay")[0]["node"]
    lab.lab("kill", lost)

    def taken() -> bool:
        rows = [e for e in lab.rows("ps", "pay") if e["node"] != lost]
        return any(each["state"] == "failed" for each in rows)

    wait(taken, "a neighbour to know how it ended")
    assert not any(lab.containers(each, "pay") for each in NODES if each != lost)
    lab.lab("boot", lost)
    lab.edgectl("delete", "pay")


@pytest.mark.long
def test_failover_restarts_only_unfinished_jobs(lab: Lab) -> None:
    """Neighbours learn of finished jobs by gossip, so no hub is needed."""
    lab.edgectl("deploy", job(lab, "done", "busybox sleep 2"))
    long = job(lab, "busy", "busybox sleep 1000")
    lab.edgectl("deploy", "--timeout", "1s", long, code=7)
    wait(lambda: lab.rows("ps", "busy")[0]["state"] == "running", "the long one")
    homes = {name: lab.rows("ps", name)[0]["node"] for name in ("done", "busy")}
    lab.lab("kill", "hub")
    for name, lost in homes.items():
        others = [each for each in NODES if each != lost]
        lab.lab("kill", lost)
        slot = f"{name}/{name}.1"

        def taker(others: list[str] = others, slot: str = slot) -> str:
            owned = (e for e in others if sites.slots(lab, e)[slot]["mine"])
            return next(owned, "")

        new = wait(taker, f"a neighbour to take {name}")
        if name == "busy":
            wait(lambda n=new: lab.containers(n, "busy"), "it to be started there")
        else:
            replicas = sites.status(lab, new)["replicas"]
            assert [e["state"] for e in replicas if e["slot"] == slot] == ["done"]
            assert not lab.containers(new, "done")
        lab.lab("boot", lost)
        wait(lambda: sites.see_each_other(lab, NODES), "all devices to see each other")
