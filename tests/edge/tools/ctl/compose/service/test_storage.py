"""Translation of volumes, bind mounts and tmpfs mounts."""

import pytest

from edge.errors import ManifestError
from tests.support.compose_files import conversion_notices, converted, service


@pytest.mark.parametrize(
    ("volume", "kept"),
    [
        ("data:/x", "data:/x"),
        ("My_Data:/x:ro", "my-data:/x:ro"),
        ("/srv/x:/x:Z", "/srv/x:/x:create"),
        ("/x/cache/", "web-x-cache:/x/cache"),
        ("./some/data:/x", "some-data:/x"),
        ("{type: bind, source: ./data, target: /x}", "data:/x"),
        ("{type: volume, source: data, target: /x, read_only: true}", "data:/x:ro"),
    ],
)
def test_translates_volume_syntax(volume, kept):
    assert service(f"volumes: ['{volume}']" if volume[0] != "{" else f"volumes: [{volume}]")[
        "volumes"
    ] == [kept]


def test_folder_with_data_seeds_its_volume():
    table = service("volumes: ['./radio:/app/data']", {"radio/db.bin": "x"})
    assert (table["volumes"], table["seeds"]) == (["radio:/app/data"], {"radio": "radio"})


def test_folder_that_cannot_be_sent_becomes_a_writable_volume():
    """It must be writable so that the user can copy the content into it."""
    lines = "volumes: ['./conf:/conf:ro']"
    assert service(lines, {"conf/b": "PRIVATE KEY" + "a" * 270_000})["volumes"] == ["conf:/conf"]


@pytest.mark.parametrize("path", ["/var/run/docker.sock", "/run/docker.sock"])
def test_rejects_the_docker_socket(path):
    with pytest.raises(ManifestError, match="exclude the service with --without web"):
        service(f"volumes: ['{path}:/var/run/docker.sock:ro']")


def test_ignores_time_zone_and_kernel_mounts():
    lines = "volumes: ['/etc/timezone:/etc/timezone:ro', '/sys:/sys']"
    assert "volumes" not in service(lines)
    assert "set the time zone with the TZ variable" in conversion_notices(lines)


def test_mount_under_dev_becomes_a_device():
    result = service("volumes: ['/dev/ttyUSB0:/dev/ttyACM0', '/dev/snd:/dev/snd']")
    assert result["devices"] == ["/dev/ttyUSB0:/dev/ttyACM0", "/dev/snd"]


def test_bind_driver_options_become_a_host_path():
    text = """
services: {web: {image: a.b/c, volumes: ["data:/x"]}}
volumes:
  data: {driver: local, driver_opts: {type: none, o: bind, device: /srv/x}}
"""
    result = converted(text).content["workload"]["web"]
    assert result["volumes"] == ["/srv/x:/x"]
    with pytest.raises(ManifestError, match="cannot mount this volume"):
        converted(text.replace("none", "nfs"))
    with pytest.raises(ManifestError, match='cannot use the driver "rclone"'):
        converted(text.replace("local", "rclone"))


def test_rejects_two_folders_with_one_volume_name():
    with pytest.raises(ManifestError, match="a_b and a-b get the same volume name"):
        service("volumes: ['./a_b:/x', './a-b:/y']")


def test_folder_named_like_a_volume_gets_a_suffix():
    text = """
services: {web: {image: a.b/c, volumes: ["data:/x", "./data:/y"]}}
volumes: {data: }
"""
    result = converted(text).content["workload"]["web"]
    assert result["volumes"] == ["data:/x", "data-folder:/y"]


def test_translates_tmpfs_and_shm_size():
    result = service(
        "tmpfs: ['/run', '/tmp:size=64m,mode=1777,uid=3', '/x:mode=755,exec']\n"
        "volumes: [{type: tmpfs, target: /y, tmpfs: {size: 500000000}}]\nshm_size: 1g"
    )
    assert result["tmpfs"][:2] == ["/y:size=500MB", "/run"]
    assert result["tmpfs"][2:] == ["/tmp:size=64MiB", "/x:mode=755,exec"]
    assert result["shm_size"] == "1GiB"


