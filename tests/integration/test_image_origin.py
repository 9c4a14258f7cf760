"""With real Podman and a real registry, a deploy key reaches only its own repository's images."""

import os

import pytest
from msgspec.structs import replace

from edge.blobs.image_index import sha256_digest
from edge.errors import EdgeError
from node.containers.actions import Pull
from node.images.garbage_collection import ImageCollector
from node.images.sharing.messages import Question
from node.images.sharing.offers import OfferBook
from tests.support import agents, pack_pulls
from tests.support.agents import agent
from tests.support.folder_source import index_of
from tests.support.pack_pulls import BUSYBOX, noise, pull_of, stored_images, upload
from tests.support.podman_device import replica

events = pack_pulls.events
hub = pack_pulls.hub
puller = pack_pulls.puller
folder = agents.folder
__all__ = ["events", "folder", "hub", "puller"]


@pytest.fixture
def push(box):
    """A function that pushes an image to a new repository."""
    registry = box.start_registry()
    return lambda *args: box.call_inside(lambda: upload(registry, os.urandom(4).hex(), *args))


def released(pull: Pull, **changes) -> Pull:
    platform = replace(pull.platform, **changes)
    image = replace(pull.image, platforms=(platform,))
    return replace(pull, image=image, platform=platform, repository=image.reference)


async def test_private_image_is_refused_by_id_manifest_and_layer(box, device, puller, push):
    secret, other = noise(), noise()
    private, own = push(index_of(secret), [secret]), push(index_of(other), [other])
    await puller.pull_image(private)
    before, image_id = stored_images(box), private.platform.image_id
    for pull in (
        released(own, image_id=image_id),
        released(own, image_id=image_id, manifest=private.platform.manifest),
        released(push(index_of(secret), [other])),
        released(push(index_of(secret, other), [noise(), other])),
    ):
        with pytest.raises(EdgeError, match="deploy_keys"):
            await puller.pull_image(pull)
        assert not await device.runtime.has_image(pull.key)
    assert stored_images(box) == before


@pytest.mark.long
@pytest.mark.parametrize("level", [1, 6], ids=["same blobs", "compressed again"])
async def test_promoted_image_is_accepted_and_collected(device, puller, push, folder, level):
    tars = (BUSYBOX, noise())
    staging, production = push(index_of(*tars), tars), released(push(index_of(*tars), tars, level))
    runtime, image_id = device.runtime, staging.platform.image_id
    collector = ImageCollector(
        agent=agent(folder), runtime=runtime, pulled=puller.pulled, architecture=""
    )
    await collector.record_pull(staging)
    await puller.pull_image(staging)
    container = await device.running(replica(staging.image))
    await puller.pull_image(production)
    collector.record_new_name(production)
    keys = {staging.key, production.key}
    assert (await runtime.list_containers_and_images(keys)).images == keys
    assert await device.one(replica(staging.image)) == container
    await runtime.remove(container.id)
    assert await runtime.remove_image(image_id, puller.pulled.images[image_id])
    assert not (await runtime.list_containers_and_images(keys)).images


@pytest.mark.long
async def test_direct_pull_records_the_repository(device, puller, push):
    tar = noise()
    await puller.pull_image(push(index_of(tar), [tar]))
    forged, promoted = (released(push(index_of(tar), [each])) for each in (noise(), tar))
    with pytest.raises(EdgeError):
        await device.runtime.pull(forged.image, forged.platform)
    assert await device.runtime.has_image(forged.platform.image_id)
    await device.runtime.pull(promoted.image, promoted.platform)
    assert [await device.runtime.has_image(e.key) for e in (forged, promoted)] == [False, True]


@pytest.mark.long
async def test_stored_image_counts_as_uploaded_only_if_the_hub_has_it(device, puller, push, hub):
    tar = noise()
    await puller.pull_image(push(index_of(tar), [tar]))
    pull = released(pull_of(index_of(tar)))
    with pytest.raises(EdgeError):
        await puller.pull_image(pull)
    hub.add(tar)
    await puller.pull_image(pull)
    assert await device.runtime.has_image(pull.key)


@pytest.mark.long
async def test_neighbour_offers_only_what_it_has_from_the_repository(box, puller, push):
    tar = noise()
    private = released(push(index_of(tar), [tar]))
    await puller.pull_image(private)
    image_id = private.platform.image_id

    def is_offered(key: str, digest: str, repository: str) -> bool:
        book = OfferBook(store=lambda: box.folder / "root", shareable_images=lambda *_: {key})
        return book.find_offer("n2", Question(1, digest, "", repository)) is not None

    for digest in (image_id, sha256_digest(tar)):
        assert is_offered(image_id, digest, private.repository)
        assert is_offered(private.key, digest, "")
        assert not is_offered(image_id, digest, "r.example/shop")
        assert not is_offered(f"r.example/shop@{image_id}", digest, "")
