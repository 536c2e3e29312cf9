"""A pytest plugin that makes failing assertions in helper modules show their values, as those in test files do."""

from pathlib import Path

import pytest

for path in Path(__file__).parents[1].glob("*/*.py"):
    if not path.stem.startswith(("test_", "__init__", "conftest")):
        is_in_package = path.with_name("__init__.py").exists()
        pytest.register_assert_rewrite(f"{path.parent.name}.{path.stem}" if is_in_package else path.stem)
