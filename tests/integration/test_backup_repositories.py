"""Real restic with real REST and S3 servers: what is restored, kept and reported."""

import os
import shutil
import subprocess
import time

import pytest
from msgspec.structs import replace

from edge.errors import RuntimeFailure
from edge.util.units import DAY, MIB, MINUTE
from node.backup.failures import InterruptedRestoreError
from node.backup.restore_choice import StartEmpty, WaitForBackup
from tests.support import backup_hub, restic
from tests.support.backup_device import PASSWORD, BackupDevice
from tests.support.disks_and_cgroups import tmpfs
from tests.support.file_metadata import ACL
from tests.support.labs import wait
from tests.support.restic import BackupServer, RestServer

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
all_servers = pytest.mark.parametrize("server", ["rest", "rest-server", "s3"], indirect=True)
append_only = pytest.mark.parametrize(
    "server", ["append-only", "rest-server append-only"], indirect=True
)
rest_server = pytest.mark.parametrize("server", ["rest-server"], indirect=True)
WITHOUT_CAPABILITIES = ("setpriv", "--bounding-set=-all")


@pytest.fixture
def server(request, tmp_path):
    kind = getattr(request, "param", "rest")
    options = {"is_s3": kind == "s3", "is_append_only": kind.endswith("append-only")}
    if kind == "s3":
        (tmp_path / "server/shop").mkdir(parents=True)  # the bucket
    program = RestServer if kind.startswith("rest-server") else BackupServer
    with program(tmp_path / "server", **options) as server:
        yield server


@pytest.fixture
def device(server, tmp_path):
    return BackupDevice(tmp_path / "device", server.url("shop"), keep=DAY)


@pytest.fixture
def replacement(server, tmp_path):
    return BackupDevice(tmp_path / "replacement", server.url("shop"), keep=DAY)


async def back_up_daily(device, days, **options):
    snapshots = []
    for day in range(days):
        device.now += DAY
        snapshots.append(await device.back_up(f"day {day}", **options))
    return snapshots


async def back_up_partially(device):
    unreadable = device.volume / "unreadable"
    unreadable.touch(mode=0)
    device.prefix = WITHOUT_CAPABILITIES
    assert not await device.back_up()
    assert device.status.code == "partial"
    device.prefix = ()
    unreadable.unlink()


def damage(path):
    with path.open("r+b") as file:
        file.seek(20)
        file.write(bytes(32))


@all_servers
async def test_a_replacement_restores_files_with_their_owners_and_holes(device, replacement):
    with (device.volume / "sparse").open("wb") as file:
        file.truncate(20 * MIB)
    (device.volume / "link").hardlink_to(device.volume / "sparse")
    os.mkfifo(device.volume / "pipe")
    attributes = {"user.tutti.link": b"12", "system.posix_acl_access": ACL}
    for name, value in attributes.items():
        os.setxattr(device.volume / "sparse", name, value)
    os.chown(device.volume, 999, 998)
    device.volume.chmod(0o2750)
    assert await device.find() == StartEmpty()
    await device.back_up("first")
    await device.back_up("second")
    assert (device.status.problem, device.status.other_history) == ("", "")

    (replacement.volume / "file").write_text("torn!!")  # as after an interrupted restore
    (replacement.volume / "stray").touch()
    choice = await replacement.find(device.status.last)
    assert await replacement.restore(choice.snapshot.id) == "second"
    top = replacement.volume.stat()
    assert (top.st_uid, top.st_gid, top.st_mode & 0o7777) == (999, 998, 0o2750)
    assert {e.name for e in replacement.volume.iterdir()} == {"file", "link", "pipe", "sparse"}
    assert (replacement.volume / "sparse").stat().st_blocks < 100
    assert {e: os.getxattr(replacement.volume / "sparse", e) for e in attributes} == attributes
    replacement.restart()
    assert replacement.status.last == device.status.last
    assert [each.counter for each in replacement.manager.list_backups()] == [1, 2]


@all_servers
async def test_a_mistyped_address_neither_starts_empty_nor_is_created(server, device, replacement):
    await device.back_up("rows")
    replacement.edit(repository=server.url("shpo"))
    replacement.timeout = 10
    assert (await replacement.find(device.status.last)).code in {"missing", "no-bucket"}
    assert [each.name for each in server.folder.iterdir()] == ["shop"]


async def test_only_a_changed_address_is_initialised_again(server, device):
    await device.back_up("rows")
    shutil.rmtree(server.folder / "shop")
    device.target = replace(device.target, slot="shop/renamed.1")
    device.restart()
    assert not await device.back_up()
    assert device.status.code == "missing"
    assert not any(server.folder.iterdir())
    device.edit(repository=server.url("other"))
    assert await device.back_up()
    assert (device.status.last.counter, device.status.code) == (2, "")


