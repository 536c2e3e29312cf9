"""Detect when user code tries to remove metadata from an image that was delivered without it.

An image is "bare" if Go has decoded it and sent only the pixels. Its info, Pillow's metadata dict, is empty even
if the file has EXIF data. But shardfeed.write may store the original file, including that data. A program that
calls info.pop("exif", None), or sees that there is no "exif", concludes that the image is clean. BareInfo records
these calls, so that shardfeed.write can strip that metadata from the file.
"""

from typing import Any

ALL_METADATA = "*"  # in a set of removed keys, this stands for all keys


class BareInfo(dict[Any, Any]):
    """The Image.info dict of an image that Go decoded. It records which metadata user code tries to remove."""

    removed: frozenset[str] = frozenset()  # The keys that user code has removed, plus "exif" if it looked up that key.

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle as a plain dict. The set of removed keys is saved separately, by originals.py."""
        return dict, (dict(self),)

    def __contains__(self, key: object) -> bool:
        if key == "exif":
            self.removed |= {"exif"}
        return super().__contains__(key)

    def get(self, key: Any, default: Any = None) -> Any:
        return self[key] if key in self else default  # unlike dict.get, this calls __contains__

    def pop(self, key: Any, *default: Any) -> Any:
        self.removed |= {key}
        return super().pop(key, *default)

    def clear(self) -> None:
        self.removed |= {ALL_METADATA}
        super().clear()
