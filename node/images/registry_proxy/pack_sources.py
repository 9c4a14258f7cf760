"""Opens the sources of packs that the daemon describes. Each client is imported when needed."""

from pathlib import Path
from typing import TYPE_CHECKING

from edge.errors import ConfigError
from node.images.source_config import (
    BundleSourceConfig,
    HubSourceConfig,
    NeighbourSourceConfig,
    SourceConfig,
)

if TYPE_CHECKING:
    from edge.blobs.source import PackSource


def open_source(source: SourceConfig, image_config: bytes) -> "PackSource":
    """Return a source's client without connecting yet.

    ``image_config`` is the configuration of the image being pulled, or b"" until it is known. It
    proves to a neighbour that a layer belongs to the image.
    """
    match source:
        case BundleSourceConfig():
            from edge.bundles.source import BundleSource  # noqa: PLC0415

            return BundleSource(Path(source.folder), source.pack_key)
        case NeighbourSourceConfig():
            from node.images.sharing.client import NeighbourClient  # noqa: PLC0415

            return NeighbourClient(source)
        case HubSourceConfig():
            raise ConfigError(f"cannot read images from the hub yet ({len(image_config)})")
