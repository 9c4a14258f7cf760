"""Text that is encrypted for operators."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import sealing
from edge.errors import TrustError
from edge.model import SealedText
from edge.secrets import sealed_text
from tests.support.builders import opening_key

ANNA, BERT, EVE = (opening_key(name) for name in ("anna", "bert", "eve"))


def sealed(text: str = "no such table") -> SealedText:
    """Return a text sealed to Anna and Bert."""
    encrypted = sealed_text.encrypt_text(text, (ANNA.public, BERT.public, ANNA.public))
    assert encrypted is not None
    return encrypted


@given(st.text(min_size=1, max_size=4096))
def test_each_reader_can_decrypt_and_the_encoding_hides_the_text(text):
    encrypted = sealed(text)
    assert {sealed_text.decrypt_text(encrypted, key.public, key) for key in (ANNA, BERT)} == {text}
    if len(text) > 3:
        assert text.encode() not in msgspec.json.encode(encrypted)


def test_another_key_cannot_decrypt_the_text():
    encrypted = sealed()
    with pytest.raises(TrustError, match="other operators"):
        sealed_text.decrypt_text(encrypted, EVE.public, EVE)
    swapped = msgspec.structs.replace(encrypted, keys={EVE.public: encrypted.keys[ANNA.public]})
    with pytest.raises(TrustError, match="not encrypted for this key"):
        sealed_text.decrypt_text(swapped, EVE.public, EVE)


def test_rejects_modified_ciphertext():
    encrypted = sealed()
    content = sealing.from_text(encrypted.box)
    other = sealing.to_text(content[:-1] + bytes([content[-1] ^ 1]))
    for box in (other, "", "=!"):
        with pytest.raises(TrustError):
            sealed_text.decrypt_text(msgspec.structs.replace(encrypted, box=box), ANNA.public, ANNA)


def test_returns_none_for_empty_text_or_no_valid_reader():
    assert sealed_text.encrypt_text("", (ANNA.public,)) is None
    assert sealed_text.encrypt_text("text", ()) is None
    assert sealed_text.encrypt_text("text", (sealing.to_text(bytes(32)),)) is None


def test_the_longest_log_for_the_most_readers_fits_the_limits():
    readers = [opening_key(str(number)).public for number in range(64)]
    encrypted = sealed_text.encrypt_text("x" * 4096, readers)
    again = msgspec.json.decode(msgspec.json.encode(encrypted), type=SealedText)
    assert again == encrypted
