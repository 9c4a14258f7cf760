"""Watching a rollout or deletion: exit codes, output and polling."""

from types import SimpleNamespace

import msgspec
import pytest

from edge.api.deployments import Status
from edge.api.nodes import ReplicaRow
from edge.errors import RequestError, Unreachable
from edge.remote.bodies import REBOOT_DEADLINE, RebootProgress
from edge.tools.ctl.hub.rollout_views import RolloutView
from edge.tools.ctl.output import live, terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.output.live import PlainTextProgressView
from edge.tools.ctl.rollout import outcome
from edge.tools.ctl.waiting import deploy, loop, watch
from edge.tools.ctl.waiting.deploy import DeploymentRows, ScaleDown, Update, deploy_steps
from edge.tools.ctl.waiting.operation import BestEffort
from edge.tools.ctl.waiting.reboot import Reboot
from tests.support import builders as a
from tests.support import rollout_samples
from tests.support.deploy_plans import next_version, version
from tests.support.rollout_samples import bad, proved, rollout_view, unit

ROLLING = rollout_view()
DONE = rollout_view(proved(1), proved(2), unit(3, online=False, wanted=2), phase="done")


@pytest.fixture(autouse=True)
def virtual_time(monkeypatch):
    slept = []
    clock = SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append)
    monkeypatch.setattr(loop, "time", clock)


class FakeHub:
    """Returns queued answers: a rollout state, None for no change, or an error."""

    def __init__(self, *answers):
        self.answers = list(answers)
        self.asked = []

    def get_rollout_status(self, name, etag, wait):
        self.asked.append((name, etag, wait))
        result = self.answers.pop(0)
        if isinstance(result, BaseException):
            raise result
        return result, f"tag-{len(self.asked)}"

    def status(self, name, *poll):
        return self.get_rollout_status(name, *poll) if poll else (Status(name=name, version=2), "")

    def nodes(self):
        return ()

    def decrypt_rollout_logs(self, stage):
        return stage


class RecordingView(PlainTextProgressView):
    """Records what is shown; ``is_live`` simulates a terminal."""

    def __init__(self, *, is_live=False):
        self.pictures = []
        super().__init__(lambda _: None)
        self.redraws_in_place = is_live

    def show(self, picture, news):
        self.pictures.append(picture)
        super().show(picture, news)


def watched(*answers, hub=None, shown=None, timeout=None, fallback=1, **options):
    """Watch a hub that gives these answers; return the last state."""
    fleet = SimpleNamespace(ui=terminal, hub=hub or FakeHub(*answers))
    update = Update(deployment=a.deployment("web", 2, rollout=a.rollout(), fallback=fallback))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(live, "create_progress_view", lambda _: shown or RecordingView())
        watch.wait_for_revision(fleet, [update], timeout, **options)
    return update.view


def watch_error(*answers, **options):
    """Return the exit code and message with which the watch fails."""
    with pytest.raises(CommandExit) as caught:
        watched(*answers, **options)
    return caught.value.code, str(caught.value)


def test_returns_when_done_and_names_offline_devices(capsys):
    assert watched(ROLLING, None, DONE) == DONE
    assert "  offline devices will update after reconnecting: n3\n" in capsys.readouterr().err


def test_devices_get_time_to_reconnect_after_an_outage_of_the_hub():
    revision = a.deployment("web", 2, rollout=a.rollout(), fallback=1)
    update = Update(deployment=revision)
    complete = rollout_view(proved(1), proved(2), proved(3), phase="done")
    hub = FakeHub(ROLLING, Unreachable("no route"), DONE, complete)
    watch.wait_for_revision(SimpleNamespace(ui=terminal, hub=hub), [update], None)
    assert update.view == complete
    still_offline = DeploymentRows(Status(name="web", version=2), DONE)
    assert update.progress(still_offline, deploy.RECONNECT_GRACE + 1).state == "done"


