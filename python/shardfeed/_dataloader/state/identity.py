"""Associate a value with a user's object, without modifying the object."""

import weakref


class ByIdentity[Value]:
    """A WeakKeyDictionary whose keys need not be hashable."""

    def __init__(self) -> None:
        self._values: dict[int, Value] = {}
        # Keys that do not support weak references are kept alive, so that their ids are not reused.
        self._kept: list[object] = []

    def get(self, key: object) -> Value | None:
        """Return the value stored for `key`, or None."""
        return self._values.get(id(key))

    def set(self, key: object, value: Value) -> None:
        """Store `value` for `key` until the key is garbage collected."""
        if id(key) not in self._values:
            try:
                weakref.finalize(key, self._values.pop, id(key)).atexit = False
            except TypeError:
                self._kept.append(key)
        self._values[id(key)] = value
