"""Image lookups against a fake registry, including unusual responses."""

import json

import pytest

from edge import manifest
from edge.blobs.image_index import sha256_digest
from edge.errors import ManifestError, TemporaryError, WireError
from edge.placement import platforms
from edge.registry.access import RegistryAccess
from edge.tools.ctl.output import terminal
from edge.tools.ctl.registry.indexes import DEFAULT_ARCHITECTURES
from edge.tools.ctl.registry.lookup import ImageLookup, RegistryAccessError
from edge.tools.ctl.registry.manifest_cache import ManifestCache
from tests.support.scripted_registry import ScriptedResponse, serve_scripted

OCI = "application/vnd.oci.image."
KNOWN = RegistryAccess(username="till", password="secret", is_plain=True)


class FakeRegistry(dict):
    """A registry's content by digest or tag; the methods return descriptors."""

    def add(self, content, kind="manifest.v1", tag="", **platform):
        """Put a document in, as an entry for a platform if one is given."""
        body = content if isinstance(content, bytes) else json.dumps(content).encode()
        digest = sha256_digest(body)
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
            return ScriptedResponse(404, b"{}")
        headers = (("Docker-Content-Digest", sha256_digest(body)),)
        return ScriptedResponse(200, body, headers)


@pytest.fixture
def registry():
    """An empty registry."""
    return FakeRegistry()


@pytest.fixture
def resolve(tmp_path):
    """Return a function that resolves an image like one command, with a shared cache."""

    def resolve(server, name="web:1", wanted=DEFAULT_ARCHITECTURES, access=KNOWN):
        lookup = ImageLookup(
            lambda *_: access, ManifestCache(tmp_path), notify=terminal.print_message
        )
        try:
            return lookup.resolve_reference(manifest.reference(f"{server.name}/{name}"), wanted)
        finally:
            lookup.close()

    return resolve


def ids(image):
    """Image IDs by architecture, of those that were read."""
    read = [each for each in image.platforms if not platforms.lacks_image_id(each)]
    return {each.architecture: each.image_id for each in read}


def config(registry, entry):
    """The image ID of an entry."""
    return json.loads(registry[entry["digest"]])["config"]["digest"]


def test_pulls_each_needed_architecture_once(registry, resolve):
    """Docker Hub allows ten anonymous pulls an hour; HEAD requests do not count."""
    names = ("amd64", "arm64", "386", "mips64le", "ppc64le", "riscv64", "s390x")
    registry.index("1", *(registry.image(architecture=each, word=each) for each in names))
    with serve_scripted(registry.rule) as server:
        assert set(ids(resolve(server))) == {"amd64", "arm64"}
        assert [each.method for each in server.asked] == ["HEAD", "GET", "GET", "GET"]
        resolve(server)
        assert [each.method for each in server.asked[4:]] == ["HEAD"]
        result = resolve(server, wanted={"riscv64"})
        assert set(ids(result)) == {"riscv64"}
        assert len(server.asked) == 7


def test_other_architectures_are_pinned_by_the_index(registry, resolve):
    """A device that joins later then runs the same image."""
    names = ("amd64", "arm64", "riscv64")
    available = {each: registry.image(architecture=each, word=each) for each in names}
    registry.index("1", *available.values())
    with serve_scripted(registry.rule) as server:
        result = resolve(server, wanted={"amd64"})
        assert [each.method for each in server.asked] == ["HEAD", "GET", "GET"]
    text = {each.architecture: each.manifest for each in result.platforms}
    assert text == {name: entry["digest"] for name, entry in available.items()}


def test_accepts_an_image_for_no_current_device(registry, resolve):
    registry.index("1", registry.image(architecture="arm64"))
    with serve_scripted(registry.rule) as server:
        (only,) = resolve(server, wanted={"amd64"}).platforms
    assert only.architecture == "arm64"
    assert not platforms.lacks_image_id(only)  # any device can mount it


def test_notices_a_moved_tag(registry, resolve):
    registry.image("1", word="old")
    with serve_scripted(registry.rule) as server:
        old = resolve(server)
        registry.image("1", word="new")
        assert resolve(server).digest != old.digest


def test_selects_the_variant_that_podman_picks(registry, resolve):
    special = registry.image(variant="v3", word="special")
    usual = registry.image(word="usual")
    registry.index("1", special, usual)
    with serve_scripted(registry.rule) as server:
        assert ids(resolve(server)) == {"amd64": config(registry, usual)}


def test_follows_a_nested_index(registry, resolve):
    image = registry.image()
    registry.index("1", registry.index("", image))
    with serve_scripted(registry.rule) as server:
        assert ids(resolve(server)) == {"amd64": config(registry, image)}


def test_reads_the_platform_of_a_bare_entry_from_its_config(registry, resolve):
    image = registry.image(architecture="arm64", is_bare=True)
    registry.index("1", image)
    with serve_scripted(registry.rule) as server:
        assert ids(resolve(server)) == {"arm64": config(registry, image)}


def test_resolves_an_image_without_an_index(registry, resolve):
    image = registry.image("1", architecture="arm", word="layer")
    with serve_scripted(registry.rule) as server:
        assert ids(resolve(server)) == {"arm": config(registry, image)}


