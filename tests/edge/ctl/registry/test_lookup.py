"""Images looked up at registries that answer as odd ones do."""

import json

import pytest

from edge import manifest
from edge.ctl.registry import indexes
from edge.ctl.registry.indexes import DEFAULT_ARCHITECTURES
from edge.ctl.registry.lookup import ImageLookup, RegistryAccessError
from edge.ctl.registry.manifest_cache import ManifestCache
from edge.errors import ManifestError, TemporaryError, WireError
from edge.placement import platforms
from edge.registry.access import RegistryAccess
from tests.support.odd_registry import Said, odd

OCI = "application/vnd.oci.image."
KNOWN = RegistryAccess(username="till", password="secret", is_plain=True)


class Shelf(dict):
    """What a registry has, by digest or tag; every method returns a descriptor."""

    def add(self, content, kind="manifest.v1", tag="", **platform):
        """Put a document in, as an entry for a platform if one is given."""
        body = content if isinstance(content, bytes) else json.dumps(content).encode()
        digest = indexes.content_digest(body)
        self[digest] = body
        if tag:
            self[tag] = body
        entry = {"mediaType": f"{OCI}{kind}+json", "digest": digest, "size": len(body)}
        return entry | ({"platform": {"os": "linux", **platform}} if platform else {})

    def image(self, tag="", architecture="amd64", variant="", *, is_bare=False, word=""):
        """Put an image in; a bare entry does not say what it is for."""
        platform = {"architecture": architecture} | ({"variant": variant} if variant else {})
        config = self.add({"os": "linux", "word": word, **platform}, "config.v1")
        layer = {"digest": f"sha256:{word}", "size": 7}
        content = {"config": config, "layers": [layer], "word": word + variant}
        return self.add(content, tag=tag, **({} if is_bare else platform))

    def index(self, tag, *entries):
        """Put an index in."""
        return self.add({"manifests": list(entries)}, "index.v1", tag)

    def rule(self, question):
        """Answer as a registry does."""
        body = self.get(question.path.rpartition("/")[2])
        if body is None:
            return Said(404, b"{}")
        headers = (("Docker-Content-Digest", indexes.content_digest(body)),)
        return Said(200, body, headers)


@pytest.fixture
def shelf():
    """An empty registry."""
    return Shelf()


@pytest.fixture
def look(tmp_path):
    """Looks an image up as one command does; the next one remembers."""

    def look(server, name="web:1", wanted=DEFAULT_ARCHITECTURES, access=KNOWN):
        lookup = ImageLookup(lambda *_: access, ManifestCache(tmp_path))
        try:
            return lookup.resolve(manifest.reference(f"{server.name}/{name}"), wanted)
        finally:
            lookup.close()

    return look


def ids(image):
    """Image IDs by architecture, of those that were read."""
    read = [each for each in image.platforms if not platforms.is_unresolved(each)]
    return {each.architecture: each.image_id for each in read}


def config(shelf, entry):
    """The image ID of an entry."""
    return json.loads(shelf[entry["digest"]])["config"]["digest"]


def test_an_official_image_costs_one_pull_for_each_architecture_once(shelf, look):
    """Docker Hub gives ten an hour to who has no account; HEAD does not count."""
    names = ("amd64", "arm64", "386", "mips64le", "ppc64le", "riscv64", "s390x")
    shelf.index("1", *(shelf.image(architecture=each, word=each) for each in names))
    with odd(shelf.rule) as server:
        assert set(ids(look(server))) == {"amd64", "arm64"}
        assert [each.method for each in server.asked] == ["HEAD", "GET", "GET", "GET"]
        look(server)
        assert [each.method for each in server.asked[4:]] == ["HEAD"]
        found = look(server, wanted={"riscv64"})
        assert set(ids(found)) == {"riscv64"}
        assert len(server.asked) == 7


