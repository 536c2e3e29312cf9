"""Cache the results of calls to torch and other libraries, which later samples usually repeat."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

_Result = TypeVar("_Result")


def recall(
    results: dict[object, _Result], most: int, key: object, compute: Callable[..., _Result], *args: Any
) -> _Result:
    """Return cache[key], calling compute(*args) to fill the entry if it is missing or None.

    Keys may contain random values, so the cache is cleared when it reaches max_size entries.
    """
    result = results.get(key)
    if result is None:
        if len(results) >= most:
            results.clear()
        result = results[key] = compute(*args)
    return result
