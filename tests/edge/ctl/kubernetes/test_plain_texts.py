"""An import warns of a credential in any part of the manifest."""

import pytest

from tests.support.kubernetes_objects import item, mounting, translate, workload

KEY = "Zk3x9aB7q"
SECRET = item("Secret", "db", stringData={"password": KEY})


def variable(name, value):
    return {"env": [{"name": name, "value": value}]}


def warnings(*objects):
    notices = translate(*objects).imported.notices
    assert KEY not in "".join(notices)
    return [each for each in notices if each.startswith("warning:")]


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        (variable("DB_PASSWORD", KEY), "DB_PASSWORD"),
        (variable("ADMIN_PW", KEY), "ADMIN_PW"),
        (variable("spring.datasource.password", KEY), "spring.datasource.password"),
        (variable("JAVA_OPTS", f"-Ddb.password={KEY}"), "JAVA_OPTS"),
        ({"args": ["--requirepass", KEY]}, "command"),
        ({"command": ["psql", f"postgres://me:{KEY}@a.example"]}, "entrypoint"),
        ({"livenessProbe": {"exec": {"command": ["check", f"--token={KEY}"]}}}, "health.command"),
        ({"livenessProbe": {"httpGet": {"port": 80, "path": f"/up?token={KEY}"}}}, "health.http"),
    ],
)
def test_a_literal_credential_is_reported(fields, named):
    (warning,) = warnings(workload(**fields))
    assert named in warning


def test_a_secrets_value_in_a_setting_is_reported():
    (warning,) = warnings(workload(workingDir=f"/srv/{KEY}"), SECRET)
    assert "working_folder" in warning


@pytest.mark.parametrize(
    ("name", "text"), [("app.env", f"A={KEY}"), ("init.sql", f"CREATE ROLE a PASSWORD '{KEY}';")]
)
def test_a_file_with_a_credential_is_reported(name, text):
    files = item("ConfigMap", "files", data={name: text})
    (warning,) = warnings(mounting({"configMap": {"name": "files"}}), files)
    assert name in warning


def test_ordinary_settings_are_not_reported():
    fields = variable("TOKEN_URL", "https://a.example/token")
    assert not warnings(workload(**fields, args=["--password-file", "/run/secrets/a"]))
