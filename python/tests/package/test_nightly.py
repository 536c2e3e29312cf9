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


def test_each_value_rule_covers_all_parameter_values():
    kept = variants_for_every_change(VARIANTS, "each-value")
    assert len(kept) == 5
    for name, values in VALUES.items():
        assert all(value in [variant.callspec.params[name] for variant in kept] for value in values)


def test_first_and_covered_by_rules_select_variants():
    """In nightly.txt, "first N" keeps the first N variants of a test in regular CI, and "covered-by" keeps none."""
    assert variants_for_every_change(VARIANTS, "first 2") == VARIANTS[:2]
    assert variants_for_every_change(VARIANTS, "covered-by test_other.py") == []


@pytest.mark.parametrize("rule", ["", "first", "first 0", "covered-by", "never"])
def test_invalid_nightly_rule_is_rejected(rule):
    with pytest.raises(pytest.UsageError, match="nightly.txt has the rule"):
        variants_for_every_change(VARIANTS, rule)


def test_only_deferred_variants_get_nightly_marker(monkeypatch):
    def make_pytest_item(test, seed):
        marks = []
        return SimpleNamespace(path="test_a.py", originalname=test, seed=seed, marks=marks, add_marker=marks.append)

    items = [make_pytest_item("test_listed", 0), make_pytest_item("test_listed", 1), make_pytest_item("test_other", 0)]
    monkeypatch.setattr(nightly, "read_rules", lambda: {("test_a.py", "test_listed"): "first 1"})
    nightly.pytest_collection_modifyitems(items)
    assert [each.marks for each in items] == [[], ["nightly"], []]


def test_covered_by_rules_are_not_chained():
    """A test that a "covered-by" rule in nightly.txt refers to must not itself be nightly-only."""
    rules = nightly.read_rules()
    for rule in rules.values():
        if rule.startswith("covered-by"):
            file, _, name = rule.split()[1].partition("::")
            assert not rules.get((nightly.TESTS / file, name), "").startswith("covered-by")