def test_prints_the_remark_of_a_finished_rollout(capsys):
    watched(rollout_view(proved(1), bad(2), phase="done", reason="bad on n2"))
    assert "  bad on n2\n" in capsys.readouterr().err


def test_reports_each_change_once():
    notices: list[RolloutView] = []
    watched(ROLLING, None, DONE, on_change=notices.append)
    assert notices == [ROLLING, DONE]


def test_failure_exits_with_the_reason_and_last_log_lines(capsys):
    going = rollout_view(bad(1), phase="going-back")
    code, problem = watch_error(ROLLING, going, rollout_view(bad(1), phase="failed"))
    assert code == ExitCode.ROLLOUT_FAILED
    assert "web.1 on n1: exit code 1" in problem
    text = capsys.readouterr().err
    assert "  web.1 on n1 failed\n    boot\n    no such table\n" in text


def test_a_failure_on_several_devices_has_its_reason_and_log_once(capsys):
    reason = "web/web.1 failed on n1: exit code 1"
    views = (rollout_view(bad(1), bad(2), phase=e, reason=reason) for e in ("going-back", "failed"))
    _, problem = watch_error(ROLLING, *views, shown=PlainTextProgressView())
    text = capsys.readouterr().err + problem
    assert (text.count("exit code 1"), text.count("no such table")) == (1, 1)


def test_a_partly_deployed_revision_gives_the_reason(capsys):
    watched(rollout_view(proved(1), bad(2), phase="done"))
    assert "exit code 1" in capsys.readouterr().err


def test_stalled_rollout_exits_as_failed():
    code, problem = watch_error(rollout_view(phase="paused", reason="nothing proved"))
    assert code == ExitCode.ROLLOUT_FAILED
    assert "it is paused" in problem


def test_later_revision_exits_as_overtaken():
    code, problem = watch_error(ROLLING, rollout_view(version=3))
    assert code == ExitCode.OVERTAKEN
    assert problem == "cannot finish revision 2 of web: revision 3 was deployed meanwhile"


def test_does_not_show_the_previous_revision():
    shown = RecordingView()
    watched(rollout_view(version=1, phase="done"), DONE, shown=shown)
    assert len(shown.pictures) == 1


def test_interrupt_explains_how_to_resume(capsys):
    with pytest.raises(KeyboardInterrupt):
        watched(ROLLING, KeyboardInterrupt())
    assert "`edgectl rollout watch web`" in capsys.readouterr().err


def test_interrupt_without_waves_points_to_ps(capsys):
    """`rollout pause` would be rejected."""
    with pytest.raises(KeyboardInterrupt):
        watched(Status(name="web", version=2), None, KeyboardInterrupt(), fallback=0)
    assert "`edgectl ps web`" in capsys.readouterr().err


@pytest.mark.parametrize(("other_state", "hints"), [("running", 1), ("pulling", 0)])
def test_a_wait_for_offline_devices_alone_says_once_that_it_can_be_left(capsys, other_state, hints):
    other = rollout_samples.row(1, state=other_state, healthy=other_state == "running")
    offline = rollout_samples.row(2, state="unknown", healthy=False, revision=1)
    status = rollout_samples.status(other, offline)
    with pytest.raises(KeyboardInterrupt):
        watched(status, status, KeyboardInterrupt(), fallback=0)
    assert capsys.readouterr().err.count(watch.LONG_WAIT_HINT) == hints


def test_deletion_ends_when_no_replica_or_deployment_remains(capsys):
    row = ReplicaRow(
        deployment="web",
        workload="web",
        replica="web.1",
        revision=1,
        node="n1",
        site="home",
        state="stopping",
        healthy=False,
    )
    left = Status(name="web", version=2, deleted=True, replicas=(row,))
    empty = msgspec.structs.replace(left, replicas=())
    watch.wait_for_deletion(FakeHub(left, None, empty), "web", 2, 9.0)
    assert capsys.readouterr().err == "  web.1 on n1: stopping\n"
    forgotten = RequestError(404, "not-found", "there is no deployment 'web'")
    watch.wait_for_deletion(FakeHub(left, forgotten), "web", 2, 9.0)


