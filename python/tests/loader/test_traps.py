"""Mistakes that would silently harm training cause one warning when they occur, and correct programs cause none."""

import argparse
import functools
import multiprocessing
import random

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from shardfeed import Dataset, Loader, concat, mix, sample_seed, write
from warned import does_not_warn, warns_once


def make_parquet_dataset(path, **columns):
    """Write the columns to a Parquet file, and open it as a Dataset."""
    pq.write_table(pa.table(columns), path)
    return Dataset(path)


def read_two_epochs(data, **options):
    loader = Loader(data, 2, as_="numpy", **options)
    return [batch for _ in range(2) for batch in loader]


DOCUMENTS = [list(range(100 * i + 1, 100 * i + 5 + i * 5 % 17)) for i in range(40)]
PROMPT = [[int(token % 100 > 3) for token in document] for document in DOCUMENTS]


def tokens_in_loss(batches):
    """Return the set of tokens that contribute to the loss, that is, all labels other than -100."""
    return {int(label) for batch in batches for label in batch["labels"].ravel() if label != -100}


@pytest.mark.parametrize("name", ["completion_mask", "assistant_masks", "loss_mask"])
def test_unused_mask_column_raises(tmp_path, name):
    data = make_parquet_dataset(tmp_path / "a.parquet", input_ids=DOCUMENTS, **{name: PROMPT})
    with pytest.raises(ValueError, match=f'set loss_mask to "{name}"'):
        mix([data, data], [1, 1]).pack(32)
    assert {2, 4} & tokens_in_loss(read_two_epochs(data.pack(32, loss_mask=name))) == {4}
    assert 2 in tokens_in_loss(read_two_epochs(Dataset(data, columns=["input_ids"]).pack(32)))


@pytest.mark.parametrize("kind", [pa.int8(), pa.bool_(), pa.uint8(), pa.float32()])
@pytest.mark.parametrize("length, strategy", [(32, "best_fit"), (7, "concat")])
def test_masked_tokens_are_excluded_from_labels(tmp_path, kind, length, strategy):
    data = make_parquet_dataset(
        tmp_path / "a.parquet", input_ids=DOCUMENTS, answer=pa.array(PROMPT).cast(pa.list_(kind))
    )
    with does_not_warn():
        plain = read_two_epochs(data.pack(length, strategy=strategy))
        masked = data.pack(length, strategy=strategy, loss_mask="answer")
        for options in {}, {"transform": dict, "num_workers": 0}:
            for got, whole in zip(read_two_epochs(masked, **options), plain, strict=True):
                assert np.array_equal(got["labels"], np.where(whole["input_ids"] % 100 > 3, whole["labels"], -100))
                assert np.array_equal(got["input_ids"], whole["input_ids"]) and np.array_equal(
                    got["answer"], whole["answer"]
                )


def test_loss_mask_applies_only_to_its_source(tmp_path):
    chat = make_parquet_dataset(tmp_path / "chat.parquet", input_ids=DOCUMENTS[:20], completion_mask=PROMPT[:20])
    web = make_parquet_dataset(tmp_path / "web.parquet", input_ids=DOCUMENTS[20:])
    with does_not_warn():
        batches = read_two_epochs(concat([web.pack(32), chat.pack(32, loss_mask="completion_mask")]))
    tokens = {token for document in DOCUMENTS for token in document[1:]}
    assert tokens_in_loss(batches) == {token for token in tokens if token > 2000 or token % 100 > 3}
    assert "completion_mask" not in batches[0]


def test_invalid_loss_mask_raises(tmp_path):
    data = make_parquet_dataset(tmp_path / "a.parquet", input_ids=DOCUMENTS, n=range(40), short=PROMPT[:39] + [[1]])
    for name in "nope", "n", "input_ids":
        with pytest.raises(ValueError, match=f"loss_mask column.*{name}"):
            data.pack(32, loss_mask=name)
    with pytest.raises(OSError, match='row 39.*"short" has 1 values'):
        read_two_epochs(data.pack(32, loss_mask="short"))


