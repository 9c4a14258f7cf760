"""Deploy keys, and a deployment whose workloads `web` and `api` each name one of them."""

from msgspec.structs import replace

from edge.blobs.image_index import sha256_digest
from edge.documents import RestrictedKey, RestrictedKeys
from edge.documents.deploy_keys import SUPPORT_QUOTA
from edge.model import PlatformImage
from edge.trust import grants
from tests.support import builders as a

CI, BACKEND, VIEWER, HELPDESK = map(a.signing_key, ("ci", "backend", "viewer", "helpdesk"))
LIFETIME = 90 * a.DAY


def key_list(version=1, **changes_to_ci):
    def entry(name, role):
        key, until = a.signing_key(name).public, a.NOW + LIFETIME
        return RestrictedKey(name=name, role=role, key=key, expires_at=until, quota=1 << 20)

    ci = replace(entry("ci", "deploy"), **changes_to_ci)
    keys = (ci, entry("backend", "deploy"), entry("viewer", "read-only"))
    return RestrictedKeys(fleet=a.FLEET, version=version, issued_at=a.NOW, keys=keys)


def with_support_key(version=1, **changes):
    """Return the list of restricted keys with the support key `helpdesk`."""
    listed = key_list(version)
    entry = replace(listed.keys[-1], name="helpdesk", key=HELPDESK.public, quota=SUPPORT_QUOTA)
    return replace(listed, keys=(*listed.keys, replace(entry, **changes)))


def image(name, tag="1", image_id="", **changes):
    index, manifest, config = (sha256_digest(f"{name}:{tag}:{n}".encode()) for n in range(3))
    platform = PlatformImage(architecture="amd64", manifest=manifest, image_id=image_id or config)
    fields = {"reference": f"registry.example/{name}", "digest": index, "platforms": (platform,)}
    return a.image(**{**fields, "tag": tag, **changes})


WEB = a.workload("web", image=image("web"), deploy_keys=("ci",))
API = a.workload("api", image=image("api"), deploy_keys=("backend",))
DB = a.workload("db", image=image("db"))


def granted(version=1, operator=a.OPERATOR, **changes):
    fields = {"workloads": (WEB, API, DB), "rollout": a.rollout(), **changes}
    return grants.with_grant(a.deployment("shop", version, **fields), operator)


def release(before, key=CI, images=None, **changes):
    """Return the release after `before`, by default of a new image for `web`."""
    version, fallback = before.version + 1, grants.release_fallback(before, is_done=False)
    fields = {"version": version, "parent": a.digest(before), "fallback": fallback, **changes}
    images = images or {"web": image("web", str(version))}
    return grants.with_released_images(replace(before, **fields), images, key)
