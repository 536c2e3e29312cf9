"""The vision-language example works, and the code and output in its guide are up to date."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
GUIDE = (ROOT / "docs/guides/vision-language.md").read_text(encoding="utf-8")


def test_guide_snippets_match_the_example():
    example = (ROOT / "examples/python/vision_language.py").read_text(encoding="utf-8")
    excerpts = re.findall("```python\n(.*?)```", GUIDE, re.S)
    assert len(excerpts) == 4
    for excerpt in excerpts:
        assert excerpt in example, "the guide's excerpt differs from vision_language.py"


def test_example_output_and_packed_gradients_are_correct(launch, tmp_path):
    pytest.importorskip("transformers", "5")
    printed = launch(tmp_path, "on_vision_language.py", "torch", "PIL")
    (output,) = re.findall("```text\n(.*?)```", GUIDE, re.S)
    assert re.search(".*".join(map(re.escape, output.splitlines())), printed, re.S)