def test_irrelevant_mask_columns_do_not_warn(tmp_path):
    ones = [[1] * len(document) for document in DOCUMENTS]
    labels = [[token if token % 100 > 3 else -100 for token in document] for document in DOCUMENTS]
    repeated = [[7, 7, 7, *document[3:]] for document in DOCUMENTS]
    with does_not_warn():
        read_two_epochs(
            make_parquet_dataset(
                tmp_path / "a.parquet", input_ids=DOCUMENTS, labels=labels, completion_mask=PROMPT
            ).pack(32)
        )
        read_two_epochs(
            make_parquet_dataset(
                tmp_path / "b.parquet",
                input_ids=repeated,
                loss_mask=ones,
                attention_mask=ones,
                special_tokens_mask=PROMPT,
            ).pack(32)
        )
        inverse = [[1 - x for x in row] for row in PROMPT]
        read_two_epochs(
            make_parquet_dataset(
                tmp_path / "c.parquet", input_ids=DOCUMENTS, labels=labels, question_mask=inverse
            ).pack(32)
        )
        read_two_epochs(
            make_parquet_dataset(
                tmp_path / "d.parquet", input_ids=DOCUMENTS, prompt_mask=inverse, image_mask=inverse
            ).pack(32)
        )


@pytest.mark.parametrize("left", [False, True])
@pytest.mark.parametrize("stored", [False, True])
def test_packing_already_padded_rows_warns(tmp_path, left, stored):
    def pad_last_rows(values):  # pads only the last two rows
        return [row if i < 38 else [0] * 3 * left + row + [0] * 3 * (not left) for i, row in enumerate(values)]

    data = make_parquet_dataset(
        tmp_path / "a.parquet",
        input_ids=pad_last_rows(DOCUMENTS),
        attention_mask=pad_last_rows([[1] * len(row) for row in DOCUMENTS]),
    )
    if stored:
        write(tmp_path / "shards", data)
        data = Dataset(tmp_path / "shards")
    with warns_once("are padded", "without padding"):
        assert 0 not in tokens_in_loss(read_two_epochs(data.pack(32)))
    with does_not_warn():
        read_two_epochs(Dataset(tmp_path / "a.parquet").select(range(38)).pack(32))
        batches = read_two_epochs(data.pack(32, loss_mask="attention_mask"))
    assert 0 not in tokens_in_loss(batches) and "attention_mask" not in batches[0]


def test_tiny_mixture_weight_does_not_warn(tmp_path):
    data = make_parquet_dataset(tmp_path / "a.parquet", n=range(10))
    with does_not_warn():
        read_two_epochs(mix([data, data], [1 - 1e-6, 1e-6]))
        read_two_epochs(mix([data, data, data, data], [1 / 3, 0.123456, 0, 0.001]))
        read_two_epochs(mix([data, mix([data, data], [999, 1])], [999, 1]))


def test_stratified_split_warns_about_missing_classes(tmp_path):
    data = make_parquet_dataset(tmp_path / "a.parquet", label=np.repeat(range(40), 5))
    with warns_once("second part", "20 of the 40 classes", "class of row 0"):
        train, test = data.split(0.9, stratify="label")
        assert test.column("label").tolist() == list(range(20, 40))
        read_two_epochs(train), read_two_epochs(test)
    with warns_once("first part"):
        data.split(0.1, stratify="label")
    with does_not_warn():
        data.split(0.8, stratify="label"), data.split(0.9)


def torch_generator():
    return pytest.importorskip("torch").Generator()


def random_float(generator):
    if hasattr(generator, "initial_seed"):
        return pytest.importorskip("torch").rand((), generator=generator).item()
    return generator.random()


def reseed(generator, seed):
    if isinstance(generator, np.random.Generator):
        generator.bit_generator.state = np.random.PCG64(seed).state
    else:
        getattr(generator, "manual_seed", getattr(generator, "seed", None))(seed)


GENERATORS = [np.random.default_rng, np.random.RandomState, random.Random, torch_generator]
SHARED = np.random.default_rng(0)


class DatasetWithGenerator:
    def __init__(self, generator, seeded=False):
        self.parts, self.seeded = {"noise": [generator]}, seeded

    def __len__(self):
        return 16

    def __getitem__(self, i):
        if self.seeded:
            reseed(self.parts["noise"][0], i)
        return random_float(self.parts["noise"][0])


@pytest.mark.parametrize("make", GENERATORS)
@pytest.mark.parametrize("workers", [0, 2])
def test_dataset_rng_warns_unless_seeded_per_sample(make, workers):
    with warns_once("its own random number generator", "sample_seed"):
        read_two_epochs(DatasetWithGenerator(make()), collate_fn=list, num_workers=workers)
    with does_not_warn():
        read_two_epochs(DatasetWithGenerator(make(), seeded=True), collate_fn=list, num_workers=workers)