def test_what_no_device_needs_yet_is_pinned_by_the_index(shelf, look):
    """A device of another kind that joins later runs the very same image."""
    names = ("amd64", "arm64", "riscv64")
    there = {each: shelf.image(architecture=each, word=each) for each in names}
    shelf.index("1", *there.values())
    with odd(shelf.rule) as server:
        found = look(server, wanted={"amd64"})
        assert [each.method for each in server.asked] == ["HEAD", "GET", "GET"]
    said = {each.architecture: each.manifest for each in found.platforms}
    assert said == {name: entry["digest"] for name, entry in there.items()}


def test_an_image_for_devices_that_are_still_to_come(shelf, look):
    """People sign first and plug in later."""
    shelf.index("1", shelf.image(architecture="arm64"))
    with odd(shelf.rule) as server:
        (only,) = look(server, wanted={"amd64"}).platforms
    assert platforms.is_unresolved(only)


def test_a_tag_that_moved_is_noticed(shelf, look):
    """Only what a digest stands for is remembered."""
    shelf.image("1", word="old")
    with odd(shelf.rule) as server:
        old = look(server)
        shelf.image("1", word="new")
        assert look(server).digest != old.digest


def test_the_variant_that_podman_takes(shelf, look):
    """An index may list amd64 twice."""
    special = shelf.image(variant="v3", word="special")
    usual = shelf.image(word="usual")
    shelf.index("1", special, usual)
    with odd(shelf.rule) as server:
        assert ids(look(server)) == {"amd64": config(shelf, usual)}


def test_an_index_in_an_index(shelf, look):
    """Some builders make them."""
    image = shelf.image()
    shelf.index("1", shelf.index("", image))
    with odd(shelf.rule) as server:
        assert ids(look(server)) == {"amd64": config(shelf, image)}


def test_an_entry_that_does_not_say_what_it_is_for(shelf, look):
    """Its configuration does."""
    image = shelf.image(architecture="arm64", is_bare=True)
    shelf.index("1", image)
    with odd(shelf.rule) as server:
        assert ids(look(server)) == {"arm64": config(shelf, image)}


def test_an_image_without_an_index(shelf, look):
    """Built on a Pi of old: arm, and no word of which."""
    image = shelf.image("1", architecture="arm", word="layer")
    with odd(shelf.rule) as server:
        assert ids(look(server)) == {"arm": config(shelf, image)}


def test_a_registry_that_wants_a_login(shelf, look):
    """Given from the first question on; without one the command is named."""

    def rule(question):
        if question.headers["Authorization"]:
            return shelf.rule(question)
        return Said(401, b"{}", (("WWW-Authenticate", 'Basic realm="R"'),))

    shelf.image("1")
    with odd(rule) as server:
        assert look(server)
        advice = f"`edgectl registry login {server.name}`"
        with pytest.raises(RegistryAccessError, match=advice):
            look(server, "web:2", access=RegistryAccess(is_plain=True))
        with pytest.raises(RegistryAccessError, match="--plain-http"):
            look(server, access=RegistryAccess())


def test_too_many_questions_are_said_in_the_registrys_words(look):
    """With the time it names, not "try again"."""
    said = b'{"errors":[{"message":"You have reached your pull rate limit."}]}'
    with odd(lambda _: Said(429, said, (("Retry-After", "21600"),))) as server:
        words = "You have reached your pull rate limit; try again in 6 h"
        with pytest.raises(TemporaryError, match=words):
            look(server)


def test_other_bytes_than_asked_for_are_refused(look):
    """A digest is believed because it was computed here."""
    problem = pytest.raises(ManifestError, match="the response has digest")
    with odd(lambda _: Said(200, b"{}")) as server, problem:
        look(server, f"web@sha256:{'0' * 64}")


