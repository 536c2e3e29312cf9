"""Remember what torch or another library has answered for a call, which later samples usually repeat."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

_Result = TypeVar("_Result")


def recall(
    results: dict[object, _Result], most: int, key: object, compute: Callable[..., _Result], *args: Any
) -> _Result:
    """Return the cached result for a key, or else compute(*args).

    A result of None is recomputed. Keys may be random, so the cache is cleared when it is full.
    """
    result = results.get(key)
    if result is None:
        if len(results) >= most:
            results.clear()
        result = results[key] = compute(*args)
    return result
