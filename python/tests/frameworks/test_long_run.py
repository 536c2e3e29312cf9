"""The long_run.py example works, and the code and output in its guide are up to date."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
GUIDE = (ROOT / "docs/guides/trainer.md").read_text(encoding="utf-8").partition("## A long run")[2]


def test_guide_has_the_code_of_the_example():
    example = (ROOT / "examples/python/long_run.py").read_text(encoding="utf-8")
    programs = re.findall("```python\n(.*?)```", GUIDE, re.S)
    # on_long_run.py runs the last three snippets.
    assert [program in example for program in programs] == [True] * 3 + [False] * 3


def test_example_and_snippets(launch, tmp_path):
    printed = launch(tmp_path, "on_long_run.py", "torch", "accelerate", "transformers")
    (output,) = re.findall("```text\n(.*?)```", GUIDE, re.S)
    assert output in printed
