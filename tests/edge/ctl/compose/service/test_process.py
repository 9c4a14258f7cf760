"""What runs, as Compose would run it."""

import pytest

from edge.errors import ManifestError
from tests.support.composed import converted, parse, remarks, service


@pytest.mark.parametrize(
    ("image", "reference"),
    [
        ("redis:7", "docker.io/library/redis:7"),
        ("koenkk/zigbee2mqtt", "docker.io/koenkk/zigbee2mqtt"),
        ("ghcr.io/a/b:1", "ghcr.io/a/b:1"),
        ("localhost:5000/a", "localhost:5000/a"),
        ("localhost/a", "localhost/a"),
    ],
)
def test_an_image_without_a_registry_is_docker_hub_s(image, reference):
    """Here, and only here."""
    found = converted(f"services: {{web: {{image: '{image}'}}}}")
    assert found.content["workload"]["web"]["image"] == reference


def test_a_service_that_is_built_needs_an_image():
    """Devices build nothing."""
    with pytest.raises(ManifestError, match="push it to a registry, and name it"):
        converted("services: {web: {build: .}}")
    assert "build and push example.org/web:1" in remarks("build: .")
    with pytest.raises(ManifestError, match="write `image: …`"):
        converted("services: {web: {restart: always}}")


def test_commands_and_the_like():
    """Each in the words of a manifest."""
    found = service(
        "command: run 'a b' 1\nentrypoint: [/entry, 80]\nuser: 1000\nworking_dir: /x\n"
        "stop_grace_period: 1m30s\nstop_signal: SIGINT\ninit: true\nhostname: me"
    )
    assert found["command"] == ["run", "a b", "1"]
    assert found["entrypoint"] == ["/entry", "80"]
    assert (found["user"], found["working_folder"]) == ("1000", "/x")
    assert (found["stop_after"], found["stop_signal"]) == ("90s", "SIGINT")
    assert (found["init"], found["hostname"]) == (True, "me")


def test_a_program_is_the_first_process_unless_it_says_otherwise():
    """As in Compose: some images insist on it."""
    assert service("restart: always")["init"] is False


@pytest.mark.parametrize(
    ("test", "command"),
    [
        ("[CMD, a, b]", ["a", "b"]),
        ('[CMD-SHELL, "a || b"]', ["sh", "-c", "a || b"]),
        ("a || b", ["sh", "-c", "a || b"]),
    ],
)
def test_a_health_check_runs_the_same_command(test, command):
    """With Compose's patience, where it names none."""
    found = service(f"healthcheck: {{test: {test}, interval: 1m, retries: 5}}")
    assert found["health"] == {"command": command, "timeout": "30s", "every": "1m", "fail_after": 5}


@pytest.mark.parametrize("check", ["{test: [NONE]}", "{disable: true}", "{retries: 2}"])
def test_no_health_check_is_none(check):
    """The image's own is not run either."""
    assert "health" not in service(f"healthcheck: {check}")


@pytest.mark.parametrize(
    ("word", "retries"), [("no", 0), ('"no"', 0), ("on-failure", 10), ("on-failure:3", 3)]
)
def test_what_ends_by_itself_is_a_job(word, retries):
    """Once for each version, and after a failure as often as it says."""
    assert service(f"restart: {word}")["run"] == {"retries": retries, "timeout": "24h"}


def test_what_answers_does_not_end():
    """Many servers are restarted on failure only."""
    assert service('restart: on-failure\nports: ["80:80"]')["ports"] == ["80:80"]


def test_what_others_wait_for_until_it_ended_ends():
    """A migration, for example, without a word about restarts."""
    text = """
services:
  move: {image: a.b/c}
  web:
    image: a.b/c
    depends_on: {move: {condition: service_completed_successfully}}
"""
    found = converted(text).content["workload"]
    assert ("run" in found["move"], "run" in found["web"]) == (True, False)


@pytest.mark.parametrize(
    "needs", ["[db, gone]", "{db: {condition: service_healthy}, gone: {required: false}}"]
)
def test_a_service_waits_for_others(needs):
    """Of those that are taken, and where all are on one device."""
    text = f"""
services:
  web: {{image: a.b/c, depends_on: {needs}}}
  db: {{image: a.b/c}}
  gone: {{image: a.b/c, profiles: [tools]}}
"""
    found = converted(text)
    parse(found)
    assert found.content["workload"]["web"]["needs"] == ["db"]
    apart = converted(text.replace("db: {image", "db: {scale: 2, image"))
    assert "needs" not in apart.content["workload"]["web"]


def test_what_deploy_never_restarts_is_a_job():
    """It would set a shop up again and again; what it restarts is a server."""
    lines = "deploy: {restart_policy: {condition: none}}"
    assert service(lines)["run"]["retries"] == 0
    assert "run" not in service(lines.replace("none", "on-failure"))


def test_a_job_that_may_be_a_server_is_named():
    """A database that is restarted on failure names no port either."""
    assert "for a server write `restart: always`" in remarks("restart: on-failure")