def test_deletion_can_be_overtaken_by_a_deploy():
    with pytest.raises(CommandExit, match="deployed it again") as caught:
        watch.wait_for_deletion(FakeHub(Status(name="web", version=3)), "web", 2, 9.0)
    assert caught.value.code == ExitCode.OVERTAKEN


def test_timeout_exits_as_timed_out():
    code, problem = watch_error(ROLLING, timeout=0.0)
    assert code == ExitCode.TIMED_OUT
    assert "revision 2 of web" in problem


def test_timeout_error_stays_short_in_a_large_fleet():
    fleet = rollout_view(*(unit(n, wanted=2) for n in range(1, 1000)))
    _, problem = watch_error(fleet, timeout=0.0)
    assert "web.1 on n1" in problem
    assert len(problem) < 800


def test_terminal_is_redrawn_every_second():
    shown, hub = RecordingView(is_live=True), FakeHub(ROLLING, None, None, DONE)
    watched(hub=hub, shown=shown)
    assert len(shown.pictures) == 4
    assert [wait for _, _, wait in hub.asked] == [0.0, 1.0, 1.0, 1.0]
    assert [etag for _, etag, _ in hub.asked] == ["", "tag-1", "tag-2", "tag-3"]


def test_log_output_uses_long_polling():
    hub = FakeHub(ROLLING, DONE)
    watched(hub=hub)
    assert [wait for _, _, wait in hub.asked] == [0.0, 20.0]


def test_retries_while_the_hub_is_unreachable(capsys):
    broken = RequestError(503, "broken", "cannot reach the hub")
    for away in (Unreachable("cannot reach the hub"), broken):
        code, problem = watch_error(ROLLING, away, timeout=0.05)
        assert code == ExitCode.TIMED_OUT
        assert "wave 1 of 2: 0 of 1 verified" in problem
    assert capsys.readouterr().err.count("cannot reach the hub; retrying") == 2


def test_client_error_from_the_hub_ends_the_watch():
    with pytest.raises(RequestError):
        watched(RequestError(404, "not-found", "there is no deployment 'web'"))


def test_ignores_unknown_fields_from_a_newer_hub():
    more = msgspec.to_builtins(DONE) | {"colour": "green"}
    assert msgspec.convert(more, type(DONE)) == DONE


def test_returns_when_blue_green_is_ready_to_promote(capsys):
    away = unit(3, online=False, wanted=2)
    ready = rollout_view(proved(1), proved(2), away, phase="promotable")
    assert watched(ROLLING, ready) == ready
    assert "offline devices will update after reconnecting: n3" in capsys.readouterr().err


def test_staged_rollout_needs_a_rollback_target():
    assert outcome.has_staged_rollout(next_version())
    assert not outcome.has_staged_rollout(version(1, rollout=a.rollout()))
    assert not outcome.has_staged_rollout(version(1))


def test_stopping_fails_at_once_if_an_offline_device_may_run_the_replica():
    stopped = a.deployment("web", 2, workloads=(a.workload(name="w", replicas=0),))
    fields = {"deployment": "web", "workload": "w", "replica": "w.1", "slot": "web/w.1"}
    row = ReplicaRow(**fields, node="n1", site="home", state="unknown", revision=1, healthy=False)
    status = Status(name="web", version=2, replicas=(row,))
    rows = DeploymentRows(status)
    progress = ScaleDown(deployment=stopped, reduced={"w"}).progress(rows, 0)
    assert (progress.state, progress.exit_code) == ("failed", ExitCode.TIMED_OUT)
    assert ScaleDown(deployment=stopped, reduced={"other"}).progress(rows, 0).state == "done"


