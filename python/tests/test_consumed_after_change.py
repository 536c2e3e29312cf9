"""What consumed says right after a Stream has changed."""

import pytest
from stream_data import load, take, tokenize, write_files

from shardfeed import Stream, consumed


@pytest.mark.filterwarnings("ignore")
def test_passes_of_lanes_that_have_given_nothing_since(tmp_path):
    write_files(tmp_path)
    with load(Stream(str(tmp_path), tokenize, window=8, lanes=2).pack(32), 2) as loader:
        take(loader, 4, "input_ids")
        state = loader.state_dict()
    with load(Stream(str(tmp_path), tokenize, window=8, lanes=2).pack(64), 1, allow_changes=True) as loader:
        loader.load_state_dict(state)
        take(loader, 1, "input_ids")
        (counts,) = consumed(loader.state_dict()).values()
    assert (counts["rows"], counts["passes"]) == (9, 0)
