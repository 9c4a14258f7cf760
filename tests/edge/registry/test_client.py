"""The registry client against scripted servers."""

import pytest

from edge.errors import RequestError, TemporaryError, TrustError, Unreachable, WireError
from edge.registry.access import RegistryAccess
from edge.registry.client import RegistryClient
from tests.support.proxy import fake_proxy
from tests.support.scripted_registry import ScriptedResponse, create_private_ca, serve_scripted

LOGIN = "Basic dGlsbDpzZWNyZXQ="  # till:secret
LOGGED_IN = RegistryAccess(username="till", password="secret", is_plain=True)
ANONYMOUS = RegistryAccess(is_plain=True)
BLOB = bytes(range(256)) * 40


def fetch_manifest(server, access=ANONYMOUS, reference="1"):
    """Return the body of a manifest."""
    with RegistryClient(server.name, access, {}) as client:
        return client.manifest("web", reference).body


def test_sends_basic_credentials_after_a_challenge_and_reuses_them():
    def rule(request):
        if request.headers["Authorization"] == LOGIN:
            return ScriptedResponse(body=b"there")
        return ScriptedResponse(401, headers=(("WWW-Authenticate", 'Basic realm="R"'),))

    with serve_scripted(rule) as server:
        with RegistryClient(server.name, LOGGED_IN, {}) as client:
            assert client.manifest("web", "1").body == b"there"
            assert client.manifest("web", "2").body == b"there"
        assert len(server.asked) == 3
        with pytest.raises(RequestError) as caught:
            fetch_manifest(server)
        assert caught.value.reason == "login-needed"
        with pytest.raises(RequestError) as caught:
            fetch_manifest(server, RegistryAccess(username="till", password="old", is_plain=True))
        assert caught.value.reason == "login-refused"


def tokens(request):
    """Answer as a registry with a token service, which offers a password too."""
    host = request.headers["Host"]
    value = request.headers["Authorization"]
    if request.path.startswith("/token"):
        if request.method == "POST":
            is_known = b"refresh_token=long" in request.body
            return (
                ScriptedResponse(body=b'{"access_token":"mine"}')
                if is_known
                else ScriptedResponse(401)
            )
        token = b"mine" if value == LOGIN else b"anybody"
        return ScriptedResponse(body=b'{"token":"' + token + b'"}')
    wanted = {"/v2/web/manifests/1": ("Bearer anybody", "Bearer mine")}
    if value in wanted.get(request.path, ("Bearer mine",)):
        return ScriptedResponse(body=value.encode())
    realm = f'Bearer realm="http://{host}/token?x=1",service="s",scope="repository:web:pull"'
    offers = (("WWW-Authenticate", realm), ("WWW-Authenticate", 'Basic realm="R"'))
    return ScriptedResponse(401, headers=offers)


def test_fetches_a_bearer_token_from_the_realm():
    with serve_scripted(tokens) as server:
        assert fetch_manifest(server) == b"Bearer anybody"
        assert fetch_manifest(server, LOGGED_IN, "private") == b"Bearer mine"
        identity = RegistryAccess(identity_token="long", is_plain=True)
        assert fetch_manifest(server, identity, "private") == b"Bearer mine"
        with pytest.raises(RequestError) as caught:
            fetch_manifest(server, ANONYMOUS, "private")
        assert caught.value.reason == "login-needed"
        path = "/token?x=1&service=s&scope=repository%3Aweb%3Apull"
        assert path in server.paths()


def test_renews_an_expired_token():
    """A large layer can take longer than a token's lifetime."""
    good = ["Bearer 1"]

    def rule(request):
        if request.path.startswith("/token"):
            return ScriptedResponse(
                body=b'{"token":"%s"}' % good[0].removeprefix("Bearer ").encode()
            )
        if request.headers["Authorization"] == good[0]:
            return ScriptedResponse(body=b"there")
        return ScriptedResponse(401, headers=(("WWW-Authenticate", 'Bearer realm="/token"'),))

    with serve_scripted(rule) as server, RegistryClient(server.name, ANONYMOUS, {}) as client:
        client.manifest("web", "1")
        good[0] = "Bearer 2"
        assert client.manifest("web", "1").body == b"there"


def test_does_not_send_credentials_to_another_host():
    """Blobs are often stored elsewhere, behind a pre-signed URL."""
    with serve_scripted(lambda _: ScriptedResponse(body=BLOB)) as other:

        def rule(request):
            if request.headers["Authorization"] != LOGIN:
                return ScriptedResponse(401, headers=(("WWW-Authenticate", 'Basic realm="R"'),))
            if request.path.startswith("/v2/web/"):
                return ScriptedResponse(307, headers=(("Location", "../../../here?a=b"),))
            return ScriptedResponse(302, headers=(("Location", f"http://{other.name}/there"),))

        with serve_scripted(rule) as server, RegistryClient(server.name, LOGGED_IN, {}) as client:
            with client.open_blob("web", "sha256:1") as blob:
                assert blob.read(10) == BLOB[:10]
            assert server.paths()[-1] == "/here?a=b"
        assert [each.headers["Authorization"] for each in other.asked] == [None]


