"""The sides of a split share no row, and a shuffling loader never omits the same rows from every epoch."""

import itertools
import json
import subprocess

import numpy as np
import pytest

from shardfeed import Dataset, Loader, concat, mix

torch = pytest.importorskip("torch")
from shardfeed import DataLoader  # noqa: E402

OMITS = "omit the same rows.*select\\(slice\\(None\\)\\)"
ignore_warning = pytest.mark.filterwarnings("ignore:.*second epoch")


def documents(path, tokens):
    """Write one document for each token, which it repeats."""
    path.write_text("".join(json.dumps({"input_ids": [token] * 4}) + "\n" for token in tokens))
    return Dataset(path)


@pytest.fixture
def large(tmp_path):
    return documents(tmp_path / "large.jsonl", range(1, 61))


@pytest.fixture
def mixture(tmp_path, large):
    """A mixture whose first draw omits 25 rows of the large source."""
    return mix([large, documents(tmp_path / "small.jsonl", range(101, 111))], [1, 1])


def first_tokens(rows):
    return [int(row["input_ids"][0]) for row in rows]


def tokens(batches):
    return [token for batch in batches for token in np.ravel(batch["input_ids"]).tolist() if token]


def unchanged(row):
    return row


class Wrapper:
    def __init__(self, data):
        self.data = data

    def __len__(self):
        return len(self.data)

    def __getitem__(self, index):
        return self.data[index]


def test_split_of_repeated_rows_asks_to_split_first(tmp_path, large, mixture):
    again = Dataset(tmp_path / "large.jsonl", columns=["input_ids"])
    for repeated in large.weighted([1] * 60), mixture, large.select([*range(60)] * 2), concat([large, again]):
        for stratify in None, [i % 2 for i in range(len(repeated))]:
            with pytest.raises(ValueError, match="repeats rows.*split first"):
                repeated.split(0.8, stratify=stratify)
    with pytest.raises(ValueError, match="split first"):
        concat([large, again]).split(0.5, by="shard")
    train, test = large.split(0.8)
    loader = Loader(train.weighted([1] * len(train)), 16, pad={"input_ids": 0})
    assert {token for _ in range(20) for token in tokens(loader)} == set(range(1, 61)) - set(first_tokens(test))


def test_split_compares_the_files_of_indexes(tmp_path, command):
    for name, first in ("a", 1), ("b", 101):
        (tmp_path / name).mkdir()
        documents(tmp_path / name / "0.jsonl", range(first, first + 40))
        subprocess.run(
            [command, "index", tmp_path / name, "--out", tmp_path / f"{name}.index"], check=True, capture_output=True
        )
    sides = concat([tmp_path / "a.index", tmp_path / "b.index"]).split(0.5)
    assert len({token for side in sides for token in first_tokens(side)}) == 80
    with pytest.raises(ValueError, match="split first"):
        concat([tmp_path / "a.index", tmp_path / "a"]).split(0.5)


@ignore_warning
@pytest.mark.parametrize("options", [{}, {"transform": unchanged, "num_workers": 1}])
def test_loader_stops_in_second_epoch_and_resumes_with_select(large, options):
    packed = large.weighted([1] * 60).pack(8)
    with pytest.warns(UserWarning, match=OMITS):
        loader = Loader(packed, 4, **options)
        first = tokens(loader)
    for _ in range(2):
        with pytest.raises(ValueError, match=OMITS):
            tokens(loader)
    assert tokens(loader.epoch(0)) == first
    unfixed, fixed, uninterrupted = (Loader(data, 4, **options) for data in [packed, *[packed.select(slice(None))] * 2])
    for resumed in unfixed, fixed:
        resumed.load_state_dict(loader.state_dict())
    with pytest.raises(ValueError, match=OMITS):
        tokens(unfixed)
    assert [first, tokens(fixed), tokens(fixed)] == [tokens(uninterrupted) for _ in range(3)]


@ignore_warning
def test_dataloader_stops_in_second_epoch_and_resumes_with_select(mixture):
    def make(data):
        return DataLoader(data, 8, shuffle=True, collate_fn=first_tokens, generator=torch.Generator().manual_seed(0))

    loader, unfixed = make(mixture), make(mixture)
    fixed, uninterrupted = make(mixture.select(slice(None))), make(mixture.select(slice(None)))
    with pytest.warns(UserWarning, match=OMITS):
        first = list(loader)
    with pytest.raises(ValueError, match=OMITS):
        list(loader)
    for resumed in unfixed, fixed:
        resumed.load_state_dict(loader.state_dict())
    with pytest.raises(ValueError, match=OMITS):
        list(unfixed)
    assert [first, list(fixed), list(fixed)] == [list(uninterrupted) for _ in range(3)]
    redrawn = Loader(mixture, 8, pad={"input_ids": 0})
    assert len(set(tokens(redrawn) + tokens(redrawn))) == 70


@ignore_warning
def test_wrapped_and_sharded_draws_stop_too(mixture):
    sampler = torch.utils.data.DistributedSampler(mixture, num_replicas=2, rank=1)
    for loader in (
        DataLoader(mixture, 8, sampler=sampler),
        DataLoader(Wrapper(mixture), 8, shuffle=True),
        DataLoader(torch.utils.data.ConcatDataset([mixture]), 8, shuffle=True),
        Loader(Wrapper(mixture), 8, num_workers=0),
    ):
        next(iter(loader))  # a peek is no epoch
        assert len(list(loader)) == len(loader)
        with pytest.raises(ValueError, match=OMITS):
            list(loader)


@ignore_warning
def test_numbered_batches_stop_after_one_epoch(large, mixture):
    for loader, seed in (Loader(large.weighted([1] * 60).pack(8), 4), {}), (DataLoader(mixture, 8, True), {"seed": 0}):
        batches = loader.batches(**seed)
        assert len(list(itertools.islice(batches, len(loader)))) == len(loader)
        with pytest.raises(ValueError, match=OMITS):
            next(batches)


@pytest.mark.filterwarnings("error:.*second epoch")
def test_draws_that_lose_no_row_or_are_asked_for_continue(large, mixture):
    drawn = large.weighted([1] * 60)
    for loader, rows in (
        (DataLoader(mixture, collate_fn=first_tokens), 45),
        (DataLoader(mixture, sampler=[3, 2, 1, 0], collate_fn=first_tokens), 4),
        (DataLoader(torch.utils.data.Subset(mixture, range(4)), shuffle=True, collate_fn=first_tokens), 4),
        (DataLoader(large.weighted([1, 1] + [0] * 58), shuffle=True, collate_fn=first_tokens), 2),
        (DataLoader(concat([large, drawn]), shuffle=True, collate_fn=first_tokens), 60),
        (DataLoader(torch.utils.data.ConcatDataset([large, drawn]), shuffle=True, collate_fn=first_tokens), 60),
    ):
        assert [len({token for batch in loader for token in batch}) for _ in range(2)] == [rows, rows]
    in_order = Loader(drawn.pack(8), 4, shuffle=False)
    assert tokens(in_order) == tokens(in_order)
