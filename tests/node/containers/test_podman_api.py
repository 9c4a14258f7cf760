"""Blocking calls in threads, and Podman's error messages."""

import asyncio
import threading

import pytest

from edge.errors import RuntimeFailure
from node.containers import podman_api
from node.containers.podman_api import PodmanApi, PodmanReply


async def test_thread_returns_the_result():
    assert await podman_api.run_in_thread(int, "ff", base=16) == 255


async def test_thread_propagates_exceptions():
    with pytest.raises(ValueError, match="invalid literal"):
        await podman_api.run_in_thread(int, "x")


async def test_blocked_calls_do_not_delay_others():
    release = threading.Event()
    slow = [asyncio.ensure_future(podman_api.run_in_thread(release.wait)) for _ in range(20)]
    assert await podman_api.run_in_thread(int, "1") == 1
    release.set()
    assert await asyncio.gather(*slow) == [True] * 20


async def test_cancelled_call_finishes_harmlessly():
    release = threading.Event()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(podman_api.run_in_thread(release.wait), 0.01)
    release.set()
    await asyncio.sleep(0.01)


def test_result_after_the_loop_has_closed_is_dropped():
    release, ended = threading.Event(), threading.Event()

    def work() -> None:
        release.wait()
        ended.set()

    async def begin() -> None:
        task = asyncio.ensure_future(podman_api.run_in_thread(work))
        await asyncio.sleep(0)
        task.cancel()

    asyncio.run(begin())
    release.set()
    assert ended.wait(5)


def test_missing_host_path_gets_a_readable_message():
    body = b'{"message": "statfs /srv/my films: no such file or directory"}'
    text = podman_api.error_message(podman_api.PodmanReply(500, body))
    assert text == "/srv/my films does not exist on this device: create it, or use a volume"


def failing_api(monkeypatch, exists_status: int) -> PodmanApi:
    def exchange(request):
        status = exists_status if request.path.endswith("/exists") else 500
        return PodmanReply(status, b'{"message": "container a does not exist in database"}')

    api = PodmanApi("unix:///unused")
    monkeypatch.setattr(api, "_exchange", exchange)
    return api


def test_container_that_is_removed_during_inspection_is_gone(monkeypatch):
    assert failing_api(monkeypatch, 404).inspect("a") == {}


def test_failed_inspection_of_an_existing_container_raises(monkeypatch):
    with pytest.raises(RuntimeFailure):
        failing_api(monkeypatch, 204).inspect("a")
