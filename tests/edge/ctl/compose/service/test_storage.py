"""Volumes, folders and files, and what a device has instead of them."""

import pytest

from edge.errors import ManifestError
from tests.support.composed import converted, remarks, service


@pytest.mark.parametrize(
    ("volume", "kept"),
    [
        ("data:/x", "data:/x"),
        ("My_Data:/x:ro", "my-data:/x:ro"),
        ("/srv/x:/x:Z", "/srv/x:/x"),
        ("/x/cache/", "web-x-cache:/x/cache"),
        ("./some/data:/x", "some-data:/x"),
        ("{type: bind, source: ./data, target: /x}", "data:/x"),
        ("{type: volume, source: data, target: /x, read_only: true}", "data:/x:ro"),
    ],
)
def test_a_volume_is_kept_on_the_device(volume, kept):
    """Whatever it was beside the Compose file."""
    assert service(f"volumes: ['{volume}']" if volume[0] != "{" else f"volumes: [{volume}]")[
        "volumes"
    ] == [kept]


def test_a_folder_with_data_says_how_to_fill_it():
    """Nothing on a device is what nobody put there."""
    files = {"radio/db.bin": "x"}
    told = remarks("volumes: ['./radio:/app/data']", files)
    assert "'radio' on the device and starts empty" in told
    assert "edgectl cp radio/. shop/web:/app/data" in told


def test_files_that_are_read_come_along():
    """One by one, or a folder of a few."""
    files = {"a.conf": "a", "conf/b": "b", "conf/d/c": "c"}
    lines = "volumes: ['./a.conf:/etc/x/a.conf:ro', './conf:/conf:ro']"
    assert service(lines, files)["files"] == {
        "/etc/x/a.conf": "a.conf",
        "/conf/b": "conf/b",
        "/conf/d/c": "conf/d/c",
    }


@pytest.mark.parametrize("content", ["a" * 70_000, "\0"])
def test_a_folder_of_other_things_is_a_volume(content):
    """That can be written to, or nobody could fill it."""
    lines = "volumes: ['./conf:/conf:ro']"
    assert service(lines, {"conf/b": content})["volumes"] == ["conf:/conf"]


def test_a_file_that_is_not_there_is_still_one():
    """Its name says so; `deploy` then misses it at this line."""
    found = service("volumes: ['./a.conf:/a.conf']")
    assert found["files"] == {"/a.conf": "a.conf"}


@pytest.mark.parametrize("path", ["/var/run/docker.sock", "/run/docker.sock"])
def test_docker_itself_is_refused(path):
    """A device has Podman, and gives it to nobody."""
    with pytest.raises(ManifestError, match="exclude the service with --without web"):
        service(f"volumes: ['{path}:/var/run/docker.sock:ro']")


def test_what_a_container_has_already_is_left_out():
    """The clock's files, and the kernel's."""
    lines = "volumes: ['/etc/localtime:/etc/localtime:ro', '/sys:/sys']"
    assert "volumes" not in service(lines)
    assert "set the time zone with the TZ variable" in remarks(lines)


def test_a_device_among_the_volumes_is_one():
    """As people mount their sticks."""
    found = service("volumes: ['/dev/ttyUSB0:/dev/ttyACM0', '/dev/snd:/dev/snd']")
    assert found["devices"] == ["/dev/ttyUSB0:/dev/ttyACM0", "/dev/snd"]


def test_a_volume_may_stand_for_a_folder():
    """By its options; one that only a driver can mount is refused."""
    text = """
services: {web: {image: a.b/c, volumes: ["data:/x"]}}
volumes:
  data: {driver: local, driver_opts: {type: none, o: bind, device: /srv/x}}
"""
    found = converted(text).content["workload"]["web"]
    assert found["volumes"] == ["/srv/x:/x"]
    with pytest.raises(ManifestError, match="cannot mount nfs on a device"):
        converted(text.replace("none", "nfs"))
    with pytest.raises(ManifestError, match='cannot use the driver "rclone"'):
        converted(text.replace("local", "rclone"))


def test_two_folders_are_never_one_volume():
    """Their names would say so."""
    with pytest.raises(ManifestError, match="a_b and a-b get the same volume name"):
        service("volumes: ['./a_b:/x', './a-b:/y']")


def test_a_folder_beside_a_volume_of_its_name_has_another():
    """Both are there."""
    text = """
services: {web: {image: a.b/c, volumes: ["data:/x", "./data:/y"]}}
volumes: {data: }
"""
    found = converted(text).content["workload"]["web"]
    assert found["volumes"] == ["data:/x", "data-folder:/y"]


def test_folders_in_memory():
    """With what a manifest knows of their options."""
    found = service(
        "tmpfs: ['/run', '/tmp:size=64m,mode=1777,uid=3', '/x:mode=755,exec']\n"
        "volumes: [{type: tmpfs, target: /y, tmpfs: {size: 500000000}}]\nshm_size: 1g"
    )
    assert found["tmpfs"][:2] == ["/y:size=500MB", "/run"]
    assert found["tmpfs"][2:] == ["/tmp:size=64MiB", "/x:mode=755,exec"]
    assert found["shm_size"] == "1GiB"


def test_who_reads_what_another_one_writes_has_the_same_volume():
    """And no copy of how it was when it was signed."""
    text = """
services:
  names: {image: a.b/c, volumes: ["./names:/etc/names"]}
  backup: {image: a.b/c, volumes: ["./names:/in:ro"]}
"""
    tables = converted(text, {"names/list": "a"}).content["workload"]
    assert tables["names"]["volumes"] == ["names:/etc/names"]
    assert tables["backup"]["volumes"] == ["names:/in"]
    assert "files" not in tables["backup"]


@pytest.mark.parametrize(
    ("volumes", "is_told"),
    [
        ("'./a:/d', './a/b:/e'", True),
        ("'./a:/d:ro', './a/b/c:/e'", True),
        ("'.:/d', './a:/e:ro'", True),
        ("'./a:/d', './a/b:/d/b'", False),
        ("'./a:/d:ro', './a/b:/e:ro'", False),
        ("'./a:/d', './ab:/e'", False),
        ("'/a:/d', '/a/b:/e'", False),
    ],
)
def test_a_folder_inside_of_another_is_cut_out_of_it(volumes, is_told):
    """What one writes, the other never sees; only the device's own stay as they are."""
    assert ("is separate from ." in remarks(f"volumes: [{volumes}]")) == is_told


@pytest.mark.parametrize("said", ["external: true", "external: {name: a}", "name: a"])
def test_a_volume_of_others_is_not_here(said):
    """Who wrote this counts on what is in it."""
    text = "services: {web: {image: a.b/c, volumes: ['d:/x']}}\nvolumes: {d: {SAID}}"
    (told,) = converted(text.replace("SAID", said)).notices
    assert "d is private to this deployment and starts empty" in told
    assert not converted(text.replace("SAID", "external: false")).notices


def test_a_part_of_a_volume_is_not_all_of_it():
    """Two programs would write over each other's files."""
    with pytest.raises(ManifestError, match="cannot mount a part of a volume"):
        service("volumes: [{source: d, target: /x, volume: {subpath: a}}]")


@pytest.mark.parametrize("volume", ["./s/go.sh:/x/go.sh:ro", "./s:/x:ro"])
def test_a_script_comes_as_a_text(volume):
    """As an entry point it would end with "permission denied"."""
    told = remarks(f"volumes: ['{volume}']", {"s/go.sh": "#!/bin/sh"})
    assert "/x/go.sh is not executable" in told
