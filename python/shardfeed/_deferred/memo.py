"""Cache the results of calls to torch and other libraries, which later samples usually repeat."""

from collections.abc import Callable
from typing import Any


def get_or_compute[Result](
    cache: dict[object, Result], max_size: int, key: object, compute: Callable[..., Result], *args: Any
) -> Result:
    """Return cache[key], calling compute(*args) to fill the entry if it is missing or None.

    Keys may contain random values, so the cache is cleared when it reaches max_size entries.
    """
    result = cache.get(key)
    if result is None:
        if len(cache) >= max_size:
            cache.clear()
        result = cache[key] = compute(*args)
    return result
