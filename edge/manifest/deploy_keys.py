"""Reads `deploy_keys` and `deploy_key_uploads`, of a workload or of a mounted image."""

from edge.manifest import builds, converters, scalars
from edge.manifest.fields import TomlTable


def read_deploy_keys(table: TomlTable) -> tuple[str, ...]:
    """Return the names of the deploy keys that may change the workload's image."""
    names = tuple(dict.fromkeys(table.read_list("deploy_keys", converters.parse_name)))
    if names and "disk" in table:
        raise table.error("deploy_keys", "cannot release a virtual machine: remove `deploy_keys`")
    return names


def read_uploads(table: TomlTable, workload: TomlTable | None = None) -> bool:
    """Return the ``deploy_key_uploads`` setting of a workload or of a mounted image.

    It lets a deploy key upload images to the hub. Raises `ManifestError` if it does not fit
    ``deploy_keys`` or the image's source. For a mounted image, ``table`` is the mount's table and
    ``workload`` is its workload's.
    """
    may_upload = table.read("deploy_key_uploads", scalars.parse_bool, default=False)
    has_keys = bool(table.content.get("deploy_keys"))
    is_on_hub = "build" in table or builds.read_via_hub(workload or table)
    is_local = str(table.content.get("image", "")).startswith(builds.LOCAL_PREFIX)
    if may_upload and not has_keys:
        advice = 'write deploy_keys = ["ci"]'
        raise table.error("deploy_key_uploads", f"cannot allow uploads without a key: {advice}")
    if may_upload and not (is_on_hub or is_local):
        problem = "cannot upload an image that devices pull from a registry"
        advice = 'use `build`, `via_hub = true` or image = "localhost/NAME", or remove this key'
        raise table.error("deploy_key_uploads", f"{problem}: {advice}")
    if has_keys and is_on_hub and not may_upload:
        problem = "cannot release an image that the hub stores without uploading it"
        raise table.error("deploy_keys", f"{problem}: write deploy_key_uploads = true")
    return may_upload
