"""What a device tells for a bug report."""

from collections import deque
from types import SimpleNamespace

import msgspec

from edge.remote.bodies import DescribeRequest
from node.device.journal import Event
from node.remote import describe_handler
from node.remote.call import RemoteCall


class Stream:
    """The operator's end, in the same process."""

    said = b""

    async def send(self, content):
        """Hear something."""
        self.said += content


async def _tunnels():
    """What it says of its neighbours."""
    return [{"node": "n2"}]


async def test_a_device_without_podman_tells_the_rest(tmp_path):
    """That may be what the report is about; of its decisions it has the newest."""
    events = [Event(seq=n, at=1.0, kind="failed", subject="x", text="y") for n in range(5)]
    place = SimpleNamespace(
        agent=SimpleNamespace(journal=SimpleNamespace(events=deque(events))),
        podman=f"unix://{tmp_path}/podman.sock",
        status=lambda: {"name": "n1", "bad": [{"version": 2, "log": "output"}]},
        traffic=SimpleNamespace(tunnels=_tunnels),
    )
    body = msgspec.json.encode(DescribeRequest(events=2)).decode()
    call = RemoteCall(name="describe", body=body, operators="me", context=place)
    stream = Stream()
    await describe_handler.serve(call, stream)
    told = msgspec.json.decode(stream.said)
    assert told["status"] == {"name": "n1", "bad": [{"version": 2, "log": ""}]}
    assert told["tunnels"] == [{"node": "n2"}]
    assert [each["seq"] for each in told["events"]] == [3, 4]
    assert "cannot reach Podman" in told["podman"]["trouble"]
