"""One registry asked, by servers that answer as odd ones do."""

import pytest

from edge.errors import RequestError, TemporaryError, TrustError, Unreachable, WireError
from edge.registry.access import RegistryAccess
from edge.registry.client import RegistryClient
from tests.support.odd_registry import Said, odd, own_authority
from tests.support.proxy import gate

LOGIN = "Basic dGlsbDpzZWNyZXQ="  # till:secret
KNOWN = RegistryAccess(username="till", password="secret", is_plain=True)
STRANGER = RegistryAccess(is_plain=True)
BLOB = bytes(range(256)) * 40


def asked(server, access=STRANGER, reference="1"):
    """What a manifest's body is."""
    with RegistryClient(server.name, access, {}) as client:
        return client.manifest("web", reference).body


def test_a_password_is_given_when_it_is_asked_for():
    """Once asked, it is said with each question."""

    def rule(question):
        if question.headers["Authorization"] == LOGIN:
            return Said(body=b"there")
        return Said(401, headers=(("WWW-Authenticate", 'Basic realm="R"'),))

    with odd(rule) as server:
        with RegistryClient(server.name, KNOWN, {}) as client:
            assert client.manifest("web", "1").body == b"there"
            assert client.manifest("web", "2").body == b"there"
        assert len(server.asked) == 3
        with pytest.raises(RequestError) as caught:
            asked(server)
        assert caught.value.reason == "login-needed"
        with pytest.raises(RequestError) as caught:
            asked(server, RegistryAccess(username="till", password="old", is_plain=True))
        assert caught.value.reason == "login-refused"


def tokens(question):
    """Answer as a registry with a token service, which offers a password too."""
    host = question.headers["Host"]
    said = question.headers["Authorization"]
    if question.path.startswith("/token"):
        if question.method == "POST":
            is_known = b"refresh_token=long" in question.body
            return Said(body=b'{"access_token":"mine"}') if is_known else Said(401)
        token = b"mine" if said == LOGIN else b"anybody"
        return Said(body=b'{"token":"' + token + b'"}')
    wanted = {"/v2/web/manifests/1": ("Bearer anybody", "Bearer mine")}
    if said in wanted.get(question.path, ("Bearer mine",)):
        return Said(body=said.encode())
    realm = f'Bearer realm="http://{host}/token?x=1",service="s",scope="repository:web:pull"'
    offers = (("WWW-Authenticate", realm), ("WWW-Authenticate", 'Basic realm="R"'))
    return Said(401, headers=offers)


def test_a_token_is_fetched_where_the_registry_says():
    """Strangers get one too, for what is public."""
    with odd(tokens) as server:
        assert asked(server) == b"Bearer anybody"
        assert asked(server, KNOWN, "private") == b"Bearer mine"
        identity = RegistryAccess(identity_token="long", is_plain=True)
        assert asked(server, identity, "private") == b"Bearer mine"
        with pytest.raises(RequestError) as caught:
            asked(server, STRANGER, "private")
        assert caught.value.reason == "login-needed"
        path = "/token?x=1&service=s&scope=repository%3Aweb%3Apull"
        assert path in server.paths()


def test_a_token_that_ended_is_fetched_anew():
    """A large layer takes longer than a token holds."""
    good = ["Bearer 1"]

    def rule(question):
        if question.path.startswith("/token"):
            return Said(body=b'{"token":"%s"}' % good[0].removeprefix("Bearer ").encode())
        if question.headers["Authorization"] == good[0]:
            return Said(body=b"there")
        return Said(401, headers=(("WWW-Authenticate", 'Bearer realm="/token"'),))

    with odd(rule) as server, RegistryClient(server.name, STRANGER, {}) as client:
        client.manifest("web", "1")
        good[0] = "Bearer 2"
        assert client.manifest("web", "1").body == b"there"


def test_a_login_does_not_follow_to_another_host():
    """Blobs often live there, with an address that is the permission."""
    with odd(lambda _: Said(body=BLOB)) as other:

        def rule(question):
            if question.headers["Authorization"] != LOGIN:
                return Said(401, headers=(("WWW-Authenticate", 'Basic realm="R"'),))
            if question.path.startswith("/v2/web/"):
                return Said(307, headers=(("Location", "../../../here?a=b"),))
            return Said(302, headers=(("Location", f"http://{other.name}/there"),))

        with odd(rule) as server, RegistryClient(server.name, KNOWN, {}) as client:
            with client.blob("web", "sha256:1") as blob:
                assert blob.read(10) == BLOB[:10]
            assert server.paths()[-1] == "/here?a=b"
        assert [each.headers["Authorization"] for each in other.asked] == [None]


