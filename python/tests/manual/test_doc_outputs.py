"""Tests that the manual's examples print the output shown. See support/pages.py for the comparison rules."""

import pytest

from pages import OF_TEST_DOCS, ROOT, examples_of, matches_documented_output, run_examples

PAGES = [path.relative_to(ROOT).as_posix() for path in sorted((ROOT / "docs").rglob("*.md"))]
EXAMPLES_WITH_OUTPUT = {
    page: [example for example in examples_of(page) if example.shown is not None]
    for page in PAGES
    if page not in OF_TEST_DOCS
}


def test_output_may_differ_only_where_marked():
    assert matches_documented_output("a\nb\nc 1.5 s\n", "a\n...\nc 20 ms\n", True)
    assert not matches_documented_output("c 1\n", "c 2\n", False)
    assert not matches_documented_output("c 1\n", "d 1\n", True)
    assert not matches_documented_output("a\nb\n", "a\n", False)


@pytest.mark.parametrize("page", [page for page in EXAMPLES_WITH_OUTPUT if EXAMPLES_WITH_OUTPUT[page]])
def test_examples_print_documented_output(page, tmp_path, monkeypatch):
    pytest.importorskip("torch")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / ".cache"))
    names = {}
    run_examples(EXAMPLES_WITH_OUTPUT[page], names)
    names.clear()  # shuts down the Loaders that the examples created


def test_excluded_pages_are_covered_by_test_docs():
    source = (ROOT / "python/tests/test_docs.py").read_text(encoding="utf-8")
    assert [page for page in OF_TEST_DOCS if f'"{page}"' not in source] == []
