"""Run the examples in the manual, and check their output.

A worked example is a python or sh block that is immediately followed by a text block. The examples on a page run
in order, in one empty directory and with shared variables, and must print that text. Two comments may precede the
text block:

    <!-- numbers vary -->         numbers, such as timings, are not compared
    <!-- compared by FILE -->     the test in FILE checks the output, since it needs ranks or a server

A line with only "..." matches any number of lines. internal/lint checks the output of the Go examples.
"""

import contextlib
import io
import os
import re
import subprocess
from collections import namedtuple
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
EXAMPLE = re.compile(
    r"^```(python|sh)\n((?:(?!```).*\n)*)```\n(?:\s*(<!-- numbers vary -->\n)?```text\n((?:(?!```).*\n)*)```)?", re.M
)
Example = namedtuple("Example", "language code numbers_vary shown")

# test_docs.py runs all Python blocks on these pages, with the data that they need.
# manual/test_doc_outputs.py covers the other pages.
OF_TEST_DOCS = [
    "README.md",
    "python/README.md",
    "docs/guides/datasets.md",
    "docs/guides/images.md",
    "docs/guides/torchvision.md",
    "docs/guides/transforms.md",
    "docs/start/pytorch.md",
]


def examples_of(page):
    """Return the Python and shell examples on a Markdown page."""
    return [Example(*match.groups()) for match in EXAMPLE.finditer((ROOT / page).read_text(encoding="utf-8"))]


def matches_documented_output(printed, shown, numbers_vary):
    """Report whether an example's printed output matches the output shown in the manual."""

    def normalize_lines(text):
        if numbers_vary:  # units and column widths vary along with the numbers
            text = re.sub(r" +", " ", re.sub(r"\d[\d.,]*(e-\d+)?( ?([nµm]?s|[kKMGT]?i?B)\b)?", "0", text))
        return [line.rstrip() + "\n" for line in text.rstrip().splitlines()]

    pattern = "".join(r"(?:.*\n)*" if line.strip() == "..." else re.escape(line) for line in normalize_lines(shown))
    return re.fullmatch(pattern, "".join(normalize_lines(printed))) is not None


def run_examples(examples, names):
    """Run documentation examples with `names` as their globals, and check their output.

    An example without expected output does not run as __main__, so it starts no ranks.
    """
    from shardfeed import _command  # pytest loads this file before conftest.py, which may have to prepare that import

    for language, code, numbers_vary, shown in examples:
        if language == "sh":
            variables = dict(os.environ, PATH=os.path.dirname(_command.path()) + os.pathsep + os.environ["PATH"])
            printed = subprocess.run(
                ["sh", "-ec", code], env=variables, stdout=subprocess.PIPE, encoding="utf-8", check=True
            ).stdout
        else:
            names["__name__"] = "builtins" if shown is None else "__main__"
            with contextlib.redirect_stdout(io.StringIO()) as output:
                exec(code, names)
            printed = output.getvalue()
        assert shown is None or matches_documented_output(printed, shown, numbers_vary), f"{code}\nprints:\n{printed}"


def run_page(page, names):
    """Run the examples on a documentation page, with `names` as their globals."""
    assert page in OF_TEST_DOCS
    examples = [example for example in examples_of(page) if example.language == "python" or example.shown is not None]
    assert examples
    supplied = dict(names)
    for example in examples:
        # A worked example must not depend on the variables that the test supplies.
        hidden = {
            name: names.pop(name)
            for name, value in supplied.items()
            if example.shown is not None and names[name] is value
        }
        run_examples([example], names)
        names.update({**hidden, **names})


@pytest.fixture(autouse=True)
def outputs_in_test_docs(request):
    """Make test_docs.py check the output of the examples that it runs, so that no example has to run twice."""
    if request.path.name == "test_docs.py":
        request.module.run = run_page
