"""Fleet-wide registry logins, against a registry with a password and a private CA.

The devices are fakes. test_pulls.py covers how real devices use a login.
"""

import base64
import json
import os
import ssl

import pytest

from edge.registry import access
from edge.registry.access import RegistryAccess
from tests.support import fake_devices, hubs, programs, registries
from tests.support.scripted_registry import create_private_ca

NAME, PASSWORD = registries.LOGIN
LOGIN = ("--username", NAME, "--password-stdin")


class Shop:
    """A fleet of one site, and a registry that requires a login."""

    def __init__(self, site, guarded, stage):
        self.site, self.guarded, self.stage = site, guarded, stage
        self.ec, self.rows = site.edgectl, site.rows
        self.host = guarded.name
        self.join = ""

    def manifest(self, name="till", **fields):
        """Write a manifest of one private image, and return its path."""
        lines = [f'name = "{name}"', "[workload.w]", f'image = "{self.host}/till:1"']
        fields = fields or {"every": '"*"'}
        lines += [f"{key} = {value}" for key, value in fields.items()]
        path = self.site.folder / f"{name}.toml"
        path.write_text("\n".join(lines))
        return str(path)

    def held(self, name, place=""):
        """Return the login that a device has, or None."""
        secret = access.login_secret_name(place or self.host)
        content = self.stage.puppets[name].secrets.get(secret)
        return content and access.decode_registry_access(content)


def doctor(shop):
    """Return the findings of `edgectl doctor`."""
    return json.loads(shop.ec("doctor", "-o", "json", code=1).stdout)


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """A hub and one device, and no login anywhere."""
    folder = tmp_path_factory.mktemp("shop")
    (folder / "registry").mkdir()
    ca, pem = create_private_ca(folder)
    (folder / "ca.pem").write_text(ca)
    with (
        hubs.site(folder) as site,
        registries.registry(folder / "registry") as registry,
        registries.authenticated_registry(registry, pem) as guarded,
        fake_devices.device_runner() as stage,
    ):
        site.extra = {"XDG_RUNTIME_DIR": str(folder), "DOCKER_CONFIG": str(folder)}
        site.extra |= {"XDG_CONFIG_HOME": str(folder)}
        registry.image("till", "1")
        shop = Shop(site, guarded, stage)
        shop.ec("fleet", "init", "shop", "--no-passphrase")
        proof = site.init()
        site.start()
        shop.ec("hub", "adopt", site.url, "--fingerprint", proof)
        words = ("token", "create", "--site", "lab", "--uses", "5")
        shop.join = shop.ec(*words).stdout
        stage.join("n1", shop.join)
        shop.ec("node", "approve", "n1")
        yield shop


def test_private_image_error_suggests_the_login_command(shop):
    output = shop.ec("plan", shop.manifest(), code=1).stderr
    assert "till.toml:3: workload.w.image" in output
    assert f"`edgectl registry login {shop.host} --ca FILE`" in output


def test_a_login_is_tried_before_it_is_sealed(shop):
    """A typo would otherwise reach the whole fleet."""
    ca = ("--ca", str(shop.site.folder / "ca.pem"))
    words = ("registry", "login", shop.host, *LOGIN)
    assert "--ca FILE" in shop.ec(*words, given=b"secret\n", code=4).stderr
    output = shop.ec(*words, *ca, given=b"wrong\n", code=4).stderr
    assert "credentials rejected" in output
    windows = shop.site.folder / "ca.cer"  # Windows exports DER, and writes text with a BOM
    pem = (shop.site.folder / "ca.pem").read_text()
    windows.write_bytes(ssl.PEM_cert_to_DER_cert(pem))
    marked = "secret\r\n".encode("utf-8-sig")
    output = shop.ec(*words, "--ca", str(windows), given=marked).stderr
    assert f"no deployment uses {shop.host} yet" in output
    assert shop.held("n1") is None


