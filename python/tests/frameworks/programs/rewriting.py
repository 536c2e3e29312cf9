"""Apply pytest's assertion rewriting outside pytest's process.

pytest has no public API for this. test_failure_reports.py fails if the private one changes.
"""

import ast
import sys
from importlib.machinery import FileFinder, SourceFileLoader
from pathlib import Path

from _pytest._io.saferepr import saferepr_unlimited
from _pytest.assertion import rewrite, util

MAX_VALUE_LENGTH = 20_000


def compile_file(path):
    source = Path(path).read_bytes()
    tree = ast.parse(source, path)
    rewrite.rewrite_asserts(tree, source, path)
    return compile(tree, path, "exec", dont_inherit=True)


class RewritingLoader(SourceFileLoader):
    def get_code(self, name):
        return compile_file(self.path)


def explain_comparison(operator, left, right):
    """Format both operands of a failed container comparison. By default, pytest shows only six items of each."""
    if not any(isinstance(value, (list, tuple, dict, set)) for value in (left, right)):
        return None
    lines = [f"left {operator} right"]
    for label, value in ("left: ", left), ("right:", right):
        text = saferepr_unlimited(value)
        if len(text) > MAX_VALUE_LENGTH:
            text = text[:MAX_VALUE_LENGTH] + "..."
        lines.append(f"{label} {text}")
    # pytest uses the result as a format string, in which ~ starts a continuation line.
    return "\n".join(lines).replace("\n", "\n~").replace("%", "%%")


def install():
    """Enable assertion rewriting for modules that are subsequently imported from this folder."""
    folder = str(Path(__file__).parent)
    sys.path_importer_cache[folder] = FileFinder(folder, (RewritingLoader, [".py"]))
    util._reprcompare = explain_comparison
