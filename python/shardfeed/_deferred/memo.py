"""Remember what torch or another library has answered for a call, which later samples usually repeat."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

_Result = TypeVar("_Result")


def recall(
    results: dict[object, _Result], most: int, key: object, compute: Callable[..., _Result], *args: Any
) -> _Result:
    """Return the result for a key, or else compute(*args). None is computed again. Keys may be random, so results is emptied when it is full."""
    result = results.get(key)
    if result is None:
        if len(results) >= most:
            results.clear()
        result = results[key] = compute(*args)
    return result
