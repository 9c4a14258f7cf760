"""Encrypts text, such as a failed workload's logs, so that only operators can read it.

The text is encrypted once with a random key, and that key is encrypted for each operator. The hub,
the broker and backups cannot read it.
"""

from collections.abc import Iterable

from edge import sealing
from edge.errors import TrustError
from edge.model import SealedText


def encrypt_text(text: str, readers: Iterable[str]) -> SealedText | None:
    """Encrypt text so that only the owners of the given public keys can read it.

    Returns None if the text is empty or there is no valid reader.
    """
    public_keys = sorted(each for each in set(readers) if sealing.can_seal(each))
    if not text or not public_keys:
        return None
    key = sealing.new_key()
    return SealedText(
        box=sealing.to_text(sealing.lock(key, text.encode())),
        keys={each: sealing.to_text(sealing.seal(each, key)) for each in public_keys},
    )


def decrypt_text(sealed: SealedText, public: str, opener: sealing.Opener) -> str:
    """Decrypt the output of `encrypt_text`; ``public`` is the reader's public encryption key.

    Raises `TrustError` if the text was not encrypted for this key, or is damaged.
    """
    if public not in sealed.keys:
        raise TrustError("not-sealed-to-us", "only other operators can read this log")
    try:
        key = opener.open(sealing.from_text(sealed.keys[public]))
        content = sealing.unlock(key, sealing.from_text(sealed.box))
    except ValueError as error:
        raise TrustError("malformed", "cannot decrypt the text: invalid encoding") from error
    return content.decode("utf-8", "replace")
