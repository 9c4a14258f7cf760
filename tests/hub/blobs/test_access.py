"""Which images of a deployment the hub must have, who needs them, and which deltas it prepares."""

from msgspec.structs import replace

from edge import documents, model
from edge.model.folders import Folder, FolderArchive
from hub.blobs import access
from hub.store.state import HubState
from tests.support import builders
from tests.support.blob_hub import deployment
from tests.support.builders import IMAGE_ID, MANIFEST, NOW, Device

N1 = Device("n1")


def state_with(*revisions):
    state = HubState(hub="", ledger=builders.ledger_of(builders.enrolled(N1)))
    for each in revisions:
        state.cache.history.put(each, "", b"")
    return state


def test_an_architecture_without_an_image_id_is_not_needed():
    platforms = (
        model.PlatformImage(architecture="amd64", manifest=MANIFEST, image_id=IMAGE_ID),
        model.PlatformImage(architecture="s390x", manifest=MANIFEST, image_id=MANIFEST),
    )
    revision = deployment(
        "web", 1, IMAGE_ID, image=builders.image(platforms=platforms, on_hub=True)
    )
    assert [each.image_id for each in access.image_uses(revision)] == [IMAGE_ID]


def test_a_seed_is_readable_wherever_any_workload_of_its_deployment_may_run():
    seed = Folder(archive=FolderArchive(manifest=MANIFEST, image_id=IMAGE_ID, files=1, size=1))
    away = builders.workload("away", sites=("away",), seeds={"data": seed})
    for workloads, expected in (((away,), []), ((away, builders.workload()), [IMAGE_ID])):
        uses = list(access.image_uses(builders.deployment(workloads=workloads)))
        assert access.images_for_device(state_with(), N1.id, uses) == expected


def test_a_scope_gets_only_the_images_that_a_fleet_wide_operator_signed_for_it():
    earlier, given, claimed = ids = [f"sha256:{digit * 64}" for digit in "abc"]
    state = state_with()
    for version, image_id, scope, key in (
        (1, earlier, "", builders.OPERATOR),
        (2, given, "north", builders.OPERATOR),
        (3, claimed, "north", builders.signing_key("north")),
    ):
        revision = replace(deployment("web", version, image_id), scope=scope)
        state.cache.history.put(revision, "", documents.sign(revision, key))
        state.ledger.deployments["web"] = revision
    assert access.images_given_to_scope(state, "north", set(ids)) == {given}
    assert not access.images_given_to_scope(state, "south", set(ids))


def test_deltas_start_from_the_running_revisions_or_else_from_the_previous_one():
    ids = [f"sha256:{digit * 64}" for digit in "abc"]
    revisions = [deployment("web", number + 1, each) for number, each in enumerate(ids)]
    state = state_with(*revisions)
    assert access.upgrade_paths(state, revisions[2]) == [(ids[2], ids[1])]
    report = builders.report(N1, replicas=(builders.status("web/web.1", 1),))
    state.add_device_report(report, NOW, None)
    assert access.upgrade_paths(state, revisions[2]) == [(ids[2], ids[0])]