def test_rng_captured_by_transform_warns():
    own = np.random.RandomState(0)
    for transform in (
        lambda _: SHARED.random(),
        lambda _: own.normal(size=200_000)[0],
        functools.partial(lambda generator, i: generator.random() if i % 2 else 0, random.Random()),
    ):
        with warns_once("its own random number generator"):
            list(Loader(range(16), 8, transform=transform, collate_rows=list, num_workers=0, as_="numpy"))


class LazilySeededTransform:
    generator = None

    def seed(self, seed):
        self.generator = np.random.default_rng(seed)

    def __call__(self, i):
        if self.generator is None:
            self.seed(0)
        return self.generator.random()


def test_lazily_created_or_rarely_used_rng_warns():
    for transform in LazilySeededTransform(), lambda i: i == 9 and SHARED.random():
        with warns_once("its own random number generator"):
            list(
                Loader(range(16), 4, shuffle=False, transform=transform, collate_rows=list, num_workers=1, as_="numpy")
            )
    with does_not_warn():
        lazy = LazilySeededTransform()
        read_two_epochs(range(16), transform=lazy, collate_rows=list, num_workers=2, worker_init_fn=lazy.seed)
        read_two_epochs(
            range(16), transform=lambda i: lazy.seed(sample_seed()) or lazy(i), collate_rows=list, num_workers=2
        )


def test_correctly_seeded_or_unused_rngs_do_not_warn():
    data = DatasetWithGenerator(np.random.default_rng())
    with does_not_warn():
        read_two_epochs(
            data, collate_fn=list, num_workers=2, worker_init_fn=lambda worker: reseed(data.parts["noise"][0], worker)
        )

        def transform(i):
            return random.random() + np.random.random() + np.random.default_rng(sample_seed()).random() + bool(SHARED)

        for _ in Loader(range(16), 2, transform=transform, collate_rows=list, num_workers=0, as_="numpy"):
            SHARED.random()  # used by the training loop, but not by the transform


class Frames:
    """A dataset whose samples all equal the epoch that was passed to set_epoch."""

    def __init__(self, shared=False):
        self.epoch = multiprocessing.Value("i", 0) if shared else 0

    def set_epoch(self, epoch):
        if isinstance(self.epoch, int):
            self.epoch = epoch
        else:
            self.epoch.value = epoch

    def __len__(self):
        return 4

    def __getitem__(self, i):
        return getattr(self.epoch, "value", self.epoch)


def epochs_seen_by_dataset(frames, wrap=lambda data: data, calls=True, **options):
    """Run three epochs, and return the epoch number that the dataset saw while loading each one."""
    loader = Loader(wrap(frames), 4, collate_fn=max, as_="numpy", **{"num_workers": 1, **options})
    return [frames.set_epoch(epoch * calls) or max(loader) for epoch in range(3)]


def test_dataset_set_epoch_reaches_persistent_workers():
    subset = functools.partial(pytest.importorskip("torch.utils.data").Subset, indices=range(4))
    with does_not_warn():
        assert epochs_seen_by_dataset(Frames()) == epochs_seen_by_dataset(Frames(), subset) == [0, 1, 2]
        assert epochs_seen_by_dataset(Frames(), persistent_workers=False) == [0, 1, 2]
        assert epochs_seen_by_dataset(Frames(), num_workers=0) == [0, 1, 2]
        assert epochs_seen_by_dataset(Frames(shared=True)) == [0, 1, 2]
        assert epochs_seen_by_dataset(Frames(), calls=False) == [0, 0, 0]


def test_set_epoch_on_nested_or_class_attribute_reaches_workers():
    class EpochInNestedObject(Frames):
        def __init__(self):
            self.epoch = Frames()

        def set_epoch(self, epoch):
            self.epoch.value = epoch

    class EpochInClassAttribute(Frames):
        epoch = 0

        def __init__(self):
            pass

        def set_epoch(self, epoch):
            EpochInClassAttribute.epoch = epoch

    for kind in EpochInNestedObject, EpochInClassAttribute:
        assert epochs_seen_by_dataset(kind()) == [0, 1, 2]


