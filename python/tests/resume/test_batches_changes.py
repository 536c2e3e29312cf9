"""batches() and a Loader's workers follow changes between epochs, and batches() refuses a changed length."""

import gc
import os
import random
import weakref
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from types import SimpleNamespace

import numpy as np
import pytest

torch = pytest.importorskip("torch")
from augmented_rows import ByEpoch, to_lists
from shardfeed import DataLoader, Loader, shared
from warned import does_not_warn, warns_once

STEPS = 3
both_loaders = pytest.mark.parametrize("cls", [DataLoader, Loader])


@pytest.fixture(autouse=True)
def strict(monkeypatch):
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "1")


class Scale:
    factor = 1

    def __call__(self, value):
        return torch.tensor(value) * self.factor


class ScaledDataset(torch.utils.data.Dataset):
    def __init__(self):
        self.count, self.offset, self.transforms, self.cache, self.note = 12, 0, [Scale()], {}, ""

    def __len__(self):
        return self.count

    def __getitem__(self, row):
        if row not in self.cache:
            self.cache[row] = int(row)
        return self.transforms[0](self.cache[row] + self.offset)


def seeded_batches(loader, start=0, stop=3 * STEPS):
    return loader.batches(start, stop, seed=0) if isinstance(loader, DataLoader) else loader.batches(start, stop)


def train(loader, before_epoch, call_per_epoch=False):
    """Run three epochs, calling before_epoch before each, and return the first batch of every epoch."""
    batches = seeded_batches(loader)
    firsts = []
    for epoch in range(3):
        before_epoch(epoch)
        if call_per_epoch:
            batches = seeded_batches(loader, epoch * STEPS, (epoch + 1) * STEPS)
        firsts.append(to_lists(islice(batches, STEPS))[0])
    return firsts


@both_loaders
@pytest.mark.parametrize("part", ["dataset", "transform", "collator"])
def test_workers_are_restarted_after_a_change(cls, part):
    data, collator = ScaledDataset(), Scale()
    owner = {"dataset": data, "transform": data.transforms[0], "collator": collator}[part]
    name = "offset" if part == "dataset" else "factor"
    expected = [[row + n if name == "offset" else row * n for row in range(4)] for n in (1, 2, 3)]
    with (
        cls(data, 4, shuffle=False, collate_fn=collator, num_workers=1, persistent_workers=True) as loader,
        does_not_warn(),
    ):
        assert train(loader, lambda epoch: setattr(owner, name, epoch + 1)) == expected
        assert loader.stats()["batches"] == 3 * STEPS


def test_change_to_a_variable_that_the_dataset_reads_reaches_the_workers():
    settings = {"scale": 1}

    class Scaled(ScaledDataset):
        def __getitem__(self, row):
            return row * settings["scale"]

    with Loader(
        torch.utils.data.Subset(Scaled(), range(12)), 12, num_workers=1, collate_fn=max, persistent_workers=True
    ) as loader:
        assert [settings.update(scale=scale) or list(loader) for scale in (1, 2)] == [[11], [22]]


def test_persistent_workers_are_restarted_only_after_a_change():
    class Pids(ScaledDataset):
        def __getitem__(self, row):
            return self.offset, os.getpid()

    data, seen = Pids(), []
    with Loader(data, 12, num_workers=1, collate_fn=max, overlap_epochs=True) as loader, does_not_warn():
        for data.offset in 0, 0, 5, 5:
            seen += loader
        offsets, pids = zip(*seen)
        assert offsets == (0, 0, 5, 5)
        assert pids[0] == pids[1] != pids[2] == pids[3]
        with pytest.raises(ProcessLookupError):
            os.kill(pids[0], 0)


@both_loaders
@pytest.mark.parametrize("persistent", [False, True])
def test_change_after_the_first_batch_of_an_epoch_applies_with_a_warning(cls, persistent, monkeypatch):
    monkeypatch.delenv("SHARDFEED_STRICT_RESUME")
    data = ScaledDataset()
    with cls(data, 4, shuffle=False, num_workers=1, persistent_workers=persistent) as loader:
        batches = seeded_batches(loader, 0, 2 * STEPS)
        list(islice(batches, STEPS + 1))
        data.offset = 100
        with warns_once("changed dataset.offset after an epoch's first batch"):
            assert to_lists(batches) == [[104, 105, 106, 107], [108, 109, 110, 111]]


