"""The self-contained copy of the device's shell."""

import subprocess

import pytest

from node.containers import device_shell

RASPBERRY_PI = """\
\tlinux-vdso.so.1 (0xbef4e000)
\t/usr/lib/arm-linux-gnueabihf/libarmmem-v7l.so (0xb6f10000)
\tlibc.so.6 => /lib/arm-linux-gnueabihf/libc.so.6 (0xb6d70000)
\t/lib/ld-linux-armhf.so.3 (0xb6f25000)
"""
ARM64 = """\
\tlibc.so.6 => /lib/aarch64-linux-gnu/libc.so.6 (0x0000ffff9c4d0000)
\t/lib/ld-linux-aarch64.so.1 (0x0000ffff9c690000)
"""
MERGED_USR = """\
\tlibc.so.6 => /usr/lib/libc.so.6 (0x00007f3c1c200000)
\t/lib64/ld-linux-x86-64.so.2 => /usr/lib64/ld-linux-x86-64.so.2 (0x00007f3c1c5a0000)
"""


@pytest.mark.parametrize("trace", [RASPBERRY_PI, ARM64, MERGED_USR])
def test_distinguishes_the_loader_from_libraries(trace):
    """Its name differs with the architecture, and preloaded libraries look like it."""
    sources = device_shell.parse_ldd_output(trace)
    assert sources.keys() == {"libc.so.6", "ld.so"}
    assert "/ld-linux" in sources["ld.so"]


def test_interrupted_copy_is_redone_and_runs_in_an_empty_root(tmp_path):
    (tmp_path / "shell").mkdir()
    (tmp_path / "shell/libc.so.6").write_bytes(b"half")
    device_shell.copy_host_shell(tmp_path / "shell")
    shell = ["/shell/ld.so", "--library-path", "/shell", "/shell/sh"]
    command = ["chroot", str(tmp_path), *shell, "-c", "echo works"]
    assert subprocess.run(command, capture_output=True, check=True).stdout == b"works\n"