def test_another_configuration_than_named_is_refused(shelf, look):
    """The image ID is part of what is signed."""
    entry = shelf.image("1")
    shelf[config(shelf, entry)] = b'{"architecture":"arm64"}'
    with odd(shelf.rule) as server, pytest.raises(ManifestError, match="has digest"):
        look(server)


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"[]",
        b"{",
        b'{"config":{"digest":"md5:1"}}',
        b"[" * 100_000,
        b'{"manifests":[{"digest":1}]}',
    ],
)
def test_nonsense_is_an_error_of_ours(shelf, look, body):
    """A sentence, whatever a registry sends."""
    shelf.add(body, tag="1")
    with odd(shelf.rule) as server, pytest.raises(WireError, match="cannot read"):
        look(server)


def test_an_index_that_is_an_image_too_is_refused(shelf, look):
    """CVE-2021-41190: two readers would run two things."""
    content = json.loads(shelf[shelf.image()["digest"]])
    shelf.add({**content, "manifests": []}, tag="1")
    with odd(shelf.rule) as server, pytest.raises(ManifestError, match="at once"):
        look(server)


def test_an_image_for_no_device_of_the_fleet_is_refused(shelf, look):
    """Windows alone, or a mainframe."""
    windows = {"digest": "x", "platform": {"architecture": "amd64", "os": "windows"}}
    shelf.index("1", windows)
    shelf.index("2", shelf.image(architecture="s390x"))
    with odd(shelf.rule) as server:
        with pytest.raises(ManifestError, match="no Linux image"):
            look(server)
        with pytest.raises(ManifestError, match="for s390x, not for amd64"):
            look(server, "web:2")


def test_an_index_that_holds_itself_ends(shelf, look):
    """A digest makes that impossible; a row of indexes does not."""
    inner = shelf.index("", shelf.image())
    for _ in range(9):
        inner = shelf.index("1", inner)
    with odd(shelf.rule) as server:
        with pytest.raises(ManifestError, match="no Linux image"):
            look(server)
        assert len(server.asked) < 9


def test_a_mirror_is_asked_first(shelf, look, capsys):
    """What is signed names the registry; what the mirror lacks comes from there."""
    shelf.image("1", word="mirrored")
    other = Shelf()
    other.image("1", word="own")
    other.image("2", word="own")
    with odd(other.rule) as server, odd(shelf.rule) as cache:
        mirror = RegistryAccess(registry=f"{cache.name}/hub", is_plain=True)
        access = RegistryAccess(is_plain=True, mirror=mirror)
        found = look(server, access=access)
        assert found.reference == f"{server.name}/web"
        assert (cache.paths()[0], server.paths()) == ("/v2/hub/web/manifests/1", [])
        assert look(server, "web:2", access=access)
    assert capsys.readouterr().err == ""


def test_a_mirror_that_is_away_is_named_once(shelf, tmp_path, capsys):
    """And the registry itself answers."""
    shelf.image("1")
    with odd(lambda _: Said(503)) as cache, odd(shelf.rule) as server:
        mirror = RegistryAccess(registry=cache.name, is_plain=True)
        access = RegistryAccess(is_plain=True, mirror=mirror)
        lookup = ImageLookup(lambda *_: access, ManifestCache(tmp_path))
        reference = manifest.reference(f"{server.name}/web:1")
        for _ in range(2):
            assert lookup.resolve(reference, DEFAULT_ARCHITECTURES)
        lookup.close()
    said = capsys.readouterr().err
    assert said.count(f"cannot use the mirror of {server.name}") == 1


def test_an_image_says_which_ports_it_has(shelf, tmp_path):
    """In its configuration, which is asked for once."""
    config = shelf.add({"config": {"ExposedPorts": {"80/tcp": {}, "53/udp": {}}}})
    with odd(shelf.rule) as server:
        lookup = ImageLookup(lambda *_: KNOWN, ManifestCache(tmp_path))
        name = f"{server.name}/web"
        assert lookup.exposed_ports(name, config["digest"]) == ("53/udp", "80/tcp")
        shelf.clear()
        assert lookup.exposed_ports(name, config["digest"]) == ("53/udp", "80/tcp")
        lookup.close()
