"""Creates certificates: that of a fleet's CA, and self-signed ones."""

import subprocess
from pathlib import Path

from hub.keys import authority

NOW = 1_790_000_000.0
CA_KEY = authority.generate_key()
CA_PEM = authority.create_ca_certificate(CA_KEY, "shop", NOW)


def self_signed(folder: Path, name: str) -> tuple[Path, Path]:
    """Create a self-signed certificate and its key."""
    chain, key = folder / f"{name}.crt", folder / f"{name}.pem"
    subprocess.run(
        [
            *("openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-days", "30"),
            *("-pkeyopt", "ec_paramgen_curve:prime256v1", "-subj", f"/CN={name}"),
            *("-out", str(chain), "-keyout", str(key)),
        ],
        check=True,
        capture_output=True,
    )
    return chain, key
