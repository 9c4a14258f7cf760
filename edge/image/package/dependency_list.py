"""List the Python libraries that the Debian packages bundle, with their versions and licences.

The list is read from the finished packages, so it cannot differ from their contents.
"""

import csv
import email
import io
import tarfile
from collections.abc import Iterator
from email.message import Message
from pathlib import Path

from edge.image.content import tools

FILE = "dependencies.csv"
COLUMNS = ("package", "library", "version", "licence")
OWN_DISTRIBUTION = "tutti-edge"


def write_dependency_list(folder: Path) -> None:
    """Write one row for each library in each Debian package of the folder."""
    rows = sorted(
        (deb.name, library["Name"], library["Version"], _licence(library))
        for deb in folder.glob("*.deb")
        for library in _read_metadata(deb)
        if library["Name"] != OWN_DISTRIBUTION
    )
    with (folder / FILE).open("w", encoding="utf-8", newline="") as file:
        csv.writer(file, lineterminator="\n").writerows([COLUMNS, *rows])


def _read_metadata(deb: Path) -> Iterator[Message]:
    content = tools.run_command("dpkg-deb", "--fsys-tarfile", deb)
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        for member in archive:
            is_metadata = member.name.endswith(".dist-info/METADATA")
            if is_metadata and (file := archive.extractfile(member)):
                yield email.message_from_string(file.read().decode())


def _licence(library: Message) -> str:
    """Return the declared licence. Older libraries have only free text or classifiers."""
    declared = library.get("License-Expression") or library.get("License", "")
    if declared and "\n" not in declared:  # some put the licence's whole text there
        return declared
    classifiers = library.get_all("Classifier", [])
    names = [each.rpartition(" :: ")[2] for each in classifiers if each.startswith("License ::")]
    return "; ".join(names) or "see the library's .dist-info folder"
