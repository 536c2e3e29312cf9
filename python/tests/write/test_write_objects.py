"""The fast paths for encoding objects produce the same bytes as the general paths."""

import random
from datetime import date

import pytest

from shardfeed._writing import tagged
from shardfeed._writing.released import blocks, columns

KEYS = ["a", "b", "a.b", "", "bytes", "path", "$$border", "__exact__", 1]
SCALARS = [None, True, 1, 2**70, 0.5, float("nan"), "", "é\n", "x" * 31, "x" * 32, ',{"$$border":[]},']
OTHERS = [
    [],
    ["a", "b"],
    [1, 2],
    [None],
    [{"$$border": []}],
    [(1, 2)],
    [date(2020, 1, 2)],
    (1, 2),
    b"file",
    date(2020, 1, 2),
    {},
    {"c": 1},
]


def random_dicts(rng, rows, depth=0):
    """Return `rows` random dicts that all have the same keys."""
    fields = {}
    for key in rng.sample(KEYS, rng.randrange(4)):
        choices = rng.sample(rng.choice([SCALARS, SCALARS + OTHERS]), rng.randint(1, 3))
        fields[key] = (
            random_dicts(rng, rows, depth + 1) if depth < 2 and rng.random() < 0.3 else rng.choices(choices, k=rows)
        )
    return [{key: values[row] for key, values in fields.items()} for row in range(rows)]


def encode_column(values):
    return blocks.encode(columns.of_key("meta", values)).data.tobytes()


def test_encoding_dicts_by_field_matches_encoding_by_row(monkeypatch):
    rng = random.Random(0)
    cases = [random_dicts(rng, rng.randint(1, 5)) for _ in range(1000)]
    cases.append([{"a.b": 1, "a": {"b": 2}}])
    assert sum(columns._split_by_field("meta", values) is not None for values in cases) > 300
    quick = list(map(encode_column, cases))
    monkeypatch.setattr(columns, "_split_by_field", lambda name, values: None)
    assert quick == list(map(encode_column, cases))


@pytest.mark.parametrize(
    "values", [[], [[]], [["a"], [], [1, None]], SCALARS + OTHERS, [{"$$border": []}, [1, {"$$border": []}, 2]]]
)
def test_bulk_json_encoding_matches_per_value_encoding(values):
    assert tagged.dumps_each(tagged.to_jsonable_each(values)) == [
        tagged.dumps(tagged.to_jsonable(value)) for value in values
    ]


@pytest.mark.parametrize("bad", ["\ud800", [object()]])
def test_unencodable_field_error_reports_row_index(bad):
    with pytest.raises(columns.RowError) as caught:
        columns.of_key("meta", [{"a": "text"}, {"a": bad}, {"a": "text"}])
    assert caught.value.row == 1
