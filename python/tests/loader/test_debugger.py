"""Tests of interactive use: quitting a debugger inside a transform, and indexing a Dataset."""

import bdb

import pytest

from shardfeed import DataLoader, Dataset, Loader, Stream


def quit_debugger(row):
    raise bdb.BdbQuit  # raised by pdb's "q" command, and by breakpoint() in a worker


@pytest.fixture
def path(tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"x": 1}\n' * 8)
    return tmp_path


@pytest.mark.filterwarnings("error:.*skipping")
@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("kind", ["Loader", "Stream", "DataLoader"])
def test_quitting_the_debugger_stops_iteration(path, kind, workers):
    make = {
        "Loader": lambda: Loader(path, 2, transform=quit_debugger, skip_bad=100, num_workers=workers),
        "Stream": lambda: Loader(Stream(path, quit_debugger, skip_bad=100), 2, num_workers=workers),
        "DataLoader": lambda: DataLoader(range(8), 2, collate_fn=quit_debugger, num_workers=workers),
    }
    with pytest.raises(bdb.BdbQuit) as raised:
        next(iter(make[kind]()))
    assert ("num_workers=0" in str(raised.value)) == (workers > 0)


@pytest.mark.parametrize("index", [slice(3), "x", [0, 1]])
def test_non_integer_index_error_suggests_select_and_column(path, index):
    with pytest.raises(TypeError, match=r"dataset\.select.*dataset\.column"):
        Dataset(path)[index]
