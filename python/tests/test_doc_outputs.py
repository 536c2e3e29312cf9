"""The manual shows real output.

A worked example is a block of python or sh that a text block follows at once. The examples of a page run in their order,
in one empty folder and with the same variables, and must print that text. Two comments may stand above the text block:

    <!-- numbers vary -->         numbers aren't compared, as for times
    <!-- compared by FILE -->     that test compares it, since it needs ranks or a server

A line with only "..." stands for any lines. internal/lint compares the output of Go's examples.
"""

import contextlib
import io
import os
import re
import subprocess
from pathlib import Path

import pytest

from shardfeed import _command

ROOT = Path(__file__).parents[2]
EXAMPLE = re.compile(r"^```(python|sh)\n((?:(?!```).*\n)*)```\n\s*(<!-- numbers vary -->\n)?```text\n((?:(?!```).*\n)*)```", re.M)
PAGES = {
    path.relative_to(ROOT).as_posix(): examples
    for path in [ROOT / "README.md", ROOT / "python/README.md", *sorted((ROOT / "docs").rglob("*.md"))]
    if (examples := EXAMPLE.findall(path.read_text(encoding="utf-8")))
}


def is_shown(printed, shown, numbers_vary):
    def lines(text):
        if numbers_vary:  # and with them, their units and the widths of columns
            text = re.sub(r" +", " ", re.sub(r"\d[\d.,]*(e-\d+)?( ?([nµm]?s|[kKMGT]?i?B)\b)?", "0", text))
        return [line.rstrip() + "\n" for line in text.rstrip().splitlines()]

    pattern = "".join(r"(?:.*\n)*" if line.strip() == "..." else re.escape(line) for line in lines(shown))
    return re.fullmatch(pattern, "".join(lines(printed))) is not None


def test_only_what_is_marked_may_differ():
    assert is_shown("a\nb\nc 1.5 s\n", "a\n...\nc 20 ms\n", True)
    assert not is_shown("c 1\n", "c 2\n", False)
    assert not is_shown("c 1\n", "d 1\n", True)
    assert not is_shown("a\nb\n", "a\n", False)


@pytest.mark.parametrize("page", PAGES)
def test_output(page, tmp_path, monkeypatch):
    pytest.importorskip("torch")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / ".cache"))
    monkeypatch.setenv("PATH", os.path.dirname(_command.path()), prepend=os.pathsep)
    names = {"__name__": "__main__"}
    for language, code, numbers_vary, shown in PAGES[page]:
        if language == "sh":
            printed = subprocess.run(["sh", "-ec", code], stdout=subprocess.PIPE, encoding="utf-8", check=True).stdout
        else:
            with contextlib.redirect_stdout(io.StringIO()) as output:
                exec(code, names)
            printed = output.getvalue()
        assert is_shown(printed, shown, numbers_vary), f"{code}\nprints:\n{printed}"
    names.clear()  # ends its Loaders
