"""The polling loop of `deploy --watch`."""

from types import SimpleNamespace

from edge.ctl.autodeploy import session


def test_a_slowly_cancelled_build_does_not_delay_the_next_deploy(tmp_path, monkeypatch):
    file, now, pauses = tmp_path / "tutti.toml", [0.0], []
    file.write_text("")

    def stop():
        now[0] += 10

    def sleep(seconds):
        pauses.append(seconds)
        file.write_text("changed")
        if len(pauses) == 2:
            raise KeyboardInterrupt

    worker = SimpleNamespace(poll=list, exit_code=None, stop=stop)
    clock = SimpleNamespace(monotonic=lambda: now[0], time_ns=int, sleep=sleep)
    monkeypatch.setattr(session, "Worker", lambda _: worker)
    monkeypatch.setattr(session, "time", clock)
    monkeypatch.setattr(session.signal, "signal", lambda *_: None)
    session.WatchSession(SimpleNamespace(file=file)).run()
    assert pauses == [session.POLL_INTERVAL] * 2