@both_loaders
@pytest.mark.parametrize("workers, call_per_epoch", [(0, False), (1, False), (1, True)])
def test_changes_apply_without_persistent_workers(cls, workers, call_per_epoch):
    data = ScaledDataset()
    with cls(data, 4, shuffle=False, num_workers=workers) as loader, does_not_warn():
        firsts = train(loader, lambda epoch: setattr(data, "offset", 10 * epoch), call_per_epoch)
    assert firsts == [[0, 1, 2, 3], [10, 11, 12, 13], [20, 21, 22, 23]]


@both_loaders
@pytest.mark.parametrize("in_place, workers", [(False, 0), (True, 1)])
def test_new_sampler_weights_apply(cls, in_place, workers):
    weights = torch.eye(12).double()
    sampler = torch.utils.data.WeightedRandomSampler(weights[0].clone(), 12)

    def reweight(epoch):
        sampler.weights = sampler.weights.copy_(weights[epoch]) if in_place else weights[epoch]

    loader = cls(ScaledDataset(), 4, sampler=sampler, num_workers=workers)
    assert train(loader, reweight) == train(loader, reweight, call_per_epoch=True) == [[0] * 4, [1] * 4, [2] * 4]


@both_loaders
def test_set_epoch_reverted_changes_and_caches_do_not_warn(cls):
    data, sampler = ScaledDataset(), ByEpoch(12)

    def validate(epoch):
        sampler.set_epoch(epoch)
        data.offset = 100
        assert data[epoch] == 100 + epoch
        data.offset = 0

    with cls(data, 4, sampler=sampler, num_workers=1, persistent_workers=True) as loader, does_not_warn():
        assert train(loader, validate) == to_lists(seeded_batches(loader))[::STEPS]


@both_loaders
def test_irrelevant_change_does_not_affect_the_batches(cls):
    data = ScaledDataset()
    with cls(data, 4, num_workers=1, persistent_workers=True) as loader, does_not_warn():
        assert train(loader, lambda epoch: setattr(data, "note", str(epoch))) == train(loader, lambda epoch: None)


@both_loaders
def test_dataset_growth_between_calls_is_refused(cls):
    data = ScaledDataset()
    loader = cls(data, 4, sampler=torch.utils.data.SequentialSampler(data), num_workers=0)
    with pytest.raises(ValueError, match="length has changed.*state_dict.*pass start=0"):
        train(loader, lambda epoch: setattr(data, "count", 12 + 4 * epoch), call_per_epoch=True)
    assert sum(to_lists(seeded_batches(loader, 0, 4)), []) == list(range(16))


@both_loaders
def test_length_may_change_if_each_call_reads_one_whole_epoch(cls):
    data = ScaledDataset()
    loader = cls(data, 4, num_workers=0)
    for epoch, data.count in enumerate([12, 20, 19, 8]):
        batches = seeded_batches(loader, epoch * len(loader), (epoch + 1) * len(loader))
        assert sorted(sum(to_lists(batches), [])) == list(range(data.count))


@both_loaders
def test_closed_iterator_warns_only_if_unfinished(cls):
    loader = cls(ScaledDataset(), 4, num_workers=0)
    early, finished = seeded_batches(loader), seeded_batches(loader, 0, 1)
    for batches in early, finished:
        next(batches)
        batches.close()
    with warns_once("close()", "tqdm"):
        assert list(early) == []
    with does_not_warn():
        assert list(finished) == []


def test_distributed_sampler_wrapper_resumes_exactly():
    wrappers = pytest.importorskip("lightning.fabric.utilities.distributed")

    def run(start):
        sampler = torch.utils.data.WeightedRandomSampler([1.0] * 24, 24)
        sampler = wrappers.DistributedSamplerWrapper(sampler, num_replicas=2, rank=0)
        return to_lists(seeded_batches(DataLoader(range(24), 4, sampler=sampler), start))

    assert run(4) == run(0)[4:]


def test_batch_sampler_may_wrap_a_dataset():
    class Batches(torch.utils.data.BatchSampler):
        def set_epoch(self, epoch):
            self.epoch = epoch

        def __iter__(self):
            return iter([[self.epoch]] * STEPS)

    data = pytest.importorskip("datasets").Dataset.from_dict({"row": range(12)})
    assert to_lists(seeded_batches(DataLoader(range(12), batch_sampler=Batches(data, 4, False)), 2, 4)) == [[0], [1]]


def test_dataset_length_may_change_when_restarting_from_zero():
    rows = list(range(12))
    loader = DataLoader(rows, 4)
    list(seeded_batches(loader))
    rows += range(12, 16)
    assert to_lists(seeded_batches(loader))[3] == [12, 13, 14, 15]


def test_change_is_detected_from_prefetch_thread():
    data = ScaledDataset()
    with DataLoader(data, 4, num_workers=1) as loader, ThreadPoolExecutor(1) as thread:
        batches = seeded_batches(loader)
        list(islice(batches, STEPS + 1))
        data.offset = 1
        # The warning is tentative, because the main thread might be about to undo the change.
        with warns_once("offset", "appears to have changed"):
            thread.submit(next, batches).result()


