"""Tests for consumed() immediately after resuming with a changed Stream."""

from collections import Counter

import pytest
from stream_data import load, take, tokenize, write_files

from shardfeed import Stream, consumed, mix


@pytest.mark.filterwarnings("ignore")
def test_pass_count_is_correct_with_lane_unread_since_change(tmp_path):
    write_files(tmp_path)
    with load(Stream(str(tmp_path), tokenize, window=8, lanes=2).pack(32), 2) as loader:
        take(loader, 4, "input_ids")
        state = loader.state_dict()
    with load(Stream(str(tmp_path), tokenize, window=8, lanes=2).pack(64), 1, allow_changes=True) as loader:
        loader.load_state_dict(state)
        take(loader, 1, "input_ids")
        (counts,) = consumed(loader.state_dict()).values()
    assert (counts["rows"], counts["passes"]) == (9, 0)


@pytest.mark.parametrize("plan", ["12 123", "12 312", "123 13 13", "12 21", "123 3", "123 31 123"])
def test_unnamed_sources_are_keyed_by_current_index(tmp_path, plan):
    """After sources are added, removed or reordered, consumed() uses their new indices.

    Each word in `plan` is a mixture, and each digit is a source whose documents contain only that token. Removed
    sources are listed after the current ones.
    """
    for token in 1, 2, 3:
        (tmp_path / f"{token}.jsonl").write_text(f'{{"input_ids": {[token] * (token + 4)}}}\n' * 200)
    delivered, state = Counter(), None
    for word in plan.split():
        present = list(map(int, word))
        sources = [Stream(str(tmp_path / f"{token}.jsonl"), lanes=1).pack(32) for token in present]
        with load(mix(sources, present), 4, allow_changes=True) as loader:
            if state:
                loader.load_state_dict(state)
            for _, batch in zip(range(5), loader):
                delivered.update(batch["input_ids"].ravel().tolist())
            assert state is None or loader.state_dict().keys() == state.keys()
            state = loader.state_dict()
        removed = sorted(set(delivered) - {0, *present})
        counts = {number: source["tokens"] for number, source in consumed(state).items()}
        assert counts == {number: delivered[token] for number, token in enumerate(present + removed)}