@pytest.mark.parametrize("collect", [list, iter, set, np.array])
def test_writing_file_paths_as_rows_warns(tmp_path, collect):
    (tmp_path / "a.txt").write_text("one\ntwo\n")
    paths = [str(tmp_path / "a.txt")]
    with warns_once("write() is storing file paths", "shardfeed.concat"):
        assert write(tmp_path / "names", collect(paths)) == 1
    with does_not_warn():
        assert write(tmp_path / "rows", concat(list(collect(paths)))) == 2
        assert write(tmp_path / "meant", collect(paths), names=["path"]) == 1


def test_write_rejects_dataframe_rows_and_masked_arrays(tmp_path):
    frame = pytest.importorskip("pandas").DataFrame({"a": range(10)})
    with pytest.raises(ValueError, match="row 0.*Expected a single row, but got a DataFrame"):
        write(tmp_path / "out", iter([frame, frame]))
    masked = np.ma.array([[1.0, 2], [-9999, 3]], mask=[[0, 0], [1, 0]])
    for data in {"a": masked}, {"a": masked[:, 0]}, [{"a": row} for row in masked]:
        with pytest.raises(ValueError, match="row 1.*masked values"):
            write(tmp_path / "out", data)


def test_tilde_expands_to_home_directory(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    write("~/out", {"a": np.arange(3)})
    assert len(Dataset(tmp_path / "out")) == len(Dataset("~/out")) == 3 and not list((tmp_path / "work").iterdir())


@pytest.mark.filterwarnings("ignore:The transform is stateful")
@pytest.mark.parametrize("workers", [1, 2])
def test_resuming_write_with_stateful_transform_in_workers_warns(tmp_path, workers):
    def run():
        seen = set()

        def drop_duplicates(row):
            if row["n"] == 300 and not (tmp_path / "mended").exists():
                raise OSError("the disk went away")
            return None if row["n"] % 350 in seen else seen.add(row["n"] % 350) or row

        write(
            tmp_path / "out",
            [{"n": n} for n in range(400)],
            transform=drop_duplicates,
            resume=True,
            num_workers=workers,
        )

    with pytest.raises(OSError, match="went away"):
        run()
    (tmp_path / "mended").touch()
    with warns_once("is stateful", "start over"):
        run()


class RandomDataset:
    def __len__(self):
        return 100

    def __getitem__(self, i):
        return {"x": np.random.random()}


@pytest.mark.parametrize("workers", [0, 2])
def test_writing_a_random_dataset_warns_without_a_seed(tmp_path, workers):
    def values(name, **options):
        write(tmp_path / name, RandomDataset(), num_workers=workers, **options)
        return set(Dataset(tmp_path / name).column("x"))

    with warns_once("pass a different seed"):
        default = values("a")
    with does_not_warn():
        assert values("b", seed=0) == default
        assert values("c", seed=1).isdisjoint(default) and values("d", seed=1, resume=True) == set(
            Dataset(tmp_path / "c").column("x")
        )
        write(tmp_path / "e", Frames(), num_workers=workers)
    for other in None, 2:
        with pytest.raises(ValueError, match="seed"):
            values("d", seed=other, resume=True)


def test_write_prefers_custom_iter_to_getitem(tmp_path):
    class Even(RandomDataset):
        def __iter__(self):
            return ({"x": i} for i in range(0, 200, 2))

    write(tmp_path / "a", Even())
    assert Dataset(tmp_path / "a").column("x").tolist() == list(range(0, 200, 2))


def test_transform_arguments_may_differ_only_in_part_number(tmp_path):
    def run(name, part, scale):
        args = argparse.Namespace(part=part, scale=scale)
        write(
            tmp_path / name,
            range(20_000),
            transform=lambda n: n * args.scale if n == 5000 else n,
            part=(part, 2),
            num_workers=0,
        )

    with does_not_warn():
        run("a", 0, 2), run("a", 1, 2), run("b", 0, 2)
    with pytest.raises(ValueError, match="has changed"):
        run("b", 1, 3)


def test_sampler_set_epoch_and_reseeded_rng_do_not_warn():
    class Trainer:
        sampler = pytest.importorskip("torch.utils.data").DistributedSampler(range(8), 1, 0)

        def collate(self, rows):
            return rows

    trainer = Trainer()
    with does_not_warn():
        loader = Loader(range(8), 2, sampler=trainer.sampler, collate_fn=trainer.collate, num_workers=1, as_="numpy")
        for epoch in range(2):
            trainer.sampler.set_epoch(epoch)
            list(loader)
        read_two_epochs(
            DatasetWithGenerator(np.random.RandomState(0), seeded=True), collate_fn=list, shuffle=False, num_workers=0
        )
