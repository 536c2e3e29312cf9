"""Extending a concatenation gives the rows and states of the nested tree, without opening that tree at each step."""

import pickle
import sys
from functools import partial, reduce

import pytest

import shardfeed._data.dataset
from shardfeed import Dataset, Loader, concat


@pytest.fixture
def paths(tmp_path):
    for number in range(12):
        (tmp_path / f"{number:02}.csv").write_text(f"id\n{2 * number}\n{2 * number + 1}\n")
    return sorted(tmp_path.glob("*.csv"))


def concat_in_a_loop(parts):
    return reduce(lambda data, part: concat([data, part]), parts)


@pytest.mark.parametrize("as_part", [str, Dataset, lambda path: Dataset(path).select([0, 1])])
def test_each_part_is_opened_a_constant_number_of_times(paths, as_part, monkeypatch):
    parts, opened_leaves = list(map(as_part, paths)), []
    open_table = shardfeed._data.dataset._open_table
    monkeypatch.setattr(
        shardfeed._data.dataset, "_open_table", lambda files: opened_leaves.extend(files.leaves()) or open_table(files)
    )
    data = concat_in_a_loop(parts)
    assert len(data) == 24
    assert [data[i]["id"] for i in range(24)] == list(range(24))
    assert len(opened_leaves) <= 3 * len(paths)


def test_unopened_concatenation_acts_like_an_opened_one(paths):
    def ids_and_state(data):
        with Loader(data, 5, as_="numpy") as loader:
            return [(batch["id"].tolist(), batch.sources.tolist()) for batch in loader], loader.state_dict()

    # Dataset(...) opens the tree, and forgets that concat has made it.
    expected = reduce(lambda data, path: Dataset(concat([data, path])), paths)
    assert ids_and_state(concat_in_a_loop(paths)) == ids_and_state(expected)
    assert vars(pickle.loads(pickle.dumps(concat_in_a_loop(paths)))).keys() == vars(expected).keys()
    assert concat_in_a_loop(paths).column("id").tolist() == list(range(24))
    with concat_in_a_loop(paths) as closed:
        pass
    assert closed.columns == ["id"]


def test_part_with_other_columns_raises_at_once(paths, tmp_path):
    (tmp_path / "other.csv").write_text("name\nx\ny\n")
    data = concat_in_a_loop(paths)
    with pytest.raises(ValueError, match="the columns of the sources differ: source 12 .*other.csv"):
        concat([data, tmp_path / "other.csv"])
    with pytest.raises(FileNotFoundError):
        concat([data, tmp_path / "missing.csv"])


def test_long_loop_can_be_pickled(paths):
    data = pickle.loads(pickle.dumps(concat_in_a_loop([Dataset(paths[0])] * 259 + [Dataset(paths[1])])))
    assert [data[i]["id"] for i in (0, 517, 518, 519)] == [0, 1, 2, 3]


def test_loop_beyond_the_recursion_limit_advises_one_call(paths, request):
    parts = [Dataset(paths[0])] * 200
    request.addfinalizer(partial(sys.setrecursionlimit, sys.getrecursionlimit()))
    sys.setrecursionlimit(len(parts))  # The default limit would need a longer, slower loop.
    data = concat_in_a_loop(parts)
    with pytest.raises(RecursionError, match=r"call concat\(parts\) once"):
        data[0]
    assert concat(parts)[len(data) - 1]["id"] == 1
