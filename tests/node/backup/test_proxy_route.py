"""Which backups use the device's HTTP proxy, and which servers their containers may reach."""

import pytest

from edge.web.proxy_setting import ProxySetting
from node.backup import proxy_route
from tests.support import builders as a

PROXY = ProxySetting(host="proxy.example", port=3128, no_proxy=("nas.example",))
HOSTS = "241.0.0.7\tvault.hq.internal\n192.0.2.1\tbackup.example\n"


def find_server(repository, **settings):
    helper = a.workload("db", backup=a.backup(repository=repository, **settings)).backup_helper
    return proxy_route.find_proxied_server(helper, PROXY, HOSTS)


@pytest.mark.parametrize(
    ("repository", "host", "port", "is_allowed"),
    [
        ("rest:https://till@Backup.example/shop", "backup.example", 443, True),
        ("rest:http://backup.example/shop", "backup.example", 80, True),
        ("rest:https://backup.example/shop", "backup.example", 22, False),
        ("rest:https://backup.example/shop", "www.backup.example", 443, False),
        ("s3:s3.example:9000/bucket", "bucket.s3.example", 9000, True),
        ("s3:https://s3.example/bucket", "others3.example", 443, False),
        ("s3:s3.amazonaws.com/b", "b.s3.dualstack.eu-west-1.amazonaws.com", 443, True),
        ("s3:s3.amazonaws.com/b", "ec2.amazonaws.com", 443, False),
        ("s3:s3.example/b", "s3.amazonaws.com", 443, False),
    ],
)
def test_only_the_repositorys_server_is_allowed(repository, host, port, is_allowed):
    assert find_server(repository).matches(host, port) == is_allowed


@pytest.mark.parametrize(
    "repository",
    ["rest:https://nas.example/shop", "rest:http://vault.hq.internal:8000/a", "sftp:a.example:/b"],
)
def test_exceptions_services_and_other_backends_stay_direct(repository):
    assert find_server(repository) is None


def test_a_backups_own_proxy_variable_is_kept():
    repository = "rest:https://backup.example/shop"
    assert find_server(repository, env={"https_proxy": "http://other:1"}) is None
    assert find_server(repository, secrets={"proxy": "$HTTPS_PROXY"}) is None
