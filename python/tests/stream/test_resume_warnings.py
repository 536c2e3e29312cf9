"""Tests that the reader process reports an inexact resume as a ResumeWarning, and that an exact resume does not."""

import warnings
from itertools import count, islice

import pytest
from stream_data import load, take
from warned import does_not_warn

from shardfeed import ResumeWarning, Stream


def write_jsonl_files(folder, sizes):
    """Write one JSONL file for each row count in `sizes`. Every row takes the same number of bytes."""
    folder.mkdir(exist_ok=True)
    ids = count(100_000)
    for name, size in enumerate(sizes):
        (folder / f"{name}.jsonl").write_text("".join(f'{{"id": {row}}}\n' for row in islice(ids, size)))
    return str(folder)


def state_after_three_steps(data, **options):
    with load(data, **options) as loader:
        take(loader, 3)
        return loader.state_dict()


def unchanged(row):
    return row


def negated(row):
    return {"id": -row["id"]}


def missing_file(folder, options):
    state = state_after_three_steps(Stream(str(folder), lanes=2, window=10), **options)
    (folder / "3.jsonl").unlink()
    return load(Stream(str(folder), lanes=2, window=10, skip_bad=1), **options), state, "without some of its files"


def changed_transform(folder, options):
    state = state_after_three_steps(Stream(str(folder), unchanged, lanes=2, window=10), **options)
    data = Stream(str(folder), negated, lanes=2, window=10)
    return load(data, allow_changes=True, **options), state, "produces different rows"


def long_replay(folder, options):
    data = Stream(str(folder), lanes=2, window=10)
    return load(data, **options), {**state_after_three_steps(data, **options), "batch": 50}, "has to replay"


@pytest.mark.parametrize("cause", [missing_file, changed_transform, long_replay])
@pytest.mark.parametrize(
    "options",
    [{}, {"transform": unchanged}, {"transform": unchanged, "num_workers": 1}],
    ids=["columns", "rows", "worker"],
)
def test_inexact_resume_warns_or_raises_in_strict_mode(tmp_path, monkeypatch, cause, options):
    write_jsonl_files(tmp_path, [200] * 4)
    loader, state, text = cause(tmp_path, options)

    def resume():
        loader.load_state_dict(state)
        return take(loader, 1)

    with loader:
        with warnings.catch_warnings(), pytest.raises(ResumeWarning, match=text):
            warnings.simplefilter("error", ResumeWarning)
            resume()
        monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "1")
        with warnings.catch_warnings(), pytest.raises(ResumeWarning, match=text):
            warnings.simplefilter("ignore")
            resume()
        monkeypatch.delenv("SHARDFEED_STRICT_RESUME")
        with pytest.warns(UserWarning) as caught:
            assert len(resume()[0]) == 6
        assert [each.category for each in caught if text in str(each.message)] == [ResumeWarning]


def test_moved_data_resumes_in_strict_mode(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "1")
    old, new = (Stream(write_jsonl_files(tmp_path / name, [200] * 4), lanes=2) for name in ("old", "new"))
    with load(old) as whole, load(new) as loader, does_not_warn():
        loader.load_state_dict(state_after_three_steps(old))
        assert take(loader, 1) == take(whole, 4)[3:]


@pytest.mark.parametrize(
    "sizes",
    [[900 + 37 * n % 201 for n in range(32)], [500 + 373 * n % 1001 for n in range(32)]],
    ids=["similar", "threefold"],
)
def test_resume_with_uniform_row_size_does_not_warn(tmp_path, sizes):
    data = Stream(write_jsonl_files(tmp_path, sizes), lanes=8, window=50)
    with does_not_warn():
        with load(data, 800) as loader:
            whole = [(batch["id"].tolist(), loader.state_dict()) for batch in islice(loader, 37)]
        for step in range(2, 38, 2):
            with load(data, 800) as loader:
                loader.load_state_dict(whole[step - 1][1])
                assert take(loader, 1) == [whole[step][0]]


def test_resume_in_later_pass_has_no_false_repeat_warning(tmp_path):
    data = Stream(write_jsonl_files(tmp_path, [300, 900]), lanes=2, window=50)
    with pytest.warns(UserWarning, match="cannot be divided evenly") as caught:
        with load(data, 400) as loader:
            states = [loader.state_dict() for _ in islice(loader, 12)]
        for state in states:
            with load(data, 400) as loader:
                loader.load_state_dict(state)
                take(loader, 1)
    assert not [each for each in caught if "repeated long before" in str(each.message)]
