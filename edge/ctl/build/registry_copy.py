"""Downloads an image from its registry with the operator's login, for ``via_hub``."""

import hashlib
import tempfile

from edge.blobs.packs import ReadRange
from edge.ctl.build import local_images
from edge.ctl.build.local_images import LocalImage
from edge.ctl.output import progress_bar
from edge.ctl.registry.indexes import OciDescriptor
from edge.ctl.registry.lookup import ImageLookup
from edge.ctl.registry.resolver import ImageResolver, Logins
from edge.errors import ImageError
from edge.model import PlatformImage


def download(
    resolver: ImageResolver, logins: Logins, name: str, platform: PlatformImage
) -> LocalImage:
    """Return an image with uncompressed layers, which are checked when they are opened."""
    step = f"downloading {name} for {platform.architecture}"
    with resolver.open_lookup(logins) as lookup, progress_bar.show_progress(name) as report:
        config, blobs = lookup.config_and_layers(name, platform.manifest, platform.image_id)
        layers: list[tuple[ReadRange, int]] = []
        for blob in blobs:
            report(step, len(layers) / len(blobs))
            layers.append(_download_layer(lookup, name, blob))
        report(step, 1.0)
    return local_images.from_layers(config, layers)


def _download_layer(lookup: ImageLookup, name: str, blob: OciDescriptor) -> tuple[ReadRange, int]:
    try:
        with tempfile.TemporaryFile(prefix="edgectl-") as file:
            lookup.download_blob(name, blob, file)
            file.seek(0)
            algorithm, _, expected = blob.digest.partition(":")
            if (
                algorithm == "sha256"
                and hashlib.file_digest(file, "sha256").hexdigest() != expected
            ):
                problem = f"the registry sent other data for layer {blob.digest}"
                raise ImageError(
                    f"cannot copy {name}: {problem}; report it to the registry's owner"
                )
            file.seek(0)
            return local_images.decompress_layer(file)
    except OSError as error:
        problem = f"cannot copy {name} to {tempfile.gettempdir()}: {error.strerror}"
        raise ImageError(f"{problem}; free some space, or set TMPDIR") from error
