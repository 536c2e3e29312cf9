"""Programs that import only shardfeed.

test_fresh_interpreter.py creates their input files, and runs each program in a new interpreter.

A program is a function whose name begins with check_. Every dataset has 8 rows. The red channel of the image in
row k has the value 30 * k.
"""

import sys

import shardfeed

NUMPY = {"batch_size": 8, "shuffle": False, "as_": "numpy"}
ROWS = list(range(8))


def decode_row_number(image):
    """Return the row number that is encoded in the image's red channel."""
    return round(image.getpixel((0, 0))[0] / 30)


def decode_row_numbers(images):
    return [decode_row_number(image) for image in images]


def first_batch(loader):
    return next(iter(loader))


def identity(row):
    return row


def keep_even_labels(row):
    return None if row["label"] % 2 else row


def image_to_row_number(row):
    return {"number": decode_row_number(row["image"])}


def unpickle(path):
    with open(path, "rb") as file:
        return sys.modules["pickle"].load(file)


def check_write_from_image_folder():
    assert shardfeed.write(OUT, "photos", transform=keep_even_labels, num_workers=0) == 4
    assert [decode_row_number(row["image"]) for row in shardfeed.Dataset(OUT)] == [0, 1, 2, 3]


def check_write_from_parquet_with_workers():
    assert shardfeed.write(OUT, "images.parquet", transform=keep_even_labels, num_workers=1, image_format="webp") == 4
    row = shardfeed.Dataset(OUT)[3]
    assert decode_row_numbers([row["image"], *row["views"]]) == [6, 6, 6]


def check_write_in_an_executor():
    from concurrent.futures import ProcessPoolExecutor
    from multiprocessing import get_context

    with ProcessPoolExecutor(1, get_context("spawn")) as executor:
        assert (
            shardfeed.write(OUT, "photos", transform=keep_even_labels, executor=executor, tasks=1, num_workers=0) == 4
        )
    assert decode_row_number(shardfeed.Dataset(OUT)[3]["image"]) == 3


def check_write_preserves_times_decimals_and_audio():
    assert shardfeed.write(OUT, shardfeed.Stream("values.parquet", identity), num_workers=0) == 8
    row = shardfeed.Dataset(OUT)[3]
    assert (str(row["time"]), float(row["price"]), row["audio"]["bytes"][:4]) == ("2020-01-04 00:00:00", 0.75, b"RIFF")


def check_resumewarning_with_custom_sampler():
    """With a custom sampler, calling state_dict() after Loader.batches() emits a ResumeWarning."""

    class RotatingSampler:
        def set_epoch(self, epoch):
            self.rows = ROWS[epoch:] + ROWS[:epoch]

        def __len__(self):
            return len(ROWS)

        def __iter__(self):
            return iter(self.rows)

    loader = shardfeed.Loader(ROWS, sampler=RotatingSampler(), num_workers=0, **NUMPY)
    assert next(loader.batches(3)).tolist() == [3, 4, 5, 6, 7, 0, 1, 2]
    warnings = sys.modules["warnings"]
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        loader.state_dict()
    assert [each.category for each in caught] == [shardfeed.ResumeWarning]


def check_dataset():
    with_operations = shardfeed.Dataset("shard.tar").select([1, 2, 3, 5])
    assert [decode_row_number(row["png"]) for row in with_operations] == [1, 2, 3, 5]
    assert with_operations.column("cls").tolist() == [1, 2, 3, 5]
    assert [len(part) for part in with_operations.split(0.75)] == [3, 1]
    assert len(with_operations.weighted([1, 0, 0, 1], 6)) == 6
    documents = shardfeed.Dataset("rows.jsonl", columns=["input_ids"])
    assert int(first_batch(shardfeed.Loader(documents.pack(36), as_="numpy"))["input_ids"].sum()) == 168
    assert (
        sum(len(batch.samples) for batch in shardfeed.Loader(documents.bucket(16), as_="numpy", pad={"input_ids": 0}))
        == 8
    )


def check_loader_and_batch_and_stats():
    with shardfeed.Loader("tokens.npy", 2, shuffle=False, as_="numpy", origins=True) as loader:
        batch = first_batch(loader)
        assert isinstance(batch, shardfeed.Batch)
        assert (batch.copy().samples.tolist(), batch.origins[1][0].row) == ([0, 1], 1)
        loader.load_state_dict(loader.state_dict())
        loader.skip(1)
        assert [int(column[0, 0]) for batch in loader for column in batch.values()] == [32, 48]
        assert next(loader.epoch(0, skip=3)).index == len(loader) - 1
        assert isinstance(loader.stats(), shardfeed.Stats)
        assert loader.stats()["batches"] == 4


