"""How actions describe themselves in plans and events."""

from node.containers.actions import Create, ProvideSecrets, Pull, Remove, Start, Stop, WipeSecrets
from tests.support.replicas import a_replica, image

ID = "0123456789ab" + "f" * 52


def test_pull_shows_the_image_tag():
    pull = Pull(image=image(7), platform=image(7).platforms[0], reason="web.1 needs it")
    assert pull.describe() == "pull r.example/web:7: web.1 needs it"


def test_description_has_verb_replica_container_and_reason():
    create = Create(replica=a_replica(), container="tutti-x", reason="assigned")
    provide = ProvideSecrets(replica=a_replica(), container="tutti-x", reason="new values")
    start = Start(slot=a_replica().slot, container="tutti-x", version=1, reason="not running")
    assert [each.describe() for each in (create, provide, start)] == [
        "create web.1 (tutti-x): assigned",
        "provide secrets web.1 (tutti-x): new values",
        "start web.1 (tutti-x): not running",
    ]


def test_container_id_is_shortened():
    remove = Remove(slot=a_replica().slot, container=ID, reason="replaced")
    assert remove.describe() == "remove web.1 (0123456789ab): replaced"


def test_immediate_stop_is_described_as_kill():
    stop = Stop(slot=a_replica().slot, container=ID, reason="unhealthy")
    kill = Stop(slot=a_replica().slot, container=ID, reason="unhealthy", is_immediate=True)
    assert stop.describe().startswith("stop web.1")
    assert kill.describe().startswith("kill web.1")


def test_wipe_names_the_container():
    assert WipeSecrets(container="tutti-x", reason="gone").describe() == (
        "wipe the secrets of tutti-x: gone"
    )