def test_reader_of_a_written_folder_shares_its_volume():
    text = """
services:
  names: {image: a.b/c, volumes: ["./names:/etc/names"]}
  backup: {image: a.b/c, volumes: ["./names:/in:ro"]}
"""
    tables = converted(text, {"names/list": "a"}).content["workload"]
    assert tables["names"]["volumes"] == ["names:/etc/names"]
    assert tables["backup"]["volumes"] == ["names:/in:ro"]
    assert "files" not in tables["backup"]


@pytest.mark.parametrize(
    ("volumes", "has_notice"),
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
def test_nested_mount_gets_a_notice(volumes, has_notice):
    """They become separate volumes, so one does not see what the other writes."""
    assert ("become separate volumes" in conversion_notices(f"volumes: [{volumes}]")) == has_notice


@pytest.mark.parametrize(
    ("fragment", "is_unsent", "has_notice"),
    [
        ("external: true", True, False),
        ("external: {name: a}", True, False),
        ("name: a", False, True),
        ("external: false", False, False),
    ],
)
def test_only_an_external_volume_must_exist(fragment, is_unsent, has_notice):
    text = "services: {web: {image: a.b/c, volumes: ['d:/x']}}\nvolumes: {d: {SAID}}"
    result = converted(text.replace("SAID", fragment))
    assert ("d" in result.unsent_volumes, bool(result.notices)) == (is_unsent, has_notice)


@pytest.mark.parametrize(
    "mount", ["'d:/x:nocopy'", "{source: d, target: /x, volume: {nocopy: true}}"]
)
def test_nocopy_gets_a_notice(mount):
    assert "nocopy" in conversion_notices(f"volumes: [{mount}]")


def test_rejects_a_volume_subpath():
    """Two programs would overwrite each other's files."""
    with pytest.raises(ManifestError, match="cannot mount a part of a volume"):
        service("volumes: [{source: d, target: /x, volume: {subpath: a}}]")


@pytest.mark.parametrize(
    ("volume", "mode", "is_reported"),
    [
        ("'/mnt:/x:rslave'", "rslave", False),
        ("'/mnt:/x:ro,rprivate'", "rprivate", False),
        ("'/mnt:/x:ro,rslave'", "rslave", True),
        ("'/mnt:/x:rprivate'", "rprivate", True),
        ("{type: bind, source: /mnt, target: /x, bind: {propagation: rshared}}", "rshared", True),
    ],
)
def test_reports_mount_propagation_that_devices_do_not_apply(volume, mode, is_reported):
    assert (mode in conversion_notices(f"volumes: [{volume}]")) == is_reported


def test_image_volume_becomes_a_mounted_image():
    table = service("volumes: [{type: image, source: 'me/model:2', target: /model/}]")
    assert table["mounts"] == {"/model": {"image": "docker.io/me/model:2"}}


@pytest.mark.parametrize("keys", ["", ", target: /model, image: {subpath: ../..}"])
def test_image_volume_needs_a_target_and_no_subpath(keys):
    with pytest.raises(ManifestError, match="image"):
        service(f"volumes: [{{type: image, source: model{keys}}}]")


@pytest.mark.parametrize("source", ["/proc/diskstats", "./diskstats"])
def test_ignores_a_mount_inside_proc(source):
    lines = f"volumes: ['{source}:/proc/diskstats:ro']"
    assert "volumes" not in service(lines)
    assert "has its own /proc" in conversion_notices(lines)


@pytest.mark.parametrize(
    "lines",
    [
        "tmpfs: ['/run/app:uid=1000,gid=1000,mode=0700']",
        "tmpfs: ['/run/app:gid=1000,mode=0770']",
        "volumes: [{type: tmpfs, target: /run/app, tmpfs: {mode: 0700}}]",
    ],
)
def test_warns_that_a_tmpfs_is_writable_by_all(lines):
    assert service(lines)["tmpfs"] == ["/run/app"]
    assert "warning" in conversion_notices(lines)
