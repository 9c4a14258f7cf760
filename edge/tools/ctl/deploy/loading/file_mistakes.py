"""Recognises local files that a checkout has left unusable on a device."""

import re

LFS_POINTER_START = b"version https://git-lfs.github.com/spec/v1"
LFS_POINTER_MAX_BYTES = 1024
WINDOWS_SHEBANG_PATTERN = re.compile(rb"#![^\n]{1,256}\r\n")


def describe_mistake(name: str, content: bytes) -> str:
    """Return what is wrong with a file, and the remedy; else ""."""
    if is_lfs_pointer(content):
        return f"{name} is a Git LFS pointer, not the file itself; run `git lfs pull`"
    if WINDOWS_SHEBANG_PATTERN.match(content):
        problem = f"{name} has Windows line ends, so it fails with `no such file or directory`"
        return f"{problem}; save it with LF, and set `eol=lf` in .gitattributes"
    return ""


def is_lfs_pointer(content: bytes) -> bool:
    return len(content) <= LFS_POINTER_MAX_BYTES and content.startswith(LFS_POINTER_START)
