"""The secrets and the image of `backup`, with a real hub. The tests build on each other."""

import json

import pytest

from tests.support import secret_shop
from tests.support.secret_shop import received, set_value, stored

pytestmark = pytest.mark.long
shop = secret_shop.shop

COMPOSE = """name: shop
x-edge:
  secret: {{ pw: {{ per: site }} }}
volumes: {{ data: {{}} }}
services:
  db:
    image: {registry}/web:1
    volumes: ["data:/data"]
    x-edge:
      every: site
      backup:
        repository: rest:https://backup.example/@{{site}}/shop
        password_secret: pw
        image: {registry}/restic:1
        via_hub: true
        env: {{ RESTIC_REST_USERNAME: "@{{site}}" }}
        secrets: {{ {login}: $$RESTIC_REST_PASSWORD }}
        files: {{ /ca.pem: ca.pem }}
"""


def deploy(shop, login="login", code=0):
    path = shop.site.folder / "compose.yaml"
    path.write_text(COMPOSE.format(registry=shop.registry.name, login=login))
    path.with_name("ca.pem").write_text("a certificate")
    return shop.ec("deploy", str(path), "--yes", code=code).stderr


def exports(shop):
    entries = map(json.loads, shop.ec("audit", "-o", "json").stdout.splitlines())
    return [(e["type"], e["subject"]) for e in entries if e["action"] == "secret-export"]


def test_a_device_gets_its_own_password_and_the_hub_stores_the_image(shop):
    shop.registry.image("restic", "1")
    shop.ec("secret", "generate", "shop/pw", "--site", "lab", "--site", "closed")
    shop.ec("secret", "generate", "shop/login")
    deploy(shop)
    received(shop, "n1", "shop/pw~lab")
    assert shop.held("n1")["n1"].keys() == {"shop/pw~lab", "shop/login"}
    used = {
        e["image"] for e in shop.rows("get", "images")["images"] if e["stored"] and e["used_by"]
    }
    assert used == {f"{shop.registry.name}/restic"}
    shop.ec("secret", "remove", "shop/pw", "--site", "lab", "--yes", code=1)


def test_an_update_with_an_unset_login_is_refused(shop):
    assert "shop/typo" in deploy(shop, login="typo", code=1)


def test_a_compose_file_cannot_replace_a_password(shop, tmp_path):
    image = f"{shop.registry.name}/web:1"
    backup = {"repository": "s3:s3.example/notes", "password_secret": "pw", "image": image}
    db = {"image": image, "volumes": ["data:/d"], "secrets": ["pw"], "x-edge": {"backup": backup}}
    project = {"services": {"db": db}, "volumes": {"data": {}}, "secrets": {"pw": {"file": "pw"}}}
    (tmp_path / "compose.yaml").write_text(json.dumps({"name": "notes", **project}))
    for password, code in (("first", 0), ("second", 1)):
        (tmp_path / "pw").write_text(password)
        shop.ec("deploy", str(tmp_path / "compose.yaml"), "--yes", code=code)
    assert received(shop, "n1", "notes/pw") == b"first"


def test_an_export_writes_private_files_and_is_audited(shop, tmp_path):
    folder = tmp_path / "safe"
    shop.ec("secret", "export", "shop/pw", str(folder))
    assert (folder / "lab").read_bytes() == received(shop, "n1", "shop/pw~lab")
    modes = {each.name: each.stat().st_mode & 0o777 for each in folder.iterdir()}
    assert modes == {"closed": 0o600, "lab": 0o600}
    shop.ec("secret", "export", "shop/pw", str(folder), "--site", "lab")
    shop.ec("secret", "export", "shop/login", str(folder))
    assert (folder / "login").read_bytes() == received(shop, "n1", "shop/login")
    names = ("pw~closed", "pw~lab", "pw~lab", "login")
    assert exports(shop) == [("verified", f"secret/shop/{name}") for name in names]


def test_a_refused_export_changes_nothing(shop, tmp_path):
    before = exports(shop)
    (tmp_path / "lab").write_text("older")
    shop.ec("secret", "export", "shop/pw", str(tmp_path), code=1)
    shop.ec("secret", "export", "shop/pw", str(tmp_path), "--site", "other", code=3)
    shop.ec("secret", "export", "shop/other", str(tmp_path), code=3)
    assert [each.read_text() for each in tmp_path.iterdir()] == ["older"]
    assert exports(shop) == before


def test_only_replacing_a_password_needs_confirmation(shop):
    words = ("secret", "set", "shop/pw", "--from-file", "-", "--site")
    shop.ec(*words, "new", given=b"1")
    shop.ec(*words, "new", given=b"1")
    shop.ec(*words, "lab", given=b"1", code=1)
    assert stored(shop)["shop/pw~lab"] == (1, ["n1"])
    set_value(shop.site, "shop/pw", "--site", "lab", "--wait")
    assert stored(shop)["shop/pw~lab"] == (2, ["n1"])
