"""Handle the fingerprint of a dataset's files, which is a prefix of the "order" in a saved state.

The prefix looks like "files/1(3:24:5d0c11aa:…) over ". Go's package fingerprint computes and compares it. Two
fingerprints of the same files can differ as text, for example if one copy is remote, so compare them with `mismatch`.

The processes of a job may each read their own files, and still save and load a single state. The fingerprint then ends
with "process=N", and only that process compares it with its files.
"""

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .._feed.calls import Caller

_END = ") over "
UNKNOWN = "files/1() over "  # matches any files, unlike a missing fingerprint, which is checked for corrected rows
_PREFIX = re.compile(r"files/[0-9]+\([^()]*\) over ")
_PROCESS = re.compile(r" process=([0-9]{1,20})")


def split(order: str) -> tuple[str, str]:
    """Return the fingerprint at the start of `order`, which may be "", and the rest of `order`."""
    found = _PREFIX.match(order)
    return ("", order) if found is None else (found[0], order[found.end() :])


def trim(order: object) -> object:
    """Return `order` without its fingerprint. A value that is not a string is returned unchanged."""
    return split(order)[1] if isinstance(order, str) else order


def mismatch(reader_process: Caller, saved: str, current: str) -> str:
    """Describe how the files in the fingerprint or order `current` differ from those in `saved`, or return ""."""
    orders = [split(saved)[0], split(current)[0]]
    return "" if orders[0] == orders[1] else str(reader_process.call({"CompareFiles": orders}))


def check_meanings(reader_process: Caller, saved: str, current: str) -> None:
    """Raise ValueError if a time's unit or a matrix's columns differ between two fingerprints or orders."""
    orders = [split(saved)[0], split(current)[0]]
    if orders[0] != orders[1]:
        reader_process.call({"CheckMeanings": orders})


def with_process(order: str, process: int) -> str:
    """Return `order` with a fingerprint that applies only to the process with the given global rank."""
    fingerprint, rest = split(order)
    return f"{fingerprint.removesuffix(_END)} process={process}{_END}{rest}" if fingerprint else order


def cut_process(order: str) -> tuple[str, int | None]:
    """Undo with_process. The process is None if the fingerprint applies to all processes."""
    fingerprint, rest = split(order)
    found = _PROCESS.search(fingerprint)
    return (order, None) if found is None else (_PROCESS.sub("", fingerprint) + rest, int(found[1]))
