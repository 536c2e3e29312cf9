"""Tests that a DataLoader resumes exactly or raises an error, and that it does not refuse a correct program."""

import itertools
import json
import pickle
import random
from pathlib import Path

import numpy
import pytest

torch = pytest.importorskip("torch")

from torch.utils.data import (
    ConcatDataset,
    DistributedSampler,
    IterableDataset,
    Subset,
    SubsetRandomSampler,
    random_split,
)

import shardfeed
from shardfeed import AllRanks, DataLoader, ResumeWarning, StatefulDataLoader

pytestmark = pytest.mark.filterwarnings(
    "error::shardfeed.ResumeWarning", "ignore:The epoch restarts from the beginning", "ignore:.*track the batches from"
)
PERSISTENT = dict(num_workers=1, persistent_workers=True)
with_and_without_workers = pytest.mark.parametrize("options", [{}, PERSISTENT], ids=["no workers", "persistent"])


def rows(batches):
    return [row for batch in batches for row in batch.tolist()]


def seeded(seed=0):
    return torch.Generator().manual_seed(seed)


def shuffled(dataset=range(16), **options):
    return DataLoader(dataset, 4, shuffle=True, generator=seeded(), **options)


def distributed(**options):
    return DataLoader(range(16), 4, sampler=DistributedSampler(range(16), 1, 0), **options)


def loaded(loader, state):
    loader.load_state_dict(json.loads(json.dumps(state)))
    return loader


def save_inside_loop(loader, steps):
    for step, _ in enumerate(loader, 1):
        if step == steps:
            return loader.state_dict()
    raise AssertionError("the epoch is too short")


def save_after_epoch(loader):
    rows(loader)
    return loader.state_dict()


def train(loader, epochs, limit=None):
    """Run a training loop that sets each epoch, and leaves it after `limit` steps."""
    seen = []
    for epoch in epochs:
        (loader.dataset if isinstance(loader.dataset, IterableDataset) else loader.sampler).set_epoch(epoch)
        for step, batch in enumerate(loader, 1):
            seen += batch.tolist()
            if step == limit:
                break
    return seen


class Epochs(IterableDataset):
    epoch = 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __iter__(self):
        return iter(range(100 * self.epoch, 100 * self.epoch + 16))


def iterable(**options):
    return DataLoader(Epochs(), 4, **options)


# The epoch that the program sets.


@with_and_without_workers
@pytest.mark.parametrize("make", [distributed, iterable])
def test_later_epoch_raises_if_saved_inside_loop(make, options):
    state, expected = save_inside_loop(make(**options), 2), train(make(**options), range(2))
    loader = loaded(make(**options), state)
    with pytest.raises(ValueError, match="start the training loop at epoch 0.*_iterator_finished.*end_epoch"):
        train(loader, [1])
    assert train(loader, range(2)) == expected[8:]
    assert train(loaded(make(**options), {**state, "_iterator_finished": True}), [1]) == train(make(), [1])


def test_saving_run_warns_if_its_state_would_be_refused():
    loader = distributed()
    save_inside_loop(loader, 2)
    with pytest.warns(ResumeWarning, match="left unfinished"):
        train(loader, [1])


def test_accept_turns_the_error_into_a_warning(monkeypatch):
    state = save_inside_loop(distributed(), 2)
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "accept")
    with pytest.warns(ResumeWarning, match="rest of epoch 0 is skipped"):
        assert train(loaded(distributed(), state), [1]) == train(distributed(), [1])


@with_and_without_workers
@pytest.mark.parametrize("make", [distributed, iterable])
def test_later_epoch_only_warns_if_saved_after_break(make, options):
    loader = make(**options)
    train(loader, [0], limit=2)
    with pytest.warns(ResumeWarning, match="end_epoch=True"):
        assert train(loaded(make(**options), loader.state_dict()), [1]) == train(make(), [1])


@with_and_without_workers
def test_loop_has_ended_after_break_even_if_a_variable_keeps_its_iterator(options):
    loader = distributed(**options)
    progress_bar = enumerate(loader, 1)
    for step, _ in progress_bar:
        if step == 2:
            inside_loop = loader.state_dict()
            break
    after_loop = loader.state_dict()
    with pytest.raises(ValueError, match="rest of epoch 0 is skipped"):
        train(loaded(distributed(), inside_loop), [1])
    with pytest.warns(ResumeWarning, match="end_epoch=True"):
        assert train(loaded(distributed(), after_loop), [1]) == train(distributed(), [1])


@with_and_without_workers
def test_later_epoch_is_right_after_last_batch_of_iterable_dataset(options):
    state = save_inside_loop(iterable(**options), 4)
    assert train(loaded(iterable(**options), state), [1]) == train(iterable(), [1])