def check_loader_in_a_spawned_worker():
    loader = shardfeed.Loader(
        "images.parquet", transform=image_to_row_number, num_workers=1, multiprocessing_context="spawn", **NUMPY
    )
    assert first_batch(loader)["number"].tolist() == ROWS


def check_images():
    images = shardfeed.Images(16, crop="random", layout="chw")
    for transform in None, identity:
        pixels = first_batch(shardfeed.Loader("photos", images=images, transform=transform, num_workers=1, **NUMPY))[
            "image"
        ]
        assert (pixels[:, 0, 0, 0] / 30).round().tolist() == ROWS


def check_stream_without_workers():
    loader = shardfeed.Loader(
        shardfeed.Stream("photos", keep_even_labels, length=4), image_size=16, num_workers=0, **NUMPY
    )
    assert decode_row_numbers(first_batch(loader)["image"]) == [0, 1, 2, 3]


def check_stream_with_forkserver_worker():
    stream = shardfeed.Stream("images.parquet", image_to_row_number, length=8)
    assert (
        first_batch(shardfeed.Loader(stream, num_workers=1, multiprocessing_context="forkserver", **NUMPY))[
            "number"
        ].tolist()
        == ROWS
    )


def check_concat_and_mix():
    rows = shardfeed.Dataset("rows.jsonl", columns=["label"])
    assert shardfeed.concat([rows, rows])[11] == {"label": 3}
    mixture = shardfeed.mix([rows.select([1]), rows.select([2])], [3, 1], 8)
    assert sorted(first_batch(shardfeed.Loader(mixture, 8, as_="numpy"))["label"].tolist()) == [1] * 6 + [2] * 2


def check_consumed_counts_rows_in_saved_state():
    import json

    with open("state.json") as file:
        assert [source["rows"] for source in shardfeed.consumed([json.load(file)]).values()] == [2]


def check_allranks_state_matches_loader_state():
    all_ranks = shardfeed.AllRanks
    with shardfeed.Loader(ROWS, **NUMPY) as loader:
        assert all_ranks(loader).state_dict() == loader.state_dict()


def check_shared_dict_lookup():
    assert shardfeed.shared({"a": [1]})["a"] == [1]


def check_sample_seed():
    seed = shardfeed.sample_seed
    loaders = [shardfeed.Loader(ROWS, transform=lambda _: seed(), num_workers=n, **NUMPY) for n in (0, 1)]
    in_loop, in_worker = (first_batch(loader).tolist() for loader in loaders)
    assert in_loop == in_worker
    assert len(set(in_loop)) == 8


def check_read_ahead():
    mark = shardfeed.read_ahead

    class DoublingDataset:
        def __len__(self):
            return 8

        @mark
        def read(self, index):
            return 2 * index

        def __getitem__(self, index):
            return self.read(index)

    loader = shardfeed.Loader(DoublingDataset(), num_workers=0, **NUMPY)
    assert sorted(first_batch(loader).tolist()) == list(range(0, 16, 2))
    assert loader.stats()["read_ahead"]["reads"] == 8


def check_unpickled_dataset():
    assert decode_row_number(unpickle("dataset.pickle")[5]["image"]) == 5


def check_unpickled_stream():
    assert first_batch(shardfeed.Loader(unpickle("stream.pickle"), num_workers=1, **NUMPY))["number"].tolist() == ROWS


def check_unpickled_loader_yields_tensors():
    batch = first_batch(unpickle("loader.pickle"))
    assert (batch.index, batch["number"].tolist(), batch.sources.tolist()) == (1, [2, 3], [0, 0])
    assert type(batch["number"]).__name__ == "Tensor"


def check_loader_whose_transform_imports_torch():
    def draw(row):
        import torch

        return torch.rand(1).item()

    loader = shardfeed.Loader(ROWS, transform=draw, num_workers=0, **NUMPY)
    assert next(loader.epoch(0)).tolist() == next(loader.epoch(0)).tolist()


def check_loader_yields_tensors():
    batch = first_batch(shardfeed.Loader("photos", 8, shuffle=False, image_size=16, transform=identity, num_workers=1))
    assert decode_row_numbers(batch["image"]) == ROWS
    assert batch.to("cpu")["label"].sum().item() == 4


def check_dataloader():
    for workers in 0, 1:
        with shardfeed.DataLoader(shardfeed.Dataset("photos"), 4, num_workers=workers, collate_fn=identity) as loader:
            assert [decode_row_number(row["image"]) for row in first_batch(loader)] == [0, 1, 2, 3]
            loader.load_state_dict(loader.state_dict())
            assert [decode_row_number(row["image"]) for row in first_batch(loader)] == [4, 5, 6, 7]
            assert loader.stats()["batches"] == 2


if __name__ == "__main__":
    assert {"PIL", "pyarrow", "torch"}.isdisjoint(sys.modules)
    OUT = sys.argv[2]
    globals()[sys.argv[1]]()