def test_uses_the_login_or_names_the_login_command(registry, resolve):

    def rule(question):
        if question.headers["Authorization"]:
            return registry.rule(question)
        return ScriptedResponse(401, b"{}", (("WWW-Authenticate", 'Basic realm="R"'),))

    registry.image("1")
    with serve_scripted(rule) as server:
        assert resolve(server)
        advice = f"`edgectl registry login {server.name}`"
        with pytest.raises(RegistryAccessError, match=advice):
            resolve(server, "web:2", access=RegistryAccess(is_plain=True))
        with pytest.raises(RegistryAccessError, match="--plain-http"):
            resolve(server, access=RegistryAccess())


def test_rate_limit_error_quotes_the_registry_and_retry_time(resolve):
    text = b'{"errors":[{"message":"You have reached your pull rate limit."}]}'
    with serve_scripted(
        lambda _: ScriptedResponse(429, text, (("Retry-After", "21600"),))
    ) as server:
        words = "You have reached your pull rate limit; try again in 6 h"
        with pytest.raises(TemporaryError, match=words):
            resolve(server)


def test_rejects_a_manifest_with_the_wrong_digest(resolve):
    problem = pytest.raises(ManifestError, match="the response has digest")
    with serve_scripted(lambda _: ScriptedResponse(200, b"{}")) as server, problem:
        resolve(server, f"web@sha256:{'0' * 64}")


def test_rejects_a_config_with_the_wrong_digest(registry, resolve):
    entry = registry.image("1")
    registry[config(registry, entry)] = b'{"architecture":"arm64"}'
    with serve_scripted(registry.rule) as server, pytest.raises(ManifestError, match="has digest"):
        resolve(server)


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
def test_invalid_response_raises_wire_error(registry, resolve, body):
    registry.add(body, tag="1")
    with (
        serve_scripted(registry.rule) as server,
        pytest.raises(WireError, match=r"cannot (read|parse)"),
    ):
        resolve(server)


def test_rejects_an_index_that_is_also_an_image(registry, resolve):
    """CVE-2021-41190: two clients would run different images."""
    content = json.loads(registry[registry.image()["digest"]])
    registry.add({**content, "manifests": []}, tag="1")
    with (
        serve_scripted(registry.rule) as server,
        pytest.raises(ManifestError, match="both an index and an image"),
    ):
        resolve(server)


def test_rejects_an_image_for_no_usable_platform(registry, resolve):
    windows = {"digest": "x", "platform": {"architecture": "amd64", "os": "windows"}}
    registry.index("1", windows)
    registry.index("2", registry.image(architecture="s390x"))
    with serve_scripted(registry.rule) as server:
        with pytest.raises(ManifestError, match="no Linux image"):
            resolve(server)
        with pytest.raises(ManifestError, match="for s390x, not for amd64"):
            resolve(server, "web:2")


def test_limits_the_depth_of_nested_indexes(registry, resolve):
    inner = registry.index("", registry.image())
    for _ in range(9):
        inner = registry.index("1", inner)
    with serve_scripted(registry.rule) as server:
        with pytest.raises(ManifestError, match="no Linux image"):
            resolve(server)
        assert len(server.asked) < 9


def test_tries_the_mirror_first(registry, resolve, capsys):
    registry.image("1", word="mirrored")
    other = FakeRegistry()
    other.image("1", word="own")
    other.image("2", word="own")
    with serve_scripted(other.rule) as server, serve_scripted(registry.rule) as cache:
        mirror = RegistryAccess(registry=f"{cache.name}/hub", is_plain=True)
        access = RegistryAccess(is_plain=True, mirror=mirror)
        result = resolve(server, access=access)
        assert result.reference == f"{server.name}/web"
        assert (cache.paths()[0], server.paths()) == ("/v2/hub/web/manifests/1", [])
        assert resolve(server, "web:2", access=access)
    assert capsys.readouterr().err == ""


def test_warns_once_of_an_unreachable_mirror(registry, tmp_path, capsys):
    registry.image("1")
    with (
        serve_scripted(lambda _: ScriptedResponse(503)) as cache,
        serve_scripted(registry.rule) as server,
    ):
        mirror = RegistryAccess(registry=cache.name, is_plain=True)
        access = RegistryAccess(is_plain=True, mirror=mirror)
        lookup = ImageLookup(
            lambda *_: access, ManifestCache(tmp_path), notify=terminal.print_message
        )
        reference = manifest.reference(f"{server.name}/web:1")
        for _ in range(2):
            assert lookup.resolve_reference(reference, DEFAULT_ARCHITECTURES)
        lookup.close()
    text = capsys.readouterr().err
    assert text.count(f"cannot use the mirror of {server.name}") == 1


def test_reads_and_caches_exposed_ports(registry, tmp_path):
    config = registry.add({"config": {"ExposedPorts": {"80/tcp": {}, "53/udp": {}}}})
    with serve_scripted(registry.rule) as server:
        lookup = ImageLookup(
            lambda *_: KNOWN, ManifestCache(tmp_path), notify=terminal.print_message
        )
        name = f"{server.name}/web"
        assert lookup.exposed_ports(name, config["digest"]) == ("53/udp", "80/tcp")
        registry.clear()
        assert lookup.exposed_ports(name, config["digest"]) == ("53/udp", "80/tcp")
        lookup.close()


@pytest.mark.parametrize("is_indexed", [False, True])
def test_an_artifact_is_refused(registry, resolve, is_indexed):
    empty = registry.add({}) | {"mediaType": "application/vnd.oci.empty.v1+json"}
    entry = registry.add({"config": empty, "layers": []}, tag="1", architecture="amd64")
    if is_indexed:
        registry.index("1", entry)
    refusal = pytest.raises(ManifestError, match=r"artifact.*build = ")
    with serve_scripted(registry.rule) as server, refusal:
        resolve(server)