@pytest.mark.parametrize("make", [distributed, iterable])
@pytest.mark.parametrize("finished, first", [(0, 0), (2, 0), (2, 2)])
def test_finished_epoch_is_not_repeated(make, finished, first):
    loader = make()
    train(loader, range(finished + 1))
    loader = loaded(make(), loader.state_dict())
    if first == finished:
        (loader.dataset if make is iterable else loader.sampler).set_epoch(first)
        assert list(loader) == []
    else:
        with pytest.raises(ValueError, match=f"Start the training loop at epoch {finished + 1}"):
            train(loader, [first])
    assert train(loader, [finished + 1]) == train(make(), [finished + 1])


def test_loaders_that_never_set_the_epoch_resume_after_their_first_one():
    def make():
        sampler = DistributedSampler(range(16), 1, 0)
        return [DataLoader(range(16), 4, sampler=sampler) for _ in range(2)]

    first = make()
    resumed = [loaded(loader, save_after_epoch(each)) for loader, each in zip(make(), first)]
    assert type(pickle.loads(pickle.dumps(resumed[0].sampler)).epoch) is int
    with pytest.warns(ResumeWarning, match="still set to that epoch"):
        assert list(map(rows, resumed)) == list(map(rows, first))
    assert type(resumed[0].sampler.epoch) is int


@pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")
def test_validation_loader_that_never_sets_the_epoch_resumes_without_a_warning():
    def make():
        return DataLoader(range(16), 4, sampler=DistributedSampler(range(16), 1, 0, shuffle=False))

    with torch.no_grad():
        assert rows(loaded(make(), save_after_epoch(make()))) == rows(make())


# Peeks after load_state_dict.


def peek(loader):
    next(iter(loader))


def peek_with_break(loader):
    for _ in loader:
        break


def peek_twice(loader):
    next(iter(loader))
    next(iter(loader))


def peek_and_keep_iterator(loader):
    iterator = iter(loader)
    next(iterator)
    return iterator


@with_and_without_workers
@pytest.mark.parametrize("steps", [1, 3, 4])
@pytest.mark.parametrize("inspect", [peek, peek_with_break, peek_twice, peek_and_keep_iterator])
def test_loop_resumes_exactly_after_peek(inspect, steps, options):
    original = shuffled(**options)
    expected = rows(original) + rows(original) + rows(original)
    loader = loaded(shuffled(**options), save_inside_loop(shuffled(**options), steps))
    _iterator = inspect(loader)
    assert rows(loader) + rows(loader) == expected[4 * steps :][: 32 - 4 * (steps % 4)]


def test_iterable_dataset_resumes_exactly_after_peek():
    loader = loaded(iterable(), save_inside_loop(iterable(), 2))
    peek(loader)
    assert train(loader, range(2)) == train(iterable(), range(2))[8:]


@pytest.mark.parametrize("keeps_iterator", [False, True])
def test_last_step_before_a_limit_is_not_a_peek(keeps_iterator):
    def run(loader, step):
        seen, batches = [], iter(loader)
        while step < 6:
            seen += next(batches).tolist()
            step += 1
            if step % 3 == 0:
                batches = iter(loader)
        return seen

    def run_with_break(loader, step):
        seen = []
        while step < 6:
            for batch in loader:
                seen += batch.tolist()
                step += 1
                if step % 3 == 0:
                    break
        return seen

    loop = run if keeps_iterator else run_with_break
    assert loop(loaded(shuffled(), save_inside_loop(shuffled(), 2)), 2) == loop(shuffled(), 0)[8:]


def test_program_that_peeks_before_each_epoch_resumes_exactly():
    def run(loader, epochs):
        for _ in range(epochs):
            peek(loader)
            yield rows(loader)

    loader = shuffled()
    list(run(loader, 2))
    assert list(run(loaded(shuffled(), loader.state_dict()), 2)) == list(run(loader, 2))


# States that lack something.


@pytest.mark.parametrize("has_peeked", [False, True])
def test_state_saved_during_batches_raises(has_peeked):
    loader = shuffled()
    if has_peeked:
        peek(loader)
    batches = loader.batches(0, 6, seed=0)
    rows(itertools.islice(batches, 2))
    state = AllRanks(loader).state_dict()
    with pytest.raises(ValueError, match=r"to batches\(\) as start"):
        rows(loaded(shuffled(), state))
    assert rows(shuffled().batches(2, 6, seed=0)) == rows(batches)


def test_batches_for_a_preview_leave_the_state_usable():
    loader = shuffled()
    next(loader.batches(seed=0))
    assert rows(loaded(shuffled(), save_inside_loop(loader, 1))) == rows(shuffled())[4:]