@pytest.mark.parametrize("phase", ["done", "paused"])
@pytest.mark.parametrize("other", [proved(2), unit(2, wanted=2)])
def test_blocked_device_fails_the_rollout(phase, other):
    code, text = watch_error(rollout_view(other, unit(3, wanted=2), phase=phase, stranded=("n3",)))
    assert code == ExitCode.ROLLOUT_FAILED
    assert "n3" in text
    assert "edgectl rollout promote web" in text


def test_finished_rollout_needs_a_healthy_replica_within_the_default_timeout(monkeypatch):
    starting = rollout_view(unit(2, wanted=2), phase="done")
    healthy = rollout_view(proved(2, proved=False), phase="done")
    assert watched(starting, healthy) == healthy
    monkeypatch.setattr(deploy, "DEFAULT_TIMEOUT", 0.0)
    assert watch_error(starting)[0] == ExitCode.TIMED_OUT


def test_a_replica_does_not_settle_while_the_hub_is_unreachable():
    hub = FakeHub(rollout_samples.status(rollout_samples.row()), *[Unreachable("down")] * 10)
    steps = deploy_steps(a.deployment("web", 2), is_compose=True, is_new=True)
    with pytest.raises(CommandExit) as caught:
        watch.wait_for_revision(SimpleNamespace(ui=terminal, hub=hub), steps, 10)
    assert caught.value.code == ExitCode.TIMED_OUT


SILENCE = [None] * int(REBOOT_DEADLINE - 1)


def reboot(*reports):
    poller = loop.periodic(iter([RebootProgress(state="rebooting"), *reports]).__next__)
    try:
        loop.wait(Reboot(node="n1", unhealthy_before={"old"}), poller)
    except CommandExit as error:
        return error.code
    return ExitCode.OK


def test_a_reboot_fails_only_for_replicas_that_were_healthy():
    assert reboot(RebootProgress(state="back", replicas=("old",))) == ExitCode.OK
    assert reboot(RebootProgress(state="back", replicas=("new",))) == ExitCode.ROLLOUT_FAILED


def test_a_reboot_times_out_only_after_a_long_silence():
    back = RebootProgress(state="back")
    assert reboot(*SILENCE, RebootProgress(state="recovering"), *SILENCE, back) == ExitCode.OK
    assert reboot(*SILENCE, *SILENCE, back) == ExitCode.TIMED_OUT


def test_a_best_effort_returns_the_last_rows_at_its_limit():
    never = BestEffort(name="nothing", is_reached=lambda _: False, limit=3)
    assert loop.wait(never, loop.periodic(iter(range(9)).__next__)) == 3


def test_a_poller_resumes_from_its_etag_after_an_outage():
    """A request without an ETag makes `get --watch` repeat its first checks on old documents."""
    hub = FakeHub(ROLLING, Unreachable("down"), None)
    poller = loop.Poller(lambda etag, wait: hub.get_rollout_status("web", etag, wait))
    assert [poller.poll() for _ in range(3)] == [ROLLING, None, ROLLING]
    assert [etag for _, etag, _ in hub.asked] == ["", "tag-1", "tag-1"]


def test_a_rollback_is_not_offered_a_pause(capsys):
    with pytest.raises(KeyboardInterrupt):
        watched(rollout_view(phase="going-back"), KeyboardInterrupt())
    assert "rollout pause" not in capsys.readouterr().err


@pytest.mark.parametrize(("host", "can_resume"), [(1, True), (2, False)])
def test_a_rollout_that_lost_its_canary_is_not_offered_a_resume(host, can_resume):
    with pytest.raises(CommandExit) as raised:
        watched(rollout_view(unit(host), phase="paused", reason="no progress"))
    assert raised.value.code == ExitCode.ROLLOUT_FAILED
    assert ("rollout resume" in str(raised.value)) == can_resume
