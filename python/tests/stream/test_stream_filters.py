"""Tests for resuming a Stream with a new filter, a new packed length or a repaired file."""

import json
import pickle
from collections import Counter

import pytest

from shardfeed import Stream, consumed
from stream_data import flat, load, make_rank_loaders, take, take_global_batches, tokens_of, write_files

pytestmark = pytest.mark.filterwarnings("ignore:.*produces different rows than when the state was saved, because")


class Blocking:
    """A transform that drops every nth row and tokenizes the rest."""

    def __init__(self, n=10**9):
        self.n = n

    def __call__(self, row):
        return None if row["id"] % self.n == 1 else {"input_ids": tokens_of(row["id"])}


@pytest.fixture(scope="module")
def web(tmp_path_factory):
    folder = tmp_path_factory.mktemp("web")
    write_files(folder, 0, [600] * 4)
    return folder


def make_packed_stream(web, blocked=10**9, width=32, **options):
    return Stream(web, Blocking(blocked), window=40, **options).pack(width)


def document_ids_in(steps):
    return [token - 1000 for token in flat(flat(steps)) if token >= 1000]


def save_states(loaders):
    return json.loads(json.dumps([loader.state_dict() for loader in loaders]))


def resume_on_ranks(data, world, states, **options):
    loaders = make_rank_loaders(data, world, 4, **options)
    for loader in loaders:
        loader.load_state_dict(states)
    return loaders


@pytest.mark.parametrize("length", [None, 40])
@pytest.mark.parametrize("change", [{"blocked": 5}, {"width": 64}])
def test_changed_stream_does_not_repeat_documents(web, length, change):
    first = make_rank_loaders(make_packed_stream(web, length=length), 2, 4)
    before = take_global_batches(first, 7, "input_ids")
    changed = make_packed_stream(web, length=length, **change)
    with pytest.raises(ValueError, match="allow_changes"):
        take_global_batches(resume_on_ranks(changed, 2, save_states(first)), 1, "input_ids")

    with pytest.warns(UserWarning, match="input rows that have not been delivered"):
        want = take_global_batches(resume_on_ranks(changed, 1, save_states(first), allow_changes=True), 45, "input_ids")
    second = resume_on_ranks(changed, 2, save_states(first), allow_changes=True)
    after = take_global_batches(second, 25, "input_ids")
    with pytest.raises(ValueError, match="all ranks"):
        resume_on_ranks(changed, 2, save_states(second)[0])
    third = resume_on_ranks(changed, 4, save_states(second))
    after += take_global_batches(third, 20, "input_ids")

    assert after == want
    assert max(Counter(document_ids_in(before + after)).values()) == 1
    assert "blocked" not in change or all(number % 5 != 1 for number in document_ids_in(after))
    assert consumed(save_states(third))[0]["tokens"] == sum(token > 0 for token in flat(flat(before + after)))


def test_rank_can_break_skip_and_pickle_after_change(web):
    first = make_rank_loaders(make_packed_stream(web), 2, 4)
    take_global_batches(first, 7, "input_ids")
    changed = make_packed_stream(web, blocked=3)
    want = take(resume_on_ranks(changed, 2, save_states(first), allow_changes=True)[1], 40, "input_ids")

    loader = resume_on_ranks(changed, 2, save_states(first), allow_changes=True)[1]
    assert take(loader, 5, "input_ids") == want[:5]
    assert take(loader, 5, "input_ids") == want[5:10]
    loader.skip(10)
    assert take(loader, 5, "input_ids") == want[20:25]
    assert take(pickle.loads(pickle.dumps(loader)), 5, "input_ids") == want[25:30]


def test_state_survives_reader_crash_right_after_change(web):
    first = load(make_packed_stream(web), 4)
    take(first, 7, "input_ids")
    changed = make_packed_stream(web, blocked=3)
    want = take(resume_on_ranks(changed, 1, save_states([first]), allow_changes=True)[0], 20, "input_ids")

    [loader] = resume_on_ranks(changed, 1, save_states([first]), allow_changes=True)
    assert take(loader, 1, "input_ids") == want[:1]
    loader._reader.feed.process.kill()
    loader._reader.feed.process.wait()
    assert take_global_batches(resume_on_ranks(changed, 2, save_states([loader])), 19, "input_ids") == want[1:]


def test_resume_after_repairing_truncated_file_loses_no_rows(tmp_path):
    write_files(tmp_path, 0, [30_000, 30_000])
    file = tmp_path / "part-1.jsonl.gz"
    whole = file.read_bytes()
    file.write_bytes(whole[: len(whole) * 9 // 10])
    loader = load(Stream(tmp_path, window=500), 1000)
    ids = []
    with pytest.raises(OSError, match="copy it again"):
        for batch in loader:
            ids += batch["id"].tolist()
    file.write_bytes(whole)
    with pytest.raises(ValueError, match="part-1.jsonl.gz changed size .*allow_changes"):
        load(Stream(tmp_path, window=500), 1000).load_state_dict(loader.state_dict())
    repaired = load(Stream(tmp_path, window=500), 1000, allow_changes=True)
    repaired.load_state_dict(loader.state_dict())
    ids += flat(take(repaired, 60 - len(ids) // 1000))
    assert sorted(ids) == list(range(60_000))