class Slotted:
    __slots__ = ["_size"]

    def __call__(self, value):
        return self._size


class Resize(torch.nn.Module):
    def forward(self, value):
        return self._size


@pytest.mark.parametrize("transform", [Slotted(), Resize()])
def test_changed_slots_and_private_attributes_are_detected(transform):
    data = ScaledDataset()
    data.transforms = [transform]
    with DataLoader(data, 4, num_workers=1, persistent_workers=True) as loader:
        assert train(loader, lambda epoch: setattr(transform, "_size", epoch)) == [[0] * 4, [1] * 4, [2] * 4]


def test_in_place_shuffle_in_set_epoch_does_not_warn():
    class Buckets(ByEpoch):
        def set_epoch(self, epoch):
            for bucket in self.buckets:
                random.Random(epoch).shuffle(bucket)

        def __iter__(self):
            return iter(self.buckets[0])

    sampler = Buckets(12)
    sampler.buckets = [list(range(12))]
    with does_not_warn():
        train(DataLoader(range(12), 4, sampler=sampler), sampler.set_epoch)


def test_generators_inside_a_wrapper_do_not_change_the_order():
    class Shuffled(ByEpoch):
        def __iter__(self):
            return iter(self.generator.sample(range(12), 12))

    sampler = Shuffled(12)
    sampler.wrapper = ScaledDataset()
    sampler.wrapper.sampler = torch.utils.data.RandomSampler(range(3), generator=torch.Generator())
    sampler.generator = random.Random()
    assert next(seeded_batches(DataLoader(range(12), 4, sampler=sampler))).tolist() == [4, 9, 7, 0]


def test_appended_lambda_is_not_mistaken_for_a_cache():
    class Chain(ScaledDataset):
        def __getitem__(self, row):
            return sum(transform(1) for transform in self.transforms)

    data = Chain()

    def extend(epoch):
        data.transforms.append(lambda value: value)

    with DataLoader(data, 4, num_workers=1, persistent_workers=True) as loader:
        assert train(loader, extend) == [[2] * 4, [3] * 4, [4] * 4]


class AllRows(torch.utils.data.SequentialSampler):
    def set_epoch(self, epoch):
        pass


