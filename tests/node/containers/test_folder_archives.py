"""Reading a large folder from Podman's store."""

import pytest

from edge.errors import RuntimeFailure
from edge.manifest.folder_archives import archive_folder
from edge.model.folders import Folder, FolderEntry
from node.containers import folder_archives
from node.containers.layer_store import LayerStore
from node.containers.podman_api import PodmanApi


def test_a_missing_image_is_an_error_and_not_an_empty_folder(tmp_path):
    folder, _, _ = archive_folder(Folder(entries=(FolderEntry(path="a", text="1"),)))
    with pytest.raises(RuntimeFailure):
        next(folder_archives.read_members(LayerStore(tmp_path, PodmanApi("")), folder.archive))
