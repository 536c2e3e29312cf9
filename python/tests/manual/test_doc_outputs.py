"""Tests that the manual's examples print the output shown. See support/pages.py for the comparison rules."""

import pytest

from pages import OF_TEST_DOCS, ROOT, examples_of, is_shown, run_examples

PAGES = [path.relative_to(ROOT).as_posix() for path in sorted((ROOT / "docs").rglob("*.md"))]
WORKED = {
    page: [example for example in examples_of(page) if example.shown is not None]
    for page in PAGES
    if page not in OF_TEST_DOCS
}


def test_only_what_is_marked_may_differ():
    assert is_shown("a\nb\nc 1.5 s\n", "a\n...\nc 20 ms\n", True)
    assert not is_shown("c 1\n", "c 2\n", False)
    assert not is_shown("c 1\n", "d 1\n", True)
    assert not is_shown("a\nb\n", "a\n", False)


@pytest.mark.parametrize("page", [page for page in WORKED if WORKED[page]])
def test_output(page, tmp_path, monkeypatch):
    pytest.importorskip("torch")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / ".cache"))
    names = {}
    run_examples(WORKED[page], names)
    names.clear()  # shuts down the Loaders that the examples created


def test_the_other_pages_are_those_of_test_docs():
    source = (ROOT / "python/tests/test_docs.py").read_text(encoding="utf-8")
    assert [page for page in OF_TEST_DOCS if f'"{page}"' not in source] == []
