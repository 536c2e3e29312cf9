"""Accept any sequence in place of a list, such as the OmegaConf lists that Hydra passes."""

from collections.abc import Sequence
from typing import Any, TypeGuard


def is_sequence(value: object) -> TypeGuard[Sequence[Any]]:
    """Report whether a value is a sequence other than a string or bytes."""
    return isinstance(value, Sequence) and not isinstance(value, (str, bytes, bytearray))
