"""Notice when user code tries to remove metadata from an image that doesn't show any.

An image is "bare" if Go has decoded it and sent only the pixels. Its info, Pillow's metadata dict, is empty even if the
file has EXIF data. But shardfeed.write may store the original file, including that data. A program that calls
info.pop("exif", None), or sees that there is no "exif", concludes that the image is clean. So write must strip it.
"""

from __future__ import annotations

from typing import Any

ALL_METADATA = "*"  # in a set of removed keys, this stands for all keys


class BareInfo(dict[Any, Any]):
    """The info of a bare image. It records the keys that the program has removed, or has found to be absent."""

    removed: frozenset[str] = frozenset()

    def __reduce__(self) -> tuple[object, ...]:
        return dict, (dict(self),)

    def __contains__(self, key: object) -> bool:
        if key == "exif":
            self.removed |= {"exif"}
        return super().__contains__(key)

    def get(self, key: Any, default: Any = None) -> Any:
        return self[key] if key in self else default

    def pop(self, key: Any, *default: Any) -> Any:
        self.removed |= {key}
        return super().pop(key, *default)

    def clear(self) -> None:
        self.removed |= {ALL_METADATA}
        super().clear()
