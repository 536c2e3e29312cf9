"""The plugin in support/nightly.py marks only the test variants that its rules select."""

import itertools
from types import SimpleNamespace

import nightly
import pytest
from nightly import variants_for_every_change

VALUES = {"workers": [0, 2], "options": [{}, {"shuffle": True}, {"drop_last": True}], "seed": list(range(5))}
VARIANTS = [
    SimpleNamespace(callspec=SimpleNamespace(params=dict(zip(VALUES, values))))
    for values in itertools.product(*VALUES.values())
]


def test_each_value_keeps_every_value_of_every_parameter():
    kept = variants_for_every_change(VARIANTS, "each-value")
    assert len(kept) == 5
    for name, values in VALUES.items():
        assert all(value in [variant.callspec.params[name] for variant in kept] for value in values)


def test_the_other_rules():
    """In nightly.txt, "first N" keeps the first N variants of a test in regular CI, and "covered-by" keeps none."""
    assert variants_for_every_change(VARIANTS, "first 2") == VARIANTS[:2]
    assert variants_for_every_change(VARIANTS, "covered-by test_other.py") == []


@pytest.mark.parametrize("rule", ["", "first", "first 0", "covered-by", "never"])
def test_a_rule_must_keep_a_variant_or_name_another_test(rule):
    with pytest.raises(pytest.UsageError, match="nightly.txt has the rule"):
        variants_for_every_change(VARIANTS, rule)


def test_only_the_other_variants_of_a_listed_test_are_marked(monkeypatch):
    def item(test, seed):
        marks = []
        return SimpleNamespace(path="test_a.py", originalname=test, seed=seed, marks=marks, add_marker=marks.append)

    items = [item("test_listed", 0), item("test_listed", 1), item("test_other", 0)]
    monkeypatch.setattr(nightly, "read_rules", lambda: {("test_a.py", "test_listed"): "first 1"})
    nightly.pytest_collection_modifyitems(items)
    assert [each.marks for each in items] == [[], ["nightly"], []]


def test_a_covering_test_runs_for_every_change():
    """A test that a "covered-by" rule in nightly.txt refers to must not itself be nightly-only."""
    rules = nightly.read_rules()
    for rule in rules.values():
        if rule.startswith("covered-by"):
            file, _, name = rule.split()[1].partition("::")
            assert not rules.get((nightly.TESTS / file, name), "").startswith("covered-by")
