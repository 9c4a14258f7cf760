"""A real hub with fake devices and three operators, who set and list secrets."""

from contextlib import contextmanager

import pytest

from tests.support import fake_devices, hubs, registries


class Shop:
    """A fleet of one site, its operator and two more."""

    def __init__(self, site, registry, stage):
        self.site, self.registry, self.stage = site, registry, stage
        self.ec, self.rows = site.edgectl, site.rows
        self.join = ""

    def manifest(self, name, secret="", **fields):
        """Write a manifest of one workload on every device, and return its path."""
        lines = [f'name = "{name}"', "[workload.w]"]
        lines += [f'image = "{self.registry.name}/web:1"', 'every = "*"']
        if secret:
            lines.append(f'secrets = {{ {secret} = "/run/secrets/{secret}" }}')
        lines += [f"{key} = {value}" for key, value in fields.items()]
        path = self.site.folder / f"{name}.toml"
        path.write_text("\n".join(lines))
        return str(path)

    def enrol(self, name, token, operator=None):
        """Enrol a device, which the fleet's first operator or ``operator`` approves."""
        device = self.stage.join(name, token)
        (operator or self.site).edgectl("node", "approve", name)
        return device

    def operator(self, name, *limits):
        """Add an operator with a machine of its own."""
        other = hubs.Site(
            folder=self.site.folder / name, port=self.site.port, broker_port=self.site.broker_port
        )
        root = self.rows("fleet", "show")["root"]
        words = ("--fleet", "shop", "--hub", self.site.url, "--root", root)
        other.edgectl("context", "add", "shop", *words)
        command = other.edgectl("key", "make", "--name", name, "--no-passphrase").stdout
        self.ec(*command.split()[1:], *limits)
        return other

    @contextmanager
    def only_the_root_key(self):
        (key,) = self.site.home.rglob("operator.key")
        hidden = key.rename(key.with_suffix(".hidden"))
        yield
        hidden.rename(key)

    def held(self, *names):
        """Return device → its secrets."""
        return {name: self.stage.puppets[name].secrets for name in names}


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """A hub, and one approved device."""
    for made in open_shop(tmp_path_factory):
        made.ec("node", "approve", "n1")
        yield made


@pytest.fixture(scope="module")
def new_shop(tmp_path_factory):
    """A hub, and one device that is not approved yet."""
    yield from open_shop(tmp_path_factory)


def open_shop(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shop")
    (folder / "registry").mkdir()
    with (
        hubs.site(folder) as site,
        registries.registry(folder / "registry") as registry,
        fake_devices.device_runner() as stage,
    ):
        registry.image("web", "1")
        shop = Shop(site, registry, stage)
        shop.ec("fleet", "init", "shop", "--no-passphrase")
        proof = site.init()
        site.start()
        shop.ec("hub", "adopt", site.url, "--fingerprint", proof)
        words = ("token", "create", "--site", "lab", "--uses", "5")
        shop.join = shop.ec(*words).stdout
        stage.join("n1", shop.join)
        yield shop


def set_value(machine, *words, value=b"1", code=0):
    options = ("--from-file", "-", "--yes")
    return machine.edgectl("secret", "set", *words, *options, given=value, code=code).stderr


def stored(shop):
    rows = shop.rows("secret", "list")
    return {e["name"]: (e["version"], e["nodes"]) for e in rows if e["name"].startswith("shop/")}


def received(shop, node, name):
    secrets = shop.stage.puppets[node].secrets
    shop.site.until(f"{node} holds {name}", lambda: name in secrets)
    return secrets[name]
