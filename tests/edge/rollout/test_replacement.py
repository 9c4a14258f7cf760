"""Which containers a new revision keeps."""

import msgspec

from edge.model import Resources, Serve
from edge.placement import platforms
from edge.rollout import replacement
from tests.support.replicas import a_workload, image


def test_replica_count_keeps_the_container_but_env_and_image_do_not():
    web = a_workload()
    assert replacement.can_keep_container(web, a_workload(replicas=4, takers=0))
    assert not replacement.can_keep_container(web, a_workload(env={"A": "2"}))
    assert not replacement.can_keep_container(web, a_workload(image=image(2)))
    assert not replacement.can_keep_container(web, a_workload(failover="strict"))


def test_storage_quota_keeps_the_container():
    """The encoded spec must equal that of releases without a quota."""
    web = a_workload()
    more, other = Resources(ephemeral_storage=2**30), Resources(pids=9)
    assert replacement.container_spec(a_workload(resources=more)) == replacement.container_spec(web)
    written = [
        msgspec.json.encode(replacement.container_spec(each))
        for each in (web, a_workload(resources=more))
    ]
    assert written[0] == written[1]
    assert not replacement.can_keep_container(web, a_workload(resources=other))


def test_service_fields_keep_the_container():
    web, serves = a_workload(), (Serve(port=80),)
    for text in ({"serves": serves}, {"calls": ("a/b",)}, {"accepts": ("a/b",)}):
        assert replacement.can_keep_container(web, a_workload(**text))
        shape = msgspec.json.encode(replacement.container_spec(a_workload(**text)))
        assert shape == msgspec.json.encode(replacement.container_spec(web))


def test_image_with_an_unresolved_id_is_the_same_image():
    (read,) = a_workload().image.platforms
    later = platforms.platform_without_image_id(read.architecture, read.manifest)
    one = msgspec.structs.replace(a_workload().image, platforms=(later,))
    assert replacement.can_keep_container(a_workload(image=one), a_workload())
    assert replacement.can_keep_container(a_workload(), a_workload(image=one))
    assert not replacement.can_keep_container(a_workload(image=one), a_workload(image=image(2)))


def test_additional_architecture_keeps_the_container():
    one, *_ = a_workload().image.platforms
    more = msgspec.structs.replace(one, architecture="riscv64")
    wider = msgspec.structs.replace(a_workload().image, platforms=(one, more))
    assert replacement.can_keep_container(a_workload(), a_workload(image=wider))
    assert not replacement.can_keep_container(a_workload(image=wider), a_workload())