async def test_an_empty_start_without_the_server_keeps_the_earlier_backups(
    server, device, replacement
):
    good = await device.back_up("rows")
    server.stop()
    replacement.timeout = 5
    assert (await replacement.find(device.status.last)).code == "unreachable"
    assert await replacement.find() == StartEmpty()
    server.start()
    replacement.timeout = 300
    later = await back_up_daily(replacement, 4, history="b2")
    assert server.snapshot_ids("shop") == {good, *later[1:]}
    assert replacement.status.other_history == good
    assert await replacement.restore(good) == "rows"
    assert not replacement.status.other_history


async def test_a_restored_disk_image_does_not_push_out_newer_backups(server, device):
    await device.back_up("old")
    state = (device.folder / "backups.json").read_bytes()
    newer = await device.back_up("new")
    (device.folder / "backups.json").write_bytes(state)
    device.restart()
    await back_up_daily(device, 3)
    assert device.status.other_history == newer
    assert newer in server.snapshot_ids("shop")


@pytest.mark.parametrize("server", ["s3"], indirect=True)
async def test_partial_and_future_snapshots_do_not_win(server, device, replacement):
    device.now += 3000 * DAY
    future = await device.back_up("future")
    device.now -= 3000 * DAY
    good = await device.back_up("present")
    await back_up_partially(device)
    assert len(server.snapshot_ids("shop")) == 3
    assert (await replacement.find()).snapshot.id == good
    newest = await device.back_up()
    assert server.snapshot_ids("shop") == {future, good, newest}
    assert not device.status.problem


@append_only
async def test_pruning_on_the_server_keeps_the_last_good_snapshots(server, device):
    device.edit(keep=0)
    device.now = time.time() - 400 * DAY
    expired = await device.back_up("expired")
    device.now += 40 * DAY
    good = await back_up_daily(device, 2)
    for _ in range(3):
        device.now += 40 * DAY
        await back_up_partially(device)
    good.append(await device.back_up("before the volume was emptied"))
    (device.volume / "file").unlink()
    for _ in range(3):
        device.now += 40 * DAY
        await device.back_up()
    device.now = 1000.0
    good.append(await device.back_up("with an unset clock"))
    policy = ("--keep-within", "30d", "--keep-last", "3", "--prune")
    restic.run(server.folder / "shop", PASSWORD, "forget", *policy)
    assert {*good} <= server.snapshot_ids("shop")
    assert expired not in server.snapshot_ids("shop")


@append_only
async def test_a_server_that_refuses_to_forget_is_reported(server, device):
    snapshots = await back_up_daily(device, 4)
    assert device.status.code == "append-only"
    assert server.snapshot_ids("shop") == {*snapshots}


async def test_a_stale_exclusive_lock_is_removed_but_not_a_live_one(server, device):
    await device.back_up(os.urandom(MIB).hex())
    env = {"RESTIC_REPOSITORY": server.url("shop"), "RESTIC_PASSWORD": PASSWORD}
    slow_check = (restic.program("restic"), "check", "--no-cache", "--read-data")
    with subprocess.Popen((*slow_check, "--limit-download=2"), env=env) as holder:
        try:
            wait(lambda: any((server.folder / "shop/locks").iterdir()), "the lock")
            assert not await device.back_up()
            assert device.status.code == "locked"
            assert await device.restore(device.status.last.snapshot)
        finally:
            holder.kill()
    assert await device.back_up()


def leave_lock(server, *command):
    """Kill another host's restic. The lock's date is in the future for the device's clock."""
    env = {"RESTIC_REPOSITORY": server.url("shop"), "RESTIC_PASSWORD": PASSWORD}
    other_host = ("unshare", "--uts", "sh", "-c", 'hostname other; exec "$@"', "sh")
    argv = (*other_host, restic.program("restic"), "--no-cache", *command)
    with subprocess.Popen(argv, env=env | {"PATH": os.defpath}, stdin=subprocess.PIPE) as holder:
        try:
            wait(lambda: any((server.folder / "shop/locks").glob("[0-9a-f]" * 64)), "the lock")
        finally:
            holder.kill()


@rest_server
async def test_a_lock_from_the_future_is_removed_once_nobody_renews_it(server, device):
    await device.back_up(os.urandom(MIB).hex())
    slow_check = ("check", "--read-data", "--limit-download=2")
    leave_lock(server, *slow_check)
    assert not await device.back_up()
    restic.run(server.url("shop"), PASSWORD, "unlock", "--remove-all")
    leave_lock(server, *slow_check)  # as if it had been renewed
    for minutes in (31, 20):
        device.now += minutes * MINUTE
        assert not await device.back_up()
    device.now += 11 * MINUTE
    device.restart()
    assert await device.back_up()
    assert not device.status.problem


@rest_server
async def test_a_lock_from_the_future_does_not_prevent_pruning_for_good(server, device):
    first = await device.back_up("rows")
    leave_lock(server, "backup", "--stdin")
    await back_up_daily(device, 5)
    assert first not in server.snapshot_ids("shop")
    assert not device.status.problem


