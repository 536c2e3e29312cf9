"""Read the requirements of a macOS program or library from its Mach-O load commands.

The layout is defined in Apple's mach-o/loader.h.
"""

import struct
from typing import NamedTuple

from .tools import Failure

_MAGIC = 0xFEEDFACF  # identifies a 64-bit, single-architecture Mach-O file
_HEADER_SIZE = 32
_LOAD_DYLIB, _CODE_SIGNATURE, _VERSION_MIN, _BUILD_VERSION, _RPATH = 0xC, 0x1D, 0x24, 0x32, 0x8000001C


class Binary(NamedTuple):
    """The runtime requirements of a Mach-O binary, and whether it is signed."""

    cpu: int
    macos: tuple[int, int]  # the minimum macOS version, as (major, minor)
    libraries: list[str]
    rpaths: list[str]  # the directories substituted for @rpath in library names
    is_signed: bool


def read(name: str, content: bytes) -> Binary:
    """Parse content as a Mach-O binary, and return its requirements. name is used in error messages."""
    magic, cpu, _, _, count = struct.unpack_from("<5I", content)
    if magic != _MAGIC:
        raise Failure(f"{name} is not a 64-bit Mach-O binary")
    commands: dict[int, list[bytes]] = {}
    start = _HEADER_SIZE
    for _ in range(count):
        kind, size = struct.unpack_from("<2I", content, start)
        commands.setdefault(kind, []).append(content[start : start + size])
        start += size
    versions = [_read_uint32(command, 12) for command in commands.get(_BUILD_VERSION, [])]
    versions += [_read_uint32(command, 8) for command in commands.get(_VERSION_MIN, [])]
    if not versions:
        raise Failure(f"{name} does not specify a minimum macOS version")
    libraries = [_read_path(command) for command in commands.get(_LOAD_DYLIB, [])]
    rpaths = [_read_path(command) for command in commands.get(_RPATH, [])]
    return Binary(cpu, divmod(max(versions) >> 8, 256), libraries, rpaths, _CODE_SIGNATURE in commands)


def _read_uint32(command: bytes, offset: int) -> int:
    return int.from_bytes(command[offset : offset + 4], "little")


def _read_path(command: bytes) -> str:
    return command[_read_uint32(command, 8) :].partition(b"\0")[0].decode()
