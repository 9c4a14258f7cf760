"""Which containers a new version leaves alone."""

import msgspec

from edge.model import Resources, Serve
from edge.placement import platforms
from edge.rollout import replacement
from tests.support.replicas import a_workload, image


def test_two_workloads_may_ask_for_one_container():
    """How many there are, and where, shapes none of them."""
    web = a_workload()
    assert replacement.keeps_container(web, a_workload(replicas=4, takers=0))
    assert not replacement.keeps_container(web, a_workload(env={"A": "2"}))
    assert not replacement.keeps_container(web, a_workload(image=image(2)))
    assert not replacement.keeps_container(web, a_workload(failover="strict"))


def test_a_limit_that_the_device_counts_replaces_nothing():
    """Its container is known by what the kernel holds, as before there was one."""
    web = a_workload()
    more, other = Resources(ephemeral_storage=2**30), Resources(pids=9)
    assert replacement.container_spec(a_workload(resources=more)) == replacement.container_spec(web)
    written = [
        msgspec.json.encode(replacement.container_spec(each))
        for each in (web, a_workload(resources=more))
    ]
    assert written[0] == written[1]
    assert not replacement.keeps_container(web, a_workload(resources=other))


def test_names_and_who_may_use_them_replace_nothing():
    """They are changed under a container that runs; its digest is that of before."""
    web, serves = a_workload(), (Serve(port=80),)
    for said in ({"serves": serves}, {"calls": ("a/b",)}, {"accepts": ("a/b",)}):
        assert replacement.keeps_container(web, a_workload(**said))
        shape = msgspec.json.encode(replacement.container_spec(a_workload(**said)))
        assert shape == msgspec.json.encode(replacement.container_spec(web))


def test_an_image_whose_id_was_not_signed_before_is_the_same():
    """Its manifest is."""
    (read,) = a_workload().image.platforms
    later = platforms.unresolved_platform(read.architecture, read.manifest)
    one = msgspec.structs.replace(a_workload().image, platforms=(later,))
    assert replacement.keeps_container(a_workload(image=one), a_workload())
    assert replacement.keeps_container(a_workload(), a_workload(image=one))
    assert not replacement.keeps_container(a_workload(image=one), a_workload(image=image(2)))


def test_an_image_for_one_more_architecture_replaces_nothing():
    """Each device looks at its own."""
    one, *_ = a_workload().image.platforms
    more = msgspec.structs.replace(one, architecture="riscv64")
    wider = msgspec.structs.replace(a_workload().image, platforms=(one, more))
    assert replacement.keeps_container(a_workload(), a_workload(image=wider))
    assert not replacement.keeps_container(a_workload(image=wider), a_workload())
