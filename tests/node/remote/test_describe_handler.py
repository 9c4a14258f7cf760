"""A device's report for a support bundle."""

from collections import deque
from types import SimpleNamespace

import msgspec

from edge.remote.bodies import DeviceDiagnosticsRequest
from node.device.event import Event
from node.remote import describe_handler
from node.remote.call import RemoteCall


class FakeStream:
    """Collects what the handler sends."""

    content = b""

    async def send(self, content):
        self.content += content


async def _tunnels():
    return [{"node": "n2"}]


async def test_reports_status_and_newest_events_when_podman_is_down(tmp_path):
    events = [Event(seq=n, at=1.0, kind="failed", subject="x", text="y") for n in range(5)]
    fake_context = SimpleNamespace(
        agent=SimpleNamespace(
            journal=SimpleNamespace(events=deque(events)), device=SimpleNamespace(store_guard=None)
        ),
        podman=f"unix://{tmp_path}/podman.sock",
        status=lambda: {"name": "n1", "bad": [{"version": 2, "log": "output"}]},
        traffic=SimpleNamespace(tunnel_status=_tunnels),
    )
    body = msgspec.json.encode(DeviceDiagnosticsRequest(events=2)).decode()
    call = RemoteCall(name="describe", body=body, operators="me", context=fake_context)
    stream = FakeStream()
    await describe_handler.serve_device_status(call, stream)
    report = msgspec.json.decode(stream.content)
    assert report["status"] == {"name": "n1", "bad": [{"version": 2, "log": ""}]}
    assert report["tunnels"] == [{"node": "n2"}]
    assert [each["seq"] for each in report["events"]] == [3, 4]
    assert "cannot reach Podman" in report["podman"]["trouble"]
