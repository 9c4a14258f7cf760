"""Image resolution against a real registry. Unusual registries are covered by unit tests."""

import pytest

from edge import manifest
from edge.errors import ManifestError, TemporaryError
from edge.model import PlatformImage
from edge.tools.ctl.output import terminal
from edge.tools.ctl.registry.indexes import DEFAULT_ARCHITECTURES
from edge.tools.ctl.registry.lookup import RegistryAccessError
from edge.tools.ctl.registry.resolver import ImageResolver
from tests.support import registries as real


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    """Debian's docker-registry with a few images."""
    with real.registry(tmp_path_factory.mktemp("registry")) as registry:
        yield registry


@pytest.fixture
def resolver(tmp_path):
    """A machine without logins."""
    environment = {"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
    return ImageResolver(
        tmp_path / "manifests", environment=environment, notify=terminal.print_message
    )


@pytest.fixture
def resolve(resolver):
    """A function that resolves an image name, or raises the lookup's error."""

    def resolve(registry, name, wanted=DEFAULT_ARCHITECTURES):
        names = {name: manifest.reference(f"{registry}/{name}")}
        image = resolver.resolve_images(names, lambda: wanted).result()[name]
        if isinstance(image, ManifestError):
            raise image
        return image

    return resolve


def test_resolves_a_single_architecture_image(hub, resolve):
    pushed = hub.image("web", "1", "arm64")
    image = resolve(hub.name, "web:1")
    assert (image.reference, image.tag, image.digest) == (f"{hub.name}/web", "1", pushed.digest)
    (platform,) = image.platforms
    assert platform == PlatformImage(
        architecture="arm64", manifest=pushed.digest, image_id=pushed.image_id
    )


def test_an_index_has_one_image_for_each_architecture(hub, resolve):
    """Image IDs are resolved for the fleet's architectures; arm variants are distinct."""
    pushed = hub.index("multi", "1", "amd64", "arm64", "arm/v6", "arm/v7", "s390x")
    image = resolve(hub.name, "multi:1", DEFAULT_ARCHITECTURES | {"arm/v6"})
    assert image.digest == pushed[""].digest
    assert {each.architecture: each.image_id for each in image.platforms} == {
        name: pushed[name].image_id for name in ("amd64", "arm/v6", "arm/v7", "arm64")
    } | {"s390x": pushed["s390x"].digest}


def test_digest_takes_precedence_over_the_tag(hub, resolve):
    pushed = hub.image("pinned", "1")
    hub.image("pinned", "2")
    image = resolve(hub.name, f"pinned:2@{pushed.digest}")
    assert (image.digest, image.tag) == (pushed.digest, "2")


def test_resolves_a_nested_repository(hub, resolve):
    pushed = hub.image("team/web", "1")
    assert resolve(hub.name, "team/web:1").digest == pushed.digest


@pytest.mark.parametrize("name", ["nope:1", "web:nope", f"web@sha256:{'0' * 64}"])
def test_error_names_the_missing_image(hub, resolve, name):
    hub.image("web", "1")
    with pytest.raises(ManifestError, match="the registry has no such image") as caught:
        resolve(hub.name, name)
    assert f"{hub.name}/{name}" in str(caught.value)


def test_unreachable_registry_is_a_temporary_error(hub, resolve):
    """This gives exit code 1; 5 is reserved for the hub."""
    with pytest.raises(TemporaryError, match="cannot reach registry"):
        resolve("127.0.0.1:9", "web:1")
    assert hub


def test_non_loopback_registry_requires_tls(hub, resolve):
    port = hub.name.partition(":")[2]
    hub.image("web", "1")
    with pytest.raises(RegistryAccessError, match="--plain-http"):
        resolve(f"127.1:{port}", "web:1")


def test_resolves_several_images_with_separate_errors(hub, resolver):
    hub.image("web", "1")
    names = [f"{hub.name}/web:1", f"{hub.name}/nope:1"]
    images = resolver.resolve_images({name: manifest.reference(name) for name in names}).result()
    assert not isinstance(images[names[0]], ManifestError)
    assert isinstance(images[names[1]], ManifestError)


def test_layers_have_sizes(hub, resolver, resolve):
    hub.index("sized", "1", "amd64", "arm64")
    image = resolve(hub.name, "sized:1")
    wanted = [(image.reference, each.manifest) for each in image.platforms]
    layers = resolver.layer_sizes(wanted, {})
    sizes = [sum((layers[digest] or {}).values()) for _, digest in wanted]
    assert sizes == [len(b"sized 1-amd64 amd64"), len(b"sized 1-arm64 arm64")]


def test_layer_sizes_are_unknown_when_the_lookup_fails(hub, resolver):
    """A plan continues without them."""
    digests = ["sha256:" + digit * 64 for digit in "012"]
    hub.image("web", "1")
    wanted = [("127.0.0.1:9/web", each) for each in digests[:2]]
    wanted.append((f"{hub.name}/web", digests[2]))
    assert resolver.layer_sizes(wanted, {}) == dict.fromkeys(digests)
