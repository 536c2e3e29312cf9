"""The keys and values of late columns, which are missing from a Stream's first rows, but reach its transform."""

from typing import NoReturn


class LateName(str):
    """The key of a late column. It keeps this type if a transform only passes the column on, as in {**row, ...}.

    The transform's output rows may differ in such keys, and their checksums ignore them.
    """


class UnreadableValue:
    """Replaces a late column's value that cannot be read. Using it raises ValueError, but passing it on does not."""

    def __init__(self, reason: str) -> None:
        self.reason = reason  # names the file and the column

    def fail(self, *operands: object) -> NoReturn:
        raise ValueError(f"A column that is missing from the Stream's first rows cannot be read: {self.reason}")

    __bool__ = __eq__ = __lt__ = __le__ = __gt__ = __ge__ = __add__ = __radd__ = __mul__ = __rmul__ = fail
    __str__ = __int__ = __float__ = __len__ = __iter__ = __getitem__ = fail
