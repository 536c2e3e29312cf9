"""A pytest plugin that adds the `nightly` marker to the slow test variants that nightly.txt selects.

`.ci/run` passes `-m "not nightly"`. `.ci/run --nightly` and a plain pytest run all variants.
"""

from collections import defaultdict
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]


def read_rules():
    """Parse nightly.txt into a dict that maps (file, test name) to the test's rule."""
    rules = {}
    for line in (TESTS / "nightly.txt").read_text(encoding="utf-8").splitlines():
        if entry := line.partition("#")[0].strip():
            test, _, rule = entry.partition(" ")
            file, _, name = test.partition("::")
            rules[TESTS / file, name] = rule.strip()
    return rules


def variants_for_every_change(variants, rule):
    """Return the variants of a parametrized test that CI runs on every change, rather than only nightly."""
    kind, _, argument = rule.partition(" ")
    if kind == "first" and argument.isdecimal() and int(argument) > 0:
        return variants[: int(argument)]
    if kind == "each-value":
        return select_covering_variants(variants)
    if kind == "covered-by" and argument:
        return []
    raise pytest.UsageError(f"nightly.txt has the rule {rule!r}. Use 'first N', 'each-value' or 'covered-by TEST'.")


def select_covering_variants(variants):
    """Return a small subset of `variants` that covers every value of every parameter."""

    def parameter_values(variant):
        # Compare by id: all variants share the objects in a parametrize list, and those may be unhashable.
        return {(name, id(value)) for name, value in variant.callspec.params.items()}

    missing = set().union(*map(parameter_values, variants))
    chosen = []
    while missing:
        chosen.append(max(variants, key=lambda variant: len(parameter_values(variant) & missing)))
        missing -= parameter_values(chosen[-1])
    return chosen


def pytest_configure(config):
    config.addinivalue_line("markers", "nightly: a slow variant that only .ci/run --nightly runs; see nightly.txt")


@pytest.hookimpl(tryfirst=True)  # run before -m filters the tests by marker
def pytest_collection_modifyitems(items):
    variants_of = defaultdict(list)
    for item in items:
        variants_of[item.path, item.originalname].append(item)
    for test, rule in read_rules().items():
        variants = variants_of[test]
        kept = variants_for_every_change(variants, rule)
        for variant in variants:
            if variant not in kept:
                variant.add_marker("nightly")
