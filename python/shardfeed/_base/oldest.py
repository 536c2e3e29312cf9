"""The oldest supported versions of other libraries. The oldest Python version is in pyproject.toml."""

import re
import sys

# Keyed by import name. docs/start/install.md lists these versions, and .ci/stack tests them.
OLDEST: dict[str, tuple[int, int]] = {
    "numpy": (2, 3),
    "torch": (2, 10),
    "torchvision": (0, 25),
    "PIL": (11, 3),
    "lightning": (2, 5),
    "accelerate": (1, 10),
    "transformers": (4, 57),
}
_OTHER_NAMES = {"pytorch_lightning": "lightning", "lightning_fabric": "lightning"}


def is_before(library: str, version: tuple[int, ...]) -> bool:
    """Report whether an imported library is older than a version. Return False if its version is unknown."""
    numbers = re.findall(r"\d+", str(getattr(sys.modules.get(library), "__version__", "")))
    return bool(numbers) and tuple(map(int, numbers)) < version


def upgrade_advice(library: str) -> str:
    """Return advice to upgrade an imported library if it is older than we support, or else ""."""
    oldest = OLDEST.get(_OTHER_NAMES.get(library, library))
    if oldest is None or not is_before(library, oldest):
        return ""
    return f"Upgrade {'Pillow' if library == 'PIL' else library} to {oldest[0]}.{oldest[1]} or later"
