"""Parses and validates TOML deployment manifests.

Nothing is guessed: an unknown key, a missing unit or a contradiction raises
`ManifestError` with file, line and path. Defaults are the hardened ones, and the result
of `parse` and `resolve` can always be signed. The caller looks up image digests.

* `values` and `site_settings` parse the ``@{key}`` placeholders, and `seeds` the volumes' seeds.
* `metrics` parses ``collect`` and the sensor alerts.
"""

from edge.manifest.config_files import with_files
from edge.manifest.drafts import (
    Build,
    BuildSecret,
    Draft,
    Manifest,
    RolloutDraft,
    WaveDraft,
    image_error,
    images,
    port_error,
    resolve,
)
from edge.manifest.local_mounts import with_mounts
from edge.manifest.parser import bound, parse
from edge.manifest.plan_notes import notes, weakenings
from edge.manifest.references import Reference, reference
from edge.manifest.seeds import with_seeds

__all__ = [
    "Build",
    "BuildSecret",
    "Draft",
    "Manifest",
    "Reference",
    "RolloutDraft",
    "WaveDraft",
    "bound",
    "image_error",
    "images",
    "notes",
    "parse",
    "port_error",
    "reference",
    "resolve",
    "weakenings",
    "with_files",
    "with_mounts",
    "with_seeds",
]
