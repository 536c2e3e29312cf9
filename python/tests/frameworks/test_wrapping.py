"""Tests of the helpers that wrap framework functions."""

import functools
import importlib.util
import inspect
import sys
from types import SimpleNamespace

import pytest

from shardfeed._base.importing import after_import
from shardfeed._frameworks.wrapping import wrap, wrap_in_place


def double_result(original):
    return lambda *args, **kwargs: 2 * original(*args, **kwargs)


def increment_result(original):
    return lambda *args, **kwargs: 1 + original(*args, **kwargs)


@pytest.mark.parametrize("how", [wrap, wrap_in_place])
def test_each_wrapper_is_applied_once(how):
    def add(a, b=10, *, c=100):
        return a + b + c

    module = SimpleNamespace(add=add)
    for wrapper in double_result, increment_result, double_result, increment_result:
        how(module, "add", wrapper)
    assert module.add(1) == 223
    assert add(1) == (223 if how is wrap_in_place else 111)
    assert str(inspect.signature(module.add)) == "(a, b=10, *, c=100)"


def test_wrap_in_place_patches_the_innermost_function():
    """The patch also applies to a reference that was imported before another library wrapped the function."""

    def three():
        return 3

    module = SimpleNamespace(three=functools.wraps(three)(increment_result(three)))
    wrap_in_place(module, "three", double_result)
    wrap_in_place(module, "three", double_result)
    assert (three(), module.three()) == (6, 7)


def test_after_import_waits_until_module_is_initialized(tmp_path, monkeypatch):
    (tmp_path / "late_framework.py").write_text("import sys; sys.meanwhile(); whole = True")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    seen = []

    def register_callback(module=None):
        after_import("late_framework", lambda module: seen.append(module.whole))

    monkeypatch.setattr(sys, "meanwhile", register_callback, raising=False)
    after_import("late_framework", register_callback)
    assert importlib.util.find_spec("late_framework").loader.get_source("late_framework") and not seen
    importlib.import_module("late_framework")
    del sys.modules["late_framework"]
    assert seen == [True]
