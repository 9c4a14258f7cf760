"""The blob store's access rules and its handling of bad input, on a hub that the test starts."""

import io

import pytest

from edge.api import blobs as api
from edge.blobs import deltas, hub_client, image_index, packs
from edge.blobs.image_index import ImageIndex, sha256_digest
from edge.blobs.packs import Header, Piece
from edge.errors import RequestError
from tests.support import builders
from tests.support.blob_hub import blob_hub, deployment, download, index_of, layer, noise, push
from tests.support.builders import Device, signing_key

N1, N2, PENDING = Device("n1"), Device("n2"), Device("pending")
SIZE = 20_000
RED, BLUE = signing_key("red"), signing_key("blue")


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    with blob_hub(tmp_path_factory.mktemp("hub"), N1, N2) as running:
        yield running


@pytest.fixture(scope="module")
def public(hub):
    """The ID and the layer of an image that may run on every device."""
    blob = layer(b"public")
    image_id = push(hub.operator(), blob)
    assert not hub.submit(deployment("public", 1, image_id))
    return image_id, blob


def refusal(call, *arguments):
    with pytest.raises(RequestError) as caught:
        call(*arguments)
    return caught.value.reason


def read_refusals(client, image_id, blob):
    return {refusal(client.fetch_index, image_id), refusal(download, client, image_id, blob)}


def put(hub, blob, pack, name="operator", size=None):
    path = f"/v1/blobs/{sha256_digest(blob)}?size={len(blob) if size is None else size}"
    return hub.ask("PUT", path, pack, Authorization=hub.bearer(name))


def whole(blob):
    return b"".join(packs.pack_whole(deltas.file_reader(io.BytesIO(blob)), len(blob), 1))


def test_a_device_reads_only_images_that_may_run_on_it(hub, public):
    blob, device = layer(b"elsewhere"), hub.device(N1)
    image_id = push(hub.operator(), blob)
    assert read_refusals(device, image_id, blob) == {"not-found"}
    assert not hub.submit(deployment("elsewhere", 1, image_id, sites=("away",)))
    assert not hub.submit(deployment("labelled", 1, image_id, require={"role": "till"}))
    assert read_refusals(device, image_id, blob) == {"not-found"}
    assert refusal(download, device, public[0], blob) == "not-found"
    assert not hub.submit(builders.node(N1, labels={"role": "till"}))
    download(device, image_id, blob)
    assert not hub.submit(builders.tombstone("labelled"))
    assert read_refusals(device, image_id, blob) == {"not-found"}


def test_a_delta_never_uses_a_base_that_the_device_may_not_read(hub):
    old, new = (layer(noise("bases", SIZE) + each) for each in (b"old", b"new"))
    assert not hub.submit(deployment("moved", 1, push(hub.operator(), old), sites=("away",)))
    image_id = push(hub.operator(), new)
    assert not hub.submit(deployment("moved", 2, image_id))
    assert download(hub.operator(), image_id, new, old) < SIZE
    assert download(hub.device(N1), image_id, new, old) > SIZE


def test_revoked_and_unapproved_devices_read_nothing(hub, public):
    device = hub.device(N2)
    download(device, *public)
    assert not hub.submit(builders.revocation(devices=(N2.id,)))
    assert read_refusals(device, *public) == {"revoked"}
    assert not hub.submit(builders.voucher("v2", approve=True))
    member = builders.member(PENDING, voucher="v2")
    assert not hub.submit(member, signing_key("join v2"), PENDING.sign)
    assert read_refusals(hub.device(PENDING), *public) == {"not-found"}


def test_a_device_login_needs_its_key_this_hub_and_a_fresh_nonce(hub, public):
    def status(header, verb="GET", path=f"/v1/images/{public[0]}"):
        return hub.ask(verb, path, Authorization=header).status

    def login(device, key, hub_key, nonce):
        signature = key.sign(api.device_login_message(hub_key, nonce)).hex()
        return f"{api.DEVICE_AUTH_SCHEME} {device.id} {nonce} {signature}"

    hub_key, nonce = hub.device(N1).fetch_challenge()
    valid, stranger = login(N1, N1.sign, hub_key, nonce), Device("stranger")
    assert status(valid) == 200
    assert status(login(N1, N2.sign, hub_key, nonce)) == 401
    assert status(login(stranger, stranger.sign, hub_key, nonce)) == 401
    assert status(login(N1, N1.sign, builders.STRANGER.public, nonce)) == 401
    assert status(login(N1, N1.sign, hub_key, nonce[::-1])) == 401
    assert {status(each) for each in ("", valid[:-1], f"{valid} x", "Bearer x", "é é é é")} == {401}
    assert status(valid, "PUT") == status(valid, "POST", "/v1/blobs/query") == 401
    assert status(valid, path="/v1/nodes") == 401
    hub.clock.now += 61
    assert status(valid) == 401