@rest_server
async def test_a_restore_downloads_only_what_an_interrupted_one_lacks(server, device, replacement):
    rows = os.urandom(MIB).hex()
    await device.back_up(rows)
    pack = max((server.folder / "shop/data").glob("*/*"), key=lambda each: each.stat().st_size)
    earlier = set((server.folder / "shop/data").glob("*/*"))
    (device.volume / "later").write_bytes(os.urandom(MIB))
    snapshot = await device.back_up()
    added = set((server.folder / "shop/data").glob("*/*")) - earlier
    later_pack = max(added, key=lambda each: each.stat().st_size)
    withheld = later_pack.rename(server.folder / "withheld")
    os.mkfifo(later_pack)  # the server hangs when it opens this
    replacement.timeout = 30
    with pytest.raises(InterruptedRestoreError):
        await replacement.restore(snapshot)
    withheld.replace(later_pack)
    pack.unlink()
    assert await replacement.restore(snapshot) == rows
    assert (replacement.volume / "later").read_bytes() == (device.volume / "later").read_bytes()


async def test_an_interrupted_init_is_reported_and_not_deleted(server, device):
    restic.run(server.url("shop"), PASSWORD, "init")
    (server.folder / "shop/config").unlink()
    assert not await device.back_up("rows")
    assert device.status.code == "half-initialised"
    assert any((server.folder / "shop/keys").iterdir())


async def test_a_damaged_snapshot_blocks_the_restore_and_offers_the_older_one(
    server, device, replacement
):
    older, newer = await back_up_daily(device, 2)
    damage(server.folder / "shop/snapshots" / newer)
    assert (await replacement.find(device.status.last)).code == "damaged"
    assert (await replacement.find()).code == "damaged"
    assert [each.id for each in replacement.manager.list_backups()] == [older]
    assert await replacement.restore(older) == "day 0"
    device.now += 7 * DAY  # its cache has the snapshot, so only the weekly check notices
    assert await device.back_up()
    assert device.status.code == "damaged"


async def test_damaged_data_fails_the_restore_and_stops_pruning(server, device, replacement):
    older = await device.back_up("rows")
    newer = await device.back_up(os.urandom(MIB).hex())
    pack = max((server.folder / "shop/data").glob("*/*"), key=lambda each: each.stat().st_size)
    intact = pack.read_bytes()
    damage(pack)
    with pytest.raises(RuntimeFailure):
        await replacement.restore(newer)
    assert replacement.status.code == "damaged"
    assert await replacement.restore(older) == "rows"
    await back_up_daily(replacement, 2)
    assert replacement.status.code == "damaged"
    assert older in server.snapshot_ids("shop")
    pack.write_bytes(intact)
    await back_up_daily(replacement, 1)
    assert not replacement.status.problem


async def test_a_restore_that_does_not_fit_writes_nothing(device, tmp_path):
    snapshot = await device.back_up(os.urandom(MIB).hex())
    with tmpfs(tmp_path / "small", "size=257m") as small:
        with pytest.raises(RuntimeFailure):
            await device.manager.restore(device.target, snapshot, str(small))
        assert not any(small.iterdir())


@pytest.mark.parametrize(("password", "code"), [(PASSWORD, "shared"), ("own", "wrong-password")])
async def test_a_second_fleet_neither_restores_nor_writes(server, device, tmp_path, password, code):
    await device.back_up("rows")
    before = {*server.folder.rglob("*")}
    other = BackupDevice(tmp_path / "other", server.url("shop"), fleet_id="namesake")
    other.password = password
    assert isinstance(await other.find(), StartEmpty if code == "shared" else WaitForBackup)
    assert not await other.back_up("other rows", history="b2")
    assert other.status.code == code
    assert {*server.folder.rglob("*")} == before


async def test_a_huge_counter_from_the_hub_does_not_hide_later_snapshots(device, replacement):
    await device.find(backup_hub.record(2**50))
    snapshot = await device.back_up("rows")
    assert (await replacement.find()).snapshot.id == snapshot


@rest_server
@pytest.mark.parametrize("path", ["shop-1/n1/shop", "shop-1/config", "shop-1/data"])
async def test_a_path_that_rest_server_refuses_is_reported_with_its_rule(server, device, path):
    device.edit(repository=server.url(path))
    assert not await device.back_up("rows")
    assert device.status.code == "bad-path"


async def test_a_wrong_password_never_starts_a_workload_empty(device, replacement):
    await device.back_up("rows")
    replacement.password = "mistyped"
    assert isinstance(await replacement.find(None), WaitForBackup)


async def test_an_image_without_rclone_is_no_damaged_repository(device):
    device.prefix = ("env", "PATH=/nonexistent")
    device.edit(repository="rclone:remote:shop")
    assert not await device.back_up("rows")
    assert device.status.code == "local"


@all_servers
async def test_a_test_creates_the_repository_and_finds_a_wrong_password(device, replacement):
    assert not await device.manager.check_repository(device.target)
    async with device.open("", device.target.workload.backup_helper, None) as commands:
        await commands.initialise()  # as if the first upload had found no repository either
    assert await device.back_up("rows")
    replacement.password = "mistyped"
    assert await replacement.manager.check_repository(replacement.target)
    assert replacement.status.code == "wrong-password"
