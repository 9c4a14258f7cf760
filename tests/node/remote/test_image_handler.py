import asyncio
from types import SimpleNamespace

import msgspec
import pytest

from edge.errors import StoreError, TrustError
from edge.remote.bodies import ImageRequest
from node.remote import image_handler
from node.remote.call import RemoteCall
from tests.support.blob_hub import deployment

RED, BLUE, UNKNOWN = (f"sha256:{each * 64}" for each in "123")


@pytest.mark.parametrize(
    ("image_id", "error"), [(BLUE, TrustError), (UNKNOWN, TrustError), (RED, StoreError)]
)
def test_only_the_image_of_an_accessible_workload_is_looked_up(tmp_path, image_id, error):
    revisions = {(name, 1): deployment(name, 1, e) for name, e in (("red", RED), ("blue", BLUE))}
    runtime = SimpleNamespace(image_folder=lambda: asyncio.sleep(0, tmp_path))
    call = RemoteCall(
        name="image-out",
        body=msgspec.json.encode(ImageRequest(image_id=image_id)).decode(),
        operators="red",
        context=SimpleNamespace(
            agent=SimpleNamespace(revisions=revisions),
            runtime=runtime,
            podman=f"unix://{tmp_path}/none.sock",
        ),
        may_access=lambda target: target.deployment == "red",
    )
    stream = SimpleNamespace(send=lambda _data: pytest.fail("nothing may be sent"))
    with pytest.raises(error):
        asyncio.run(image_handler.send_image(call, stream))