def test_a_scope_neither_sees_nor_reads_nor_names_the_image_of_another(hub):
    blob, blue = layer(b"red only"), hub.operator("blue")
    image_id, digest = push(hub.operator("red"), blob), sha256_digest(blob)
    assert blue.query([image_id], [digest]) == api.BlobQueryResult()
    assert read_refusals(blue, image_id, blob) == {"not-found"}
    assert hub.submit(deployment("blue", 1, image_id, "blue"), BLUE) == "missing-image"
    assert not hub.submit(deployment("red", 1, image_id, "red"), RED)
    download(hub.operator(), image_id, blob)
    push(blue, blob)  # it has proved that it has the bytes
    assert not hub.submit(deployment("blue", 1, image_id, "blue"), BLUE)
    download(hub.operator("red"), image_id, blob)


def test_naming_an_image_as_a_registry_image_first_grants_nothing(hub):
    blob = layer(b"two steps")
    image_id = push(hub.operator("red"), blob)
    platforms = deployment("steps", 1, image_id).workloads[0].image.platforms
    image = builders.image(platforms=platforms)
    assert not hub.submit(deployment("steps", 1, image_id, "blue", image=image), BLUE)
    assert read_refusals(hub.device(N1), image_id, blob) == {"not-found"}
    assert hub.submit(deployment("steps", 2, image_id, "blue"), BLUE) == "missing-image"


def test_a_scope_cannot_claim_a_layer_by_index_delta_or_resumed_upload(hub):
    blob, blue = layer(noise("claimed", SIZE)), hub.operator("blue")
    push(hub.operator("red"), blob)
    own, digest = layer(b"own"), sha256_digest(blob)
    push(blue, own)
    assert refusal(blue.upload_index, index_of(own, blob)) == "missing-layer"
    assert refusal(blue.upload_index, index_of(blob)) == "missing-layer"
    copy = b"".join(deltas.pack_delta(io.BytesIO(blob), {digest: io.BytesIO(blob)}))
    assert put(hub, blob, copy, "blue").status == 400
    path = f"/v1/blobs/{digest}?size={len(blob)}&first_piece=1"
    assert not hub.ask("PUT", path, whole(b""), Authorization=hub.bearer("blue")).json["stored"]
    assert put(hub, blob, whole(b""), "blue", size=0).status == 400
    assert not blue.query(blobs=[digest]).pack_sizes


BLOB = noise("bad", 100)
BAD_PACKS = {
    "empty": b"",
    "garbage": noise("garbage", 100),
    "other content": whole(noise("other", 100)),
    "truncated": whole(BLOB)[:-1],
    "extra piece": whole(BLOB) + packs.encode_record(Piece((), packs.compress(b"x", 1))),
    "bomb": whole(b"") + packs.encode_record(Piece((), packs.compress(bytes(8 << 20), 1))),
    "path as base": packs.encode_record(Header(("../../hub",))),
    "unlisted base": whole(b"") + packs.encode_record(Piece(((3, 0, 9),), b"")),
}


@pytest.mark.parametrize("name", BAD_PACKS)
def test_a_bad_pack_is_refused_and_leaves_nothing(hub, name):
    before = hub.writer.blobs.used_bytes()
    response = put(hub, BLOB, BAD_PACKS[name])
    assert (response.status, response.json["error"]["reason"]) == (400, "invalid-pack")
    assert hub.writer.blobs.used_bytes() == before


def test_bad_requests_are_refused(hub, public):
    image_id, blob = public
    headers = {"Authorization": hub.bearer()}
    assert put(hub, BLOB, bytes(api.UPLOAD_BODY_MAX_BYTES + 1)).status == 413
    assert put(hub, BLOB, whole(BLOB), size=1 << 45).status == 400
    assert hub.ask("GET", "/v1/images/sha256:..", **headers).status == 400
    assert hub.ask("GET", f"/v1/blobs/{sha256_digest(blob)}?image=../x", **headers).status == 400
    assert hub.ask("POST", "/v1/blobs/query", b'{"blobs":["../x"]}', **headers).status == 400
    other = packs.compress(image_index.encode_index(index_of(blob, blob)), 1)
    for body in (other, b"garbage", packs.compress(bytes(hub_client.RESPONSE_MAX_BYTES + 1), 1)):
        assert hub.ask("PUT", f"/v1/images/{image_id}", body, **headers).status == 400
    wrong_size = ImageIndex(index_of(blob).config, (1,))
    assert refusal(hub.operator().upload_index, wrong_size) == "invalid-pack"
    assert hub.device(N1).fetch_index(image_id) == index_of(blob)