def test_deploy_sends_the_login_to_the_devices_that_need_it(shop):
    """`edgectl` also uses it if this machine has no login of its own."""
    output = shop.ec("deploy", shop.manifest()).stderr
    assert f"encrypted the login for {shop.host} for 1 device" in output
    shop.site.until("n1 has it", lambda: shop.held("n1"))
    login = shop.held("n1")
    assert (login.username, login.password) == (NAME, PASSWORD)
    assert login.ca == (shop.site.folder / "ca.pem").read_text()
    assert "encrypted the login" not in shop.ec("deploy", shop.manifest()).stderr


def test_init_uses_the_fleet_login(shop, tmp_path):
    environment = {**os.environ, "EDGE_HOME": str(shop.site.home), **shop.site.extra}
    words = ("init", f"{shop.host}/till:1")
    done = programs.run(programs.EDGECTL, words, environment=environment, folder=tmp_path)
    assert done.returncode == 0, done.stderr
    shop.ec("validate", str(tmp_path / "tutti.toml"))


def test_without_the_hub_init_gets_no_login_but_validate_and_schema_work(shop, tmp_path):
    environment = {**os.environ, "EDGE_HOME": str(shop.site.home), **shop.site.extra}
    shop.site.stop()
    try:
        words = ("init", f"{shop.host}/till:1")
        done = programs.run(programs.EDGECTL, words, environment=environment, folder=tmp_path)
        assert (done.returncode, list(tmp_path.iterdir())) == (5, []), done.stderr
        assert shop.rows("validate", shop.manifest())[0]["name"] == "till"
        assert "workload" in json.loads(shop.ec("schema").stdout)["properties"]
    finally:
        shop.site.start()


def test_disk_push_uses_the_fleet_login(shop):
    disk = shop.site.folder / "os.img"
    disk.write_bytes(bytes(510) + b"\x55\xaa")
    output = shop.ec("image", "disk", str(disk), f"{shop.host}/os:1").stdout
    assert output.startswith(f"{shop.host}/os:1@sha256:")


def test_login_is_listed_as_a_registry_and_not_as_a_secret(shop):
    assert shop.rows("secret", "list") == []
    (row,) = shop.rows("registry", "list")
    assert shop.ec("registry", "list", "-o", "yaml").stdout.startswith("- ")
    expected = {"registry": shop.host, "username": NAME, "own_ca": True}
    expected |= {"plain_http": False, "mirror": ""}
    assert row == {**expected, "nodes": ["n1"]}


def test_password_is_not_stored_in_plain_text(shop):
    folders = (shop.site.state, shop.site.home)
    files = [each for folder in folders for each in folder.rglob("*") if each.is_file()]
    plain = (b'"password":"secret"', base64.b64encode(b"till:secret"))
    assert files
    assert not [each for each in files if any(w in each.read_bytes() for w in plain)]


def test_sync_sends_the_login_to_a_new_device(shop):
    shop.stage.join("n2", shop.join)
    assert "n2" in shop.ec("plan", shop.manifest(), "--exit-code", code=2).stdout
    assert "node approve n2" in shop.ec("secret", "sync", "--yes", code=1).stderr
    shop.ec("node", "approve", "n2")
    output = shop.ec("secret", "sync").stderr
    assert f"encrypted the login for {shop.host} for 1 device" in output
    shop.site.until("n2 has it", lambda: shop.held("n2"))
    shop.ec("plan", shop.manifest(), "--exit-code")


def test_second_login_rotates_the_password_and_keeps_the_ca(shop):
    hashed = "$2b$04$fNmaYS1v3NCV76w2OzKlB.eSZ8yfjBUHw1DYhmSEC6rkxWrZhOMKG"
    registries.change_password(shop.guarded.folder, hashed)
    advice = [each["advice"] for each in doctor(shop)]
    assert f"edgectl registry login {shop.host}" in advice
    shop.ec("registry", "login", shop.host, *LOGIN, given=b"renewed")

    def is_new():
        return all(shop.held(each).password == "renewed" for each in ("n1", "n2"))

    shop.site.until("both have the new one", is_new)
    assert shop.held("n2").ca


