"""The fast paths for encoding objects produce the same bytes as the general paths."""

from datetime import date

import pytest

from shardfeed._writing import tagged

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


@pytest.mark.parametrize(
    "values", [[], [[]], [["a"], [], [1, None]], SCALARS + OTHERS, [{"$$border": []}, [1, {"$$border": []}, 2]]]
)
def test_bulk_json_encoding_matches_per_value_encoding(values):
    assert tagged.dumps_each(tagged.to_jsonable_each(values)) == [
        tagged.dumps(tagged.to_jsonable(value)) for value in values
    ]