@both_loaders
@pytest.mark.parametrize("has_sampler", [False, True])
@pytest.mark.parametrize("is_new_loader", [False, True])
@pytest.mark.parametrize("rows", [4, 20])  # with 4 rows, the second call is empty
def test_changed_length_is_refused(cls, has_sampler, is_new_loader, rows):
    data = ScaledDataset()
    options = {"num_workers": 0, "sampler": AllRows(data) if has_sampler else None}
    loader = cls(data, 4, **options)
    list(seeded_batches(loader, 0, STEPS))
    data.count = rows
    if is_new_loader:
        loader = cls(data, 4, **options)
    with pytest.raises(ValueError, match=f"changed from (12 to {rows} rows|3 to {rows // 4} batches)"):
        list(seeded_batches(loader, STEPS, 2 * rows // 4))


@both_loaders
@pytest.mark.parametrize("make_data", [ScaledDataset, lambda: list(range(12))])
def test_new_subset_after_an_unfinished_call_is_refused(cls, make_data):
    data = make_data()
    list(islice(seeded_batches(cls(data, 2, num_workers=0), 0, None), 6))
    with pytest.raises(ValueError, match="length has changed"):
        seeded_batches(cls(torch.utils.data.Subset(data, range(10)), 2, num_workers=0), 6)


@both_loaders
def test_pruning_under_a_distributed_sampler_is_refused(cls):
    data = ScaledDataset()
    loader = cls(data, 2, sampler=torch.utils.data.DistributedSampler(data, 1, 0), num_workers=0)
    list(seeded_batches(loader, 0, 6))
    data.count = 8
    with pytest.raises(ValueError, match="changed from 12 to 8 rows"):
        list(seeded_batches(loader, 6, 12))


def test_added_file_is_refused(tmp_path):
    np.savez(tmp_path / "a.npz", id=np.arange(12))
    list(Loader(f"{tmp_path}/*.npz", 4).batches(0, 3))
    np.savez(tmp_path / "b.npz", id=np.arange(4))
    with pytest.raises(ValueError, match="from 3 to 4 batches"):
        Loader(f"{tmp_path}/*.npz", 4).batches(3, 8)


def test_unrelated_loaders_may_differ_in_length():
    data = ScaledDataset()
    with does_not_warn():
        for start in 3, 6:  # two loaders side by side, in a resumed run
            for batch_size in 2, 4:
                list(DataLoader(data, batch_size).batches(start, start + 3, seed=0))
        list(DataLoader(data, 3).batches(9, 10, seed=1))
        list(DataLoader(ScaledDataset(), 3).batches(9, 10, seed=0))


def test_new_loader_that_continues_no_call_may_differ_in_length():
    data = ScaledDataset()
    list(DataLoader(data, 4).batches(0, 3, seed=0))
    with does_not_warn():
        list(DataLoader(data, 2).batches(5, 6, seed=0))


def test_unrelated_list_at_the_same_address_may_differ_in_length():
    rows = [{"text": f"question {number}"} for number in range(12)]
    list(DataLoader(rows, 4).batches(0, 3, seed=0))
    rows[:] = [{"text": f"caption {number}"} for number in range(20)]  # as if a new list had reused the id
    with does_not_warn():
        list(DataLoader(rows, 4).batches(3, 5, seed=0))
    del rows[::2]
    with pytest.raises(ValueError, match="from 5 to 3 batches"):
        DataLoader(rows, 4).batches(5, 6, seed=0)


def test_length_check_does_not_keep_the_dataset_alive():
    data = ScaledDataset()
    list(seeded_batches(DataLoader(data, 4)))
    reference = weakref.ref(data)
    del data
    gc.collect()
    assert reference() is None


class Labels:
    def __init__(self, table):
        self.table = table

    def __len__(self):
        return 12

    def __getitem__(self, row):
        return len(str(self.table["label"][row]))


@both_loaders
def test_replaced_shared_items_reach_the_workers(cls):
    def items(first):
        return shared([{"label": list(range(first, 128)), "tags": {1}, "mask": np.ones(5000)} for _ in range(12)])

    data = Labels({"label": items(0), "by_name": shared({"a": list(range(128))})})
    with cls(data, 4, num_workers=1) as loader:
        with does_not_warn():
            train(loader, lambda epoch: None)
        firsts = train(loader, lambda epoch: data.table.update(label=items(epoch)))
    assert firsts == [[len(str(items(epoch)[0]))] * 4 for epoch in range(3)]


@both_loaders
@pytest.mark.parametrize("library", ["pandas", "polars"])
@pytest.mark.parametrize("label", [int, str, lambda epoch: [epoch, 1]], ids=["int", "str", "list"])
def test_new_labels_in_a_dataframe_reach_the_workers(cls, library, label):
    tables = pytest.importorskip(library)
    features = {f"x{number}": np.full(5000, np.nan) for number in range(70)}
    frame = tables.DataFrame({**features, "label": [label(0)] * 5000})

    def relabel(epoch):
        if library == "pandas":
            frame["label"] = [label(epoch)] * 5000
        else:
            frame.replace_column(70, tables.Series("label", [label(epoch)] * 5000))

    with cls(Labels(frame), 4, num_workers=1) as loader:
        with does_not_warn():
            train(loader, lambda epoch: relabel(0))
        firsts = train(loader, lambda epoch: relabel(10**epoch))
    with cls(Labels(frame), 4, num_workers=0) as loader:
        assert firsts == train(loader, lambda epoch: relabel(10**epoch))
    assert firsts[0] != firsts[2]


@pytest.mark.parametrize("dtype", ["Int64", "category", "object"])
def test_one_edited_cell_reaches_the_workers(dtype):
    frame = pytest.importorskip("pandas").DataFrame({"label": range(12)}).astype(dtype)

    def relabel(epoch):
        frame.loc[3, "label"] = [0, 10, 1][epoch]

    with DataLoader(Labels(frame), 4, num_workers=1) as loader:
        assert [first[3] for first in train(loader, relabel)] == [1, 2, 1]


class Model(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.linear = torch.nn.Linear(1, 1)
        self.config = SimpleNamespace(start_token=0, dtype=None)

    def forward(self, inputs):
        return self.linear(inputs.to(self.config.dtype))


@both_loaders
@pytest.mark.parametrize("dataset_holds_config", [False, True])
def test_change_to_a_model_in_a_collator_reaches_the_workers(cls, dataset_holds_config):
    data, model = ScaledDataset(), Model()
    if dataset_holds_config:
        data.config = model.config

    def collate(rows):
        return torch.tensor(rows) + model.config.start_token

    with cls(data, 4, shuffle=False, num_workers=1, collate_fn=collate) as loader, does_not_warn():
        firsts = train(loader, lambda epoch: setattr(model.config, "start_token", epoch))
    assert [first[0] for first in firsts] == [0, 1, 2]