@pytest.mark.parametrize("location", ["", "ftp://x/", "https://[", "/v2/web/manifests/1"])
def test_an_invalid_or_looping_redirect_raises_wire_error(location):
    headers = (("Location", location),) if location else ()
    with (
        serve_scripted(lambda _: ScriptedResponse(307, headers=headers)) as server,
        pytest.raises(WireError),
    ):
        fetch_manifest(server)


def test_resumes_a_blob_with_or_without_range_support():
    def ranged(request):
        start = int((request.headers["Range"] or "bytes=0-")[6:-1])
        if start >= len(BLOB):
            return ScriptedResponse(416)
        value = f"bytes {start}-{len(BLOB) - 1}/{len(BLOB)}"
        return ScriptedResponse(206, BLOB[start:], (("Content-Range", value),))

    for rule in (ranged, lambda _: ScriptedResponse(body=BLOB)):
        with serve_scripted(rule) as server, RegistryClient(server.name, ANONYMOUS, {}) as client:
            for offset in (0, 1, 5000, len(BLOB)):
                with client.open_blob("web", "sha256:1", offset) as blob:
                    assert (blob.at, blob.size) == (offset, len(BLOB))
                    content = b"".join(iter(lambda: blob.read(4096), b""))
                assert content == BLOB[offset:]


def test_a_truncated_blob_raises_unreachable():
    length = (("Content-Length", str(2 * len(BLOB))), ("Connection", "close"))
    with (
        serve_scripted(lambda _: ScriptedResponse(body=BLOB, headers=length)) as server,
        RegistryClient(server.name, ANONYMOUS, {}) as client,
        client.open_blob("web", "sha256:1") as blob,
    ):
        while blob.at < len(BLOB):
            blob.read(4096)
        with pytest.raises(Unreachable, match=f"after {len(BLOB)} of {2 * len(BLOB)}"):
            blob.read(4096)


def test_rejects_the_wrong_byte_range():
    wrong = ScriptedResponse(206, BLOB, (("Content-Range", "bytes 0-9/10"),))
    with (
        serve_scripted(lambda _: wrong) as server,
        RegistryClient(server.name, ANONYMOUS, {}) as client,
        pytest.raises(WireError, match="wrong byte range"),
        client.open_blob("web", "sha256:1", 5),
    ):
        pass


def test_resolves_a_tag_with_a_head_request():
    """Registries count GET as a pull, but not HEAD."""
    headers = (("Docker-Content-Digest", "sha256:1"),)
    with serve_scripted(lambda _: ScriptedResponse(headers=headers)) as server:
        with RegistryClient(server.name, ANONYMOUS, {}) as client:
            assert client.digest("web", "1") == "sha256:1"
        assert [each.method for each in server.asked] == ["HEAD"]


def test_passes_on_retry_after():
    value = ScriptedResponse(429, headers=(("Retry-After", "77"),))
    with serve_scripted(lambda _: value) as server, pytest.raises(TemporaryError) as caught:
        fetch_manifest(server)
    assert caught.value.retry_after == 77


def test_trusts_a_private_ca_only_if_configured(tmp_path):
    ca, pem = create_private_ca(tmp_path)
    with serve_scripted(lambda _: ScriptedResponse(body=b"there"), pem) as server:
        assert fetch_manifest(server, RegistryAccess(ca=ca)) == b"there"
        with pytest.raises(TrustError):
            fetch_manifest(server, RegistryAccess())


def test_uses_plain_http_only_if_allowed():
    with serve_scripted(lambda _: ScriptedResponse(body=b"there")) as server:
        with pytest.raises(Unreachable, match="does not use TLS"):
            fetch_manifest(server, RegistryAccess())
        assert fetch_manifest(server) == b"there"


def test_uses_the_proxy_from_the_environment(tmp_path):
    """With TLS through a tunnel, and without TLS by the absolute URL."""
    ca, pem = create_private_ca(tmp_path, "registry.test")
    with (
        fake_proxy() as proxy,
        serve_scripted(lambda _: ScriptedResponse(body=b"there"), pem) as server,
    ):
        value = {"https_proxy": proxy.url, "http_proxy": proxy.url}
        name = f"registry.test:{server.name.partition(':')[2]}"
        with RegistryClient(name, RegistryAccess(ca=ca), value) as client:
            assert client.manifest("web", "1").body == b"there"
        with RegistryClient("registry.test:5000", ANONYMOUS, value) as client:
            assert client.manifest("web", "1").body == b"passed on"
    login = "Basic bWU6eW91"
    plain = "http://registry.test:5000/v2/web/manifests/1"
    assert proxy.asked == [(name, login), (plain, login)]
