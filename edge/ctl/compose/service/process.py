"""Translates a service's image, command, health check and restart policy."""

from collections.abc import Iterator

from edge.ctl.compose.document.nodes import YamlCursor
from edge.ctl.compose.models import ComposeService, IgnoredKey, ManifestField, Notice, Translation
from edge.ctl.compose.service import syntax

DOCKER_HUB_REGISTRY = "docker.io"
JOB_RESTART_POLICIES = ("no", "none", "false", "on-failure")
"""Values of Compose's ``restart`` that allow a service to be run as a one-off job."""
LONG_RUNNING_SERVICE_KEYS = ("ports", "expose", "healthcheck")
"""Keys that mark a service as a long-running server."""
DEFAULT_JOB_RETRIES, MAX_JOB_RETRIES = 10, 100
"""Retries of a failed job. Compose retries for ever, even if the job can never succeed."""
JOB_TIMEOUT = "24h"
"""The time limit for a Compose service that runs as a one-off job. Compose itself has none."""
DEFAULT_PROBE_TIMEOUT = "30s"
"""Compose's default health check timeout; the manifest's default is shorter."""
STRING_KEYS = ("user", "working_dir", "hostname", "stop_signal")


def translate_process_settings(service: ComposeService) -> Iterator[Translation]:
    """Yield the image, command, health check and other process settings."""
    fields = service.fields
    yield from _image(service)
    for key in ("entrypoint", "command"):
        if key in fields:
            arguments = syntax.to_argument_list(fields[key])
            if not arguments:
                yield IgnoredKey(key, fields[key], "it is empty, so the image's default is used")
            yield from (ManifestField.list_item(key, arg, fields[key]) for arg in arguments)
    for key in STRING_KEYS:
        if key in fields:
            field = "working_folder" if key == "working_dir" else key
            text = fields[key].text()
            text = text.replace("_", "-") if key == "hostname" else text
            yield ManifestField((field,), text, fields[key])
    # By default Compose runs the program as PID 1, and some programs require that.
    init = fields.get("init")
    has_init = init is not None and init.as_bool()
    yield ManifestField(("init",), has_init, init or service.at)
    if "stop_grace_period" in fields:
        at = fields["stop_grace_period"]
        yield ManifestField(("stop_after",), syntax.to_manifest_duration(at), at)
    yield from _health(fields.get("healthcheck"))
    yield from _restart_policy(service)


def _image(service: ComposeService) -> Iterator[Translation]:
    build, image = service.fields.get("build"), service.fields.get("image")
    if image is None:
        if build is not None:
            advice = "build it yourself, push it to a registry and name it under `image`"
            raise build.error(f"cannot build an image: {advice}")
        raise service.at.error("cannot run the service without an image: write `image: …`")
    yield ManifestField(("image",), _reference(image.text()), image)
    if build is not None:
        advice = f"build and push {image.text()} before you deploy it"
        yield Notice(f"`build` is ignored: {advice}", build)


def _reference(text: str) -> str:
    """Return an image name with its registry, which defaults to Docker Hub."""
    first, slash, _ = text.partition("/")
    if not slash:
        return f"{DOCKER_HUB_REGISTRY}/library/{text}"
    is_registry = "." in first or ":" in first or first == "localhost"
    return text if is_registry else f"{DOCKER_HUB_REGISTRY}/{text}"


def _health(at: YamlCursor | None) -> Iterator[Translation]:
    """Yield the health check fields."""
    if at is None:
        return
    fields = {key: each for key, each in at.mapping_entries().items() if not each.is_empty}
    test = fields.get("test")
    is_off = "disable" in fields and fields["disable"].as_bool()
    command = [] if test is None else _test(test)
    if is_off or test is None or not command:
        if not is_off and test is None and fields.keys() - {"disable"}:
            yield IgnoredKey("healthcheck", at, "the health check has no `test`")
        return
    for word in command:
        yield ManifestField.list_item("health.command", word, test)
    yield ManifestField(("health", "timeout"), DEFAULT_PROBE_TIMEOUT, at)
    for key, field in (("interval", "every"), ("timeout",) * 2, ("start_period",) * 2):
        if (value := fields.get(key)) is not None:
            yield ManifestField(("health", field), syntax.to_manifest_duration(value), value)
    if "retries" in fields and (count := fields["retries"].as_int()):
        yield ManifestField(("health", "fail_after"), count, fields["retries"])


def _test(at: YamlCursor) -> list[str]:
    """Return a health check's command, empty if the check is disabled."""
    if at.is_scalar:
        return ["sh", "-c", at.text()]
    kind, *rest = [each.text() for each in at.items()] or ["NONE"]
    match kind:
        case "NONE":
            return []
        case "CMD" if rest:
            return rest
        case "CMD-SHELL" if len(rest) == 1:
            return ["sh", "-c", *rest]
    raise at.error('cannot read this health check test: write ["CMD", "program", "argument"]')


def _restart_policy(service: ComposeService) -> Iterator[Translation]:
    """Translate ``restart`` and ``depends_on``. A service that may exit becomes a one-off job."""
    at = service.fields.get("restart") or _deploy_no_restart(service)
    policy, _, count = at.text().partition(":") if at is not None else ("", "", "")
    is_job = policy in JOB_RESTART_POLICIES or service.name in service.project.awaited_jobs
    if is_job and not any(key in service.fields for key in LONG_RUNNING_SERVICE_KEYS):
        place = at or service.at
        retries = DEFAULT_JOB_RETRIES if policy == "on-failure" else 0
        if count.isdecimal():
            retries = min(int(count), MAX_JOB_RETRIES)
        yield ManifestField(("run", "retries"), retries, place)
        yield ManifestField(("run", "timeout"), JOB_TIMEOUT, place)
        if policy == "on-failure" and service.name not in service.project.awaited_jobs:
            notice = f"the service runs as a one-time job, with a timeout of {JOB_TIMEOUT}"
            yield Notice(f"{notice}; for a server write `restart: always`", place)
    yield from _needs(service)


def _deploy_no_restart(service: ComposeService) -> YamlCursor | None:
    """Return the ``deploy.restart_policy`` condition if it is ``none``.

    ``on-failure`` does not count there, because Swarm files use it for every server.
    """
    at = service.get("deploy", "restart_policy", "condition")
    return at if at is not None and at.text() == "none" else None


def _needs(service: ComposeService) -> Iterator[Translation]:
    """Yield the dependencies on services that are part of the deployment."""
    at = service.fields.get("depends_on")
    if at is None:
        return
    names = at.mapping_entries() if at.is_map else {entry.text(): entry for entry in at.items()}
    for name, entry in names.items():
        if name in service.project.workloads:
            yield ManifestField.list_item("needs", service.project.workloads[name], entry)