@pytest.mark.parametrize("location", ["", "ftp://x/", "https://[", "/v2/web/manifests/1"])
def test_a_redirect_to_nowhere_ends(location):
    """Also one that leads to itself."""
    headers = (("Location", location),) if location else ()
    with odd(lambda _: Said(307, headers=headers)) as server, pytest.raises(WireError):
        asked(server)


def test_a_blob_goes_on_where_reading_stopped():
    """By `Range`, and where a registry knows none, by leaving out what came before."""

    def ranged(question):
        start = int((question.headers["Range"] or "bytes=0-")[6:-1])
        if start >= len(BLOB):
            return Said(416)
        said = f"bytes {start}-{len(BLOB) - 1}/{len(BLOB)}"
        return Said(206, BLOB[start:], (("Content-Range", said),))

    for rule in (ranged, lambda _: Said(body=BLOB)):
        with odd(rule) as server, RegistryClient(server.name, STRANGER, {}) as client:
            for offset in (0, 1, 5000, len(BLOB)):
                with client.blob("web", "sha256:1", offset) as blob:
                    assert (blob.at, blob.size) == (offset, len(BLOB))
                    found = b"".join(iter(lambda: blob.read(4096), b""))
                assert found == BLOB[offset:]


def test_a_line_that_breaks_is_no_end():
    """Half a layer must not pass for one."""
    length = (("Content-Length", str(2 * len(BLOB))), ("Connection", "close"))
    with (
        odd(lambda _: Said(body=BLOB, headers=length)) as server,
        RegistryClient(server.name, STRANGER, {}) as client,
        client.blob("web", "sha256:1") as blob,
    ):
        while blob.at < len(BLOB):
            blob.read(4096)
        with pytest.raises(Unreachable, match=f"after {len(BLOB)} of {2 * len(BLOB)}"):
            blob.read(4096)


def test_another_part_than_asked_for_is_refused():
    """It would be put together wrongly."""
    wrong = Said(206, BLOB, (("Content-Range", "bytes 0-9/10"),))
    with (
        odd(lambda _: wrong) as server,
        RegistryClient(server.name, STRANGER, {}) as client,
        pytest.raises(WireError, match="wrong range"),
        client.blob("web", "sha256:1", 5),
    ):
        pass


def test_a_tag_is_looked_up_without_a_pull():
    """Registries count GET, not HEAD."""
    headers = (("Docker-Content-Digest", "sha256:1"),)
    with odd(lambda _: Said(headers=headers)) as server:
        with RegistryClient(server.name, STRANGER, {}) as client:
            assert client.digest("web", "1") == "sha256:1"
        assert [each.method for each in server.asked] == ["HEAD"]


def test_a_registrys_time_is_kept():
    """`Retry-After`, for whoever asks again by itself."""
    said = Said(429, headers=(("Retry-After", "77"),))
    with odd(lambda _: said) as server, pytest.raises(TemporaryError) as caught:
        asked(server)
    assert caught.value.retry_after == 77


def test_an_own_authority_is_believed_by_who_names_it(tmp_path):
    """And by nobody else."""
    ca, pem = own_authority(tmp_path)
    with odd(lambda _: Said(body=b"there"), pem) as server:
        assert asked(server, RegistryAccess(ca=ca)) == b"there"
        with pytest.raises(TrustError):
            asked(server, RegistryAccess())


def test_a_registry_without_tls_is_asked_without_only_if_that_is_allowed():
    """A login over a plain line is everybody's."""
    with odd(lambda _: Said(body=b"there")) as server:
        with pytest.raises(Unreachable, match="does not use TLS"):
            asked(server, RegistryAccess())
        assert asked(server) == b"there"


def test_a_proxy_is_asked_where_the_machine_has_one(tmp_path):
    """Through a tunnel with TLS, by the whole address without."""
    ca, pem = own_authority(tmp_path, "registry.test")
    with gate() as proxy, odd(lambda _: Said(body=b"there"), pem) as server:
        said = {"https_proxy": proxy.url, "http_proxy": proxy.url}
        name = f"registry.test:{server.name.partition(':')[2]}"
        with RegistryClient(name, RegistryAccess(ca=ca), said) as client:
            assert client.manifest("web", "1").body == b"there"
        with RegistryClient("registry.test:5000", STRANGER, said) as client:
            assert client.manifest("web", "1").body == b"passed on"
    login = "Basic bWU6eW91"
    plain = "http://registry.test:5000/v2/web/manifests/1"
    assert proxy.asked == [(name, login), (plain, login)]