class Counting:
    """A Dataset whose rows depend on a level, which the training loop sets, and on the number of rows read."""

    level = reads = 0

    def __len__(self):
        return 8

    def __getitem__(self, index):
        self.reads += 1
        return 1000 * self.level + 10 * self.reads + index

    def state_dict(self):
        return {"level": self.level, "reads": self.reads}

    def load_state_dict(self, state):
        self.level, self.reads = state["level"], state["reads"]


def stateful(level=0, **options):
    loader = StatefulDataLoader(Counting(), 2, **options)
    loader.dataset.level = level
    return loader


@pytest.mark.parametrize("steps", [0, 2, 4])
def test_stateful_dataloader_restores_the_dataset(steps):
    original = stateful(level=3)
    expected = rows(original) + rows(original)
    state = save_inside_loop(stateful(level=3), steps) if steps else stateful(level=3).state_dict()
    loader = pickle.loads(pickle.dumps(loaded(stateful(), state)))
    assert rows(loader) == expected[2 * steps :][: 8 - 2 * (steps % 4)]


def test_dataset_state_in_workers_raises_mid_epoch(monkeypatch):
    with pytest.warns(ResumeWarning, match="will raise an error"):
        state = save_inside_loop(stateful(level=3, num_workers=1), 2)
    loader = loaded(stateful(num_workers=1), state)
    with pytest.raises(ValueError, match="only the main process's copy"):
        rows(loader)
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "accept")
    with pytest.warns(ResumeWarning, match="only the main process's copy"):
        assert [(row // 1000, row % 10) for row in rows(loader)] == [(3, 4), (3, 5), (3, 6), (3, 7)]


def test_dataset_state_is_complete_once_the_workers_have_ended():
    original = stateful(level=3, num_workers=1)
    assert rows(loaded(stateful(num_workers=1), save_after_epoch(original))) == rows(original)


@with_and_without_workers
def test_state_from_before_first_iteration_rewinds_iterable_dataset(options):
    class Continuing(Counting, IterableDataset):
        def __iter__(self):
            return (self[index] for index in range(8))

    loader = DataLoader(Continuing(), 2, **options)
    state = loader.state_dict()
    expected = rows(loader)
    assert rows(loaded(loader, state)) == expected


# Changes to the data.


class Files:
    """Returns the number in each path, without opening the file."""

    def __init__(self, directory="old", numbers=range(16), entry=str):
        self.samples = [entry(f"{directory}/{number}.png") for number in numbers]

    def __len__(self):
        return len(self.samples)

    def __getitem__(self, index):
        return int("".join(filter(str.isdigit, str(self.samples[index]))))


class Wrapper:
    def __init__(self, inner):
        self.inner = inner

    def __len__(self):
        return len(self.inner)

    def __getitem__(self, index):
        return self.inner[index]


def convert_list(convert):
    def wrap(files):
        files.samples = convert(files.samples)
        return files

    return wrap


WRAPPERS = {
    "plain": lambda files: files,
    "Subset": lambda files: Subset(files, range(12)),
    "ConcatDataset": lambda files: ConcatDataset([range(4), files]),
    "custom": Wrapper,
    "array": convert_list(numpy.array),
    "shared": convert_list(shardfeed.shared),
    "Path": convert_list(lambda paths: list(map(Path, paths))),
    "tuples": convert_list(lambda paths: [(path, "cat") for path in paths]),
    "dicts": convert_list(lambda paths: [{"image": path} for path in paths]),
}


@pytest.mark.parametrize("wrap", WRAPPERS.values(), ids=WRAPPERS)
def test_file_list_is_compared_by_base_name(wrap):
    state = save_inside_loop(shuffled(wrap(Files())), 2)
    with pytest.raises(ValueError, match="samples has the same file names in a different order"):
        iter(loaded(shuffled(wrap(Files(numbers=range(15, -1, -1)))), state))
    with pytest.raises(ValueError, match="samples has different file names"):
        iter(loaded(shuffled(wrap(Files(numbers=range(1, 17)))), state))
    assert rows(loaded(shuffled(wrap(Files("moved/here"))), state)) == rows(shuffled(wrap(Files())))[8:]


@pytest.mark.parametrize("names", [[".png", ".jpg"], ["cats/tabby", "dogs/pug", "dogs/boxer"]])
def test_list_of_names_that_are_not_the_rows_may_be_reordered(names):
    saved, resumed = Files(), Files()
    saved.names, resumed.names = names, names[::-1]
    assert rows(loaded(shuffled(resumed), save_inside_loop(shuffled(saved), 2))) == rows(shuffled(Files()))[8:]


def test_reordered_files_with_several_rows_each_are_refused():
    saved, resumed = Files(), Files()
    saved.videos, resumed.videos = ["a.mp4", "b.mp4"], ["b.mp4", "a.mp4"]
    with pytest.raises(ValueError, match="dataset.videos has the same file names in a different order"):
        rows(loaded(shuffled(resumed), save_inside_loop(shuffled(saved), 2)))


def test_newly_signed_urls_resume():
    def make(signature):
        return shuffled(Files("https://example.invalid/data", entry=lambda url: f"{url}?key={signature}"))

    assert rows(loaded(make("x/y"), save_inside_loop(make("z"), 2))) == rows(make("z"))[8:]


def test_dataset_that_replaces_paths_with_cached_rows_resumes():
    class Caching(Files):
        def __getitem__(self, index):
            row = super().__getitem__(index)
            if 0 < index < 15:
                self.samples[index] = row
            return row

    assert rows(loaded(shuffled(Caching()), save_inside_loop(shuffled(Caching()), 2))) == rows(shuffled(Files()))[8:]


def test_next_epoch_may_have_new_files_unless_they_are_split():
    state = save_after_epoch(shuffled(Files()))
    assert sorted(rows(loaded(shuffled(Files(numbers=range(16, 32))), state))) == list(range(16, 32))
    state = save_after_epoch(shuffled(Subset(Files(), range(12))))
    with pytest.raises(ValueError, match="different file names"):
        iter(loaded(shuffled(Subset(Files(numbers=range(4, 20)), range(12))), state))


def test_next_epoch_may_have_another_file_order_unless_rows_are_held_out():
    backwards = range(15, -1, -1)
    state = save_after_epoch(shuffled(Files()))
    assert sorted(rows(loaded(shuffled(Files(numbers=backwards)), state))) == list(range(16))
    for make in (
        lambda files: shuffled(Subset(files, range(12))),
        lambda files: DataLoader(files, 4, sampler=SubsetRandomSampler(range(12))),
    ):
        with pytest.raises(ValueError, match="same file names in a different order"):
            iter(loaded(make(Files(numbers=backwards)), save_after_epoch(make(Files()))))


@pytest.mark.parametrize("wrap", [WRAPPERS["plain"], Wrapper], ids=["plain", "wrapped"])
def test_new_split_between_epochs_raises(wrap):
    def make(seed):
        return shuffled(wrap(random_split(range(24), [16, 8], seeded(seed))[0]))

    original = make(1)
    state = save_after_epoch(original)
    with pytest.raises(ValueError, match="seeded generator to random_split"):
        iter(loaded(make(2), state))
    assert rows(loaded(make(1), state)) == rows(original)


@pytest.mark.parametrize("finished, is_chosen_before_load", [(0, False), (1, False), (1, True)])
def test_program_may_choose_a_subset_for_each_epoch(finished, is_chosen_before_load):
    def choose(loader, epoch):
        loader.dataset.indices = random.Random(epoch).sample(range(99), 16)
        return loader

    original, loader = (shuffled(Subset(range(99), range(16))) for _ in range(2))
    for epoch in range(finished + 1):
        rows(choose(original, epoch))
    if is_chosen_before_load:
        choose(loader, finished + 1)
    loaded(loader, original.state_dict())
    assert rows(choose(loader, finished + 1)) == rows(choose(original, finished + 1))


@pytest.mark.parametrize("wrap", ["plain", "Subset", "ConcatDataset", "custom"])
def test_files_of_a_shardfeed_dataset_are_compared(wrap, tmp_path):
    def write(name, ids):
        (tmp_path / name).mkdir()
        (tmp_path / name / "rows.jsonl").write_text("".join(f'{{"id": {row}}}\n' for row in ids))

    def collate(samples):
        return torch.tensor([each if isinstance(each, int) else int(each["id"]) for each in samples])

    def make(name):
        return shuffled(WRAPPERS[wrap](shardfeed.Dataset(tmp_path / name)), collate_fn=collate)

    write("saved", range(10, 26))
    write("copy", range(10, 26))
    write("rewritten", range(25, 9, -1))
    state = save_inside_loop(make("saved"), 2)
    with pytest.raises(ValueError, match="Resume with the same files"):
        iter(loaded(make("rewritten"), state))
    assert rows(loaded(make("copy"), state)) == rows(make("saved"))[8:]


@pytest.mark.parametrize("steps", [2, 4], ids=["mid-epoch", "between epochs"])
def test_split_of_a_shardfeed_dataset_is_compared(steps, tmp_path):
    def make(seed):
        part = shardfeed.Dataset(tmp_path / "rows.npz").split(0.5, seed=seed)[0]
        return shuffled(part, collate_fn=lambda samples: torch.tensor([int(each["id"]) for each in samples]))

    numpy.savez(tmp_path / "rows.npz", id=numpy.arange(32))
    original, state = make(1), save_inside_loop(make(1), steps)
    with pytest.raises(ValueError, match="selects other rows"):
        iter(loaded(make(2), state))
    assert rows(loaded(make(1), state)) == (rows(original) + rows(original))[4 * steps :][: 4 * steps]
