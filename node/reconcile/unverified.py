"""Tracks whether a replica has ever started and become healthy with its current settings.

An update can succeed without such a start in two cases. Outside its operating hours, the replica
does not run at all. After a ``reload``, the program may have rejected its new files and kept the
old ones.

The replica's status then has the condition ``unverified``. That ends once a process that started
with these settings is healthy and has passed any bake time. If the replica fails first, the
condition reports the failure, even after the operating hours have ended again.
"""

import hashlib
from collections.abc import Iterable

import msgspec
from msgspec import Struct

from node.containers import container_spec
from node.containers.config.config_mounts import config_files_digest
from node.containers.container_spec import HostSettings
from node.containers.replica import Container, Replica
from node.rollout.bake_time import HealthSample
from node.rollout.crash_loops import is_crash_looping


class Verification(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Whether one replica's settings have worked. Settings are stored as a `settings_digest`."""

    settings: str = ""
    verified: str = ""
    """The last settings that worked."""
    reloaded_process: str = ""
    """The key of a process that started with other files."""
    code: str = ""
    """The code of the condition ``unverified``, or "" for none."""


def settings_digest(replica: Replica, host: HostSettings) -> str:
    """Return a digest of a replica's container, files and health check."""
    settings = (
        container_spec.spec_digest(replica, host),
        container_spec.image_id(replica, host.architecture),
        config_files_digest(replica.workload.files),
        replica.workload.health,
    )
    return hashlib.sha256(msgspec.json.encode(settings)).hexdigest()


def find_reloaded_process(
    before: Verification, replica: Replica, containers: Iterable[Container], host: HostSettings
) -> str:
    """Return the `Container.process_key` of a replica that got new files without a restart, or "".

    If a workload sets ``reload``, its running process is only told to read the changed files. The
    process may have rejected them, so its health does not prove that they work. ``before`` is the
    replica's last record. A process that it names is returned for as long as that process runs.
    """
    if not (replica.workload.reload and replica.workload.files):
        return ""
    files = config_files_digest(replica.workload.files)
    spec = container_spec.spec_digest(replica, host)
    identity = (replica.slot, spec, container_spec.image_id(replica, host.architecture))
    running = (e for e in containers if e.is_running and (e.slot, e.spec, e.image_id) == identity)
    reloaded = (e for e in running if e.files != files or e.process_key == before.reloaded_process)
    return next((each.process_key for each in reloaded), "")


def update_verification(
    before: Verification, settings: str, reloaded: str, sample: HealthSample, *, is_baking: bool
) -> Verification:
    """Return the record of whether a replica's settings have worked, updated with a health sample.

    ``settings`` is the digest of its current settings. They count as verified once the replica is
    healthy and no longer in its bake time. ``reloaded`` identifies a process that got its files by
    ``reload`` instead of a restart, or is "". Such a process verifies nothing.
    """
    if settings == before.verified or (sample.is_healthy and not (reloaded or is_baking)):
        return Verification(settings=settings, verified=settings)
    code = before.code if settings == before.settings else ""
    if code and (sample.is_unhealthy or is_crash_looping(sample)):
        code = "failed"
    elif reloaded and sample.is_healthy:
        code = "reload"
    elif sample.is_paused and code != "failed":
        code = "hours"
    return Verification(
        settings=settings, verified=before.verified, reloaded_process=reloaded, code=code
    )
