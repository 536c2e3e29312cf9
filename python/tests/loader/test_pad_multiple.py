"""pad_multiple produces the same lengths whether Go or Python pads the rows."""

import itertools
import json

import numpy
import pytest

import shardfeed
from shardfeed import Dataset, Loader, Stream

ROWS = [{"n": n, "input_ids": [7] * n} for n in range(1, 31)]
PAD = {"input_ids": -1}


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    file = tmp_path_factory.mktemp("padded") / "rows.jsonl"
    file.write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    return str(file)


SOURCES = {
    "files": str,
    "own": lambda path: ROWS,
    "concat": lambda path: shardfeed.concat([Dataset(path), Dataset(path)]),
    "mix": lambda path: shardfeed.mix([Dataset(path), Stream(path)], [1, 2]),
    "stream": Stream,
    "transformed stream": lambda path: Stream(path, transform=dict),
    "buckets": lambda path: Dataset(path).bucket(60),
    "buckets by lengths": lambda path: Dataset(path).bucket(60, "n"),
}


@pytest.mark.parametrize("transform", [None, dict])
@pytest.mark.parametrize("name", SOURCES)
def test_padded_length_is_rounded_up_to_multiple(path, name, transform):
    size = 1 if "buckets" in name else 2
    loader = Loader(SOURCES[name](path), size, pad=PAD, pad_multiple=8, transform=transform, as_="numpy", num_workers=0)
    seen = 0
    for batch in itertools.islice(loader, 15):
        width = next(width for width in (8, 16, 24, 32) if width >= batch["n"].max())
        mask = numpy.arange(width) < batch["n"][:, None]
        assert batch["input_ids"].tolist() == numpy.where(mask, 7, -1).tolist()
        if "buckets" in name:
            assert batch["attention_mask"].tolist() == mask.tolist()
        if name == "buckets":
            assert mask.size <= 60
        seen += len(mask)
    assert seen == 30


@pytest.mark.parametrize("transform", [None, dict])
def test_pad_multiple_with_max_length_gives_fixed_shape(path, transform):
    data = Dataset(path, pad=PAD, pad_multiple=16, max_length=16)
    assert data[2] == ROWS[2]
    assert data.column("n").tolist() == list(range(1, 31))
    assert {batch["input_ids"].shape for batch in Loader(data, 2, transform=transform, as_="numpy", num_workers=0)} == {
        (2, 16)
    }


def test_pad_multiple_does_not_affect_state_dict(path):
    assert (
        Loader(path, 2, pad=PAD, pad_multiple=8, as_="numpy").state_dict()
        == Loader(path, 2, pad=PAD, as_="numpy").state_dict()
    )


def test_invalid_pad_multiple_raises(path):
    for data, options in itertools.product([path, ROWS], [{}, {"pad": {"input_ids": None}}, {"collate_rows": list}]):
        with pytest.raises(ValueError, match="pad_multiple (requires .* padded column|cannot be combined)"):
            Loader(data, 2, pad_multiple=8, as_="numpy", **options)
    with pytest.raises(ValueError, match="pad_multiple must be .*, but got 0"):
        Loader(path, 2, pad=PAD, pad_multiple=0, as_="numpy")
    with pytest.raises(ValueError, match="32 after padding to pad_multiple"):
        Loader(Dataset(path).bucket(30), 1, pad_multiple=8, as_="numpy")
    with pytest.raises(ValueError, match="Set this option on the Loader"):
        shardfeed.concat([Dataset(path, pad_multiple=8), Dataset(path)])
