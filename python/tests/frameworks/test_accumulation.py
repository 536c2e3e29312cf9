"""An optimizer step contains the same rows for any world size, batch_size and accumulation with the same product."""

import pickle
import random
from itertools import chain, islice, repeat

import numpy
import pytest

import shardfeed
from shardfeed import Dataset, Stream, mix
from stream_data import flat, load, take, tokenize, write_files

pytestmark = pytest.mark.filterwarnings("ignore:.*(ranks share|cannot be divided evenly)")


class NoisyDataset:
    def __len__(self):
        return 40

    def __getitem__(self, index):
        return {"id": index + random.random()}


def add_noise(row):
    return {"id": row["id"] + random.random()}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("accumulation")
    write_files(folder / "text")
    pixels = numpy.random.default_rng(0).integers(0, 255, (41, 4, 4, 3), "uint8")
    image = pytest.importorskip("PIL.Image")
    shardfeed.write(folder / "photos", [{"id": image.fromarray(each)} for each in pixels])
    shardfeed.write(folder / "rows", {"id": numpy.arange(41)})
    shardfeed.write(folder / "tokens", [{"input_ids": numpy.full(1 + n % 7, n)} for n in range(90)])
    return folder


KINDS = {
    "own": lambda folder: (NoisyDataset(), {"tail": "uneven"}),
    "streaming": lambda folder: (folder / "rows", {"order": "streaming", "transform": add_noise, "tail": "uneven"}),
    "flips": lambda folder: (Dataset(folder / "photos").weighted([1] * 41), {"image_size": 4, "image_flip": True}),
    "packed": lambda folder: (Dataset(folder / "tokens").pack(8), {}),
    "stream": lambda folder: (Stream(folder / "text", length=41), {"transform": add_noise}),
    "endless": lambda folder: (Stream(folder / "text", tokenize, window=16).pack(16), {}),
}


def make_rank_loaders(data, shape, **options):
    """Return one Loader per rank, where `shape` is (world size, batch size, accumulation steps)."""
    world, size, accumulation = shape
    return [
        load(data, size, accumulation=accumulation, rank=rank, world_size=world, **options) for rank in range(world)
    ]


def read_optimizer_steps(loaders, accumulation, count):
    """Run `count` optimizer steps on all ranks, and return each step's sorted rows, excluding padding."""
    steps = [[] for _ in range(count)]
    for loader in loaders:
        batches = chain.from_iterable(repeat(loader))
        for step in steps:
            for batch in islice(batches, accumulation):
                rows = batch["id" if "id" in batch else "input_ids"].tolist()
                step += rows[: len(rows) - loader.padded]
                if loader.end_of_dataloader:
                    break
    return [sorted(step) for step in steps]


@pytest.mark.parametrize("kind", KINDS)
def test_optimizer_steps_depend_only_on_global_batch_size(folder, kind):
    data, options = KINDS[kind](folder)
    want = read_optimizer_steps(make_rank_loaders(data, (1, 12, None), **options), 1, 9)
    got, states = [], None
    for shape, steps in ((1, 12, None), 1), ((2, 2, 3), 3), ((3, 2, 2), 2), ((1, 2, 6), 2), ((1, 12, 1), 1):
        loaders = make_rank_loaders(data, shape, **options)
        for loader in loaders if states else ():
            loader.load_state_dict(states)
        got += read_optimizer_steps(loaders, shape[2] or 1, steps)
        states = [loader.state_dict() for loader in loaders]
        assert set(states[0]) - {"bookmarks"} == {"epoch", "batch", "global_batch", "order", "seed", "tail"}
    assert got == want


@pytest.mark.parametrize("kind", ["streaming", "stream", "endless"])
def test_resume_mid_optimizer_step_requires_same_batch_size(folder, kind):
    data, options = KINDS[kind](folder)
    column = "input_ids" if kind == "endless" else "id"
    first, second, other = (load(data, size, accumulation=12 // size, **options) for size in (4, 4, 6))
    want = take(first, 9, column)
    state = first.state_dict(back=5)
    assert state["batch"] == 4
    second.load_state_dict(state)
    assert take(pickle.loads(pickle.dumps(second)), 5, column) == take(second, 5, column) == want[4:]
    before = other.state_dict()
    with pytest.raises(ValueError, match="in the middle of an optimizer step.*after batch 3 or 6"):
        other.load_state_dict(state)
    assert other.state_dict() == before
    assert flat(take(other, 2, column)) == flat(want[:3])


def test_mixture_can_change_only_between_optimizer_steps(folder):
    def mixture(weights):
        return load(mix([Dataset(folder / "rows")] * 2, weights), 2, accumulation=3, allow_changes=True)

    first = mixture([1, 1])
    take(first, 4)
    mixture([1, 1]).load_state_dict(first.state_dict())
    second = mixture([1, 3])
    with pytest.raises(ValueError, match="in the middle of an optimizer step.*has changed"):
        second.load_state_dict(first.state_dict())
    second.load_state_dict(first.state_dict(back=1))
    assert next(iter(second)).index == 3


@pytest.mark.parametrize(
    "tail, drop_last, batches", [("pad", False, 11), ("drop", False, 10), ("uneven", False, 11), ("pad", True, 9)]
)
def test_all_ranks_get_the_same_number_of_batches(folder, tail, drop_last, batches):
    for data in folder / "rows", Stream(folder / "text", length=41):
        for loader in make_rank_loaders(data, (2, 2, 3), tail=tail, drop_last=drop_last):
            assert len(loader) == batches
            for _ in range(2):
                assert [batch.index for batch in loader if 1 <= len(batch["id"]) <= 2] == list(range(batches))


def test_invalid_accumulation_raises(folder):
    with pytest.raises(ValueError, match="custom sampler.*omit accumulation"):
        load(folder / "rows", sampler=range(4), accumulation=2)
    with pytest.raises(ValueError, match="accumulation cannot be combined with bucketing"):
        load(Dataset(folder / "tokens").bucket(16), 1, accumulation=2)
    with pytest.raises(ValueError, match="accumulation must be at least 1, but got 0"):
        load(folder / "rows", accumulation=0)
    with pytest.raises(TypeError, match="accumulation"):
        load(folder / "rows", accumulation=2.5)


@pytest.mark.parametrize("length", [48, 53])
def test_stream_resumes_with_different_global_batch_size(folder, length):
    data, seen, states = Stream(folder / "text", length=length), [], None
    for shape, steps in ((2, 2, 2), 2), ((3, 1, 3), 6), ((1, 5, 2), 6):
        loaders = make_rank_loaders(data, shape)
        for loader in loaders if states else ():
            loader.load_state_dict(states)
        seen += flat(read_optimizer_steps(loaders, shape[2], steps))
        states = [loader.state_dict() for loader in loaders]
    assert len(seen) == len(set(seen)) > 2 * length


def test_frameworks_resume_with_different_accumulation(launch, tmp_path):
    launch(tmp_path, "on_accumulation.py", "torch", "accelerate", "transformers", "lightning")