def test_repository_path_can_have_its_own_login(shop):
    """It inherits the registry's CA."""
    place = f"{shop.host}/till"
    output = shop.ec("registry", "login", place, *LOGIN, given=b"renewed").stderr
    assert f"encrypted the login for {place} for 2 devices" in output
    known = {each["registry"] for each in shop.rows("registry", "list")}
    assert known == {shop.host, place}
    shop.site.until("n1 has it", lambda: shop.held("n1", place))
    assert shop.held("n1", place).ca == shop.held("n1").ca
    shop.ec("registry", "logout", place)


def test_local_podman_and_docker_logins_are_used(shop):
    auth = base64.b64encode(f"{NAME}:renewed".encode()).decode()
    ca = shop.site.folder / "containers/certs.d" / shop.host
    ca.mkdir(parents=True)
    (ca / "ca.crt").write_text((shop.site.folder / "ca.pem").read_text())
    file = shop.site.folder / "config.json"
    shop.ec("registry", "logout", shop.host)
    assert shop.ec("plan", shop.manifest("other"), code=None).returncode != 0
    file.write_text(json.dumps({"auths": {shop.host: {"auth": auth}}}))
    assert shop.rows("plan", shop.manifest("other"))


def test_a_logout_reaches_every_device(shop):
    """Nothing is left but the registry's name."""
    over = RegistryAccess(registry=shop.host)
    shop.site.until("n1 has none", lambda: shop.held("n1") == over)
    shop.site.until("n2 has none", lambda: shop.held("n2") == over)
    assert shop.rows("registry", "list") == []
    output = shop.ec("registry", "logout", shop.host, code=3).stderr
    assert "has no login for" in output


UNREACHABLE = "127.0.0.1:1"


def test_a_mirror_is_asked_first(shop):
    """Both edgectl and devices use it; the manifest still names the registry."""
    ca = ("--ca", str(shop.site.folder / "ca.pem"))
    output = shop.ec("registry", "mirror", UNREACHABLE, shop.host, code=4).stderr
    assert f"run `edgectl registry login {shop.host} --ca FILE` first" in output
    shop.ec("registry", "login", shop.host, *LOGIN, *ca, given=b"renewed")
    shop.ec("registry", "mirror", UNREACHABLE, shop.host)
    path = shop.site.folder / "far.toml"
    image = f'image = "{UNREACHABLE}/till:1"'
    path.write_text(f'name = "far"\n[workload.w]\n{image}\nevery = "*"\n')
    output = shop.ec("deploy", str(path)).stderr
    assert f"encrypted the mirror of {UNREACHABLE} for 2 devices" in output
    shop.site.until("n2 has it", lambda: shop.held("n2", UNREACHABLE))
    mirror = shop.held("n2", UNREACHABLE).mirror
    assert (mirror.registry, mirror.password) == (shop.host, "renewed")
    (row,) = (e for e in shop.rows("registry", "list") if e["registry"] == UNREACHABLE)
    assert (row["mirror"], row["nodes"]) == (shop.host, ["n1", "n2"])


def test_mirror_login_can_be_rotated_and_removed(shop):
    registries.change_password(shop.guarded.folder, registries.HASH)
    shop.ec("registry", "login", shop.host, *LOGIN, given=b"secret")

    def is_new():
        return shop.held("n1", UNREACHABLE).mirror.password == "secret"

    shop.site.until("n1 has the new one", is_new)
    shop.ec("registry", "mirror", UNREACHABLE, "--remove")
    over = RegistryAccess(registry=UNREACHABLE)
    shop.site.until("n1 has none", lambda: shop.held("n1", UNREACHABLE) == over)
    path = str(shop.site.folder / "far.toml")
    assert "cannot reach registry" in shop.ec("plan", path, code=1).stderr
