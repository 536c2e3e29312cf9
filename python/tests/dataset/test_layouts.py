"""Compare file, split and label discovery with Hugging Face datasets, on random directory layouts.

SHARDFEED_TEST_LAYOUTS sets the number of layouts. docs/formats/files.md lists the intended differences.
"""

import json
import os
import random
import warnings

import pytest

from shardfeed import Dataset, Loader

datasets = pytest.importorskip("datasets")
Image = pytest.importorskip("PIL.Image")

KEYWORDS = [["train", "training"], ["validation", "valid", "dev", "val"], ["test", "testing", "eval", "evaluation"]]
NEUTRAL = ["extra", "contest", "trains", "device", "household"]


def random_subset(rng, items, min_size=1):
    return rng.sample(items, rng.randint(min_size, len(items)))


def random_split_names(rng):
    """Return names such as "train2017" for the training split and a random subset of the other splits."""
    form = rng.choice(["{}", "{}", "{}2017", "{}_set", "data-{}", "1 {}", "{}.7"])
    return [form.format(rng.choice(words)) for words in [KEYWORDS[0], *random_subset(rng, KEYWORDS[1:], 0)]]


def random_table_paths(rng):
    """Return the relative paths, without extensions, of the files in a random tabular dataset."""
    above, count = rng.choice([[""], ["data/"], ["en/", "de/x/"]]), range(rng.randint(1, 2))
    sharded = random_subset(rng, ["train", "test", "val", "unsupervised", "train_sft"])
    return rng.choice(
        [
            [
                f"data/{split}-{i:05}-of-{len(count):05}{tail}"
                for tail in [rng.choice(["", "-ab12"])]
                for split in {"train", *sharded}
                for i in count
            ],
            [
                f"{folder}{word}/{name}"
                for word in random_split_names(rng)
                for folder in above
                for name in random_subset(rng, ["a", "b/c"])
            ],
            [
                f"{folder}{word}{rng.choice('-_. 0')}{i}"
                for word in random_split_names(rng)
                for folder in above
                for i in count
            ],
            [f"{folder}{name}" for folder in above for name in random_subset(rng, NEUTRAL)],
        ]
    ) + random_subset(rng, [rng.choice(NEUTRAL) + "s", ".hidden/test", "__cache__/test"], 0)


def write_dataset_card(rng, root):
    """Write a random Hugging Face dataset card. Return the data file names and the config names."""
    names, configs = [], []
    for config in random_subset(rng, ["en", "de", "sample"]):
        if rng.random() < 0.3:
            names += [f"{config}/{name}" for name in random_table_paths(rng)]
            configs.append({"config_name": config, "data_dir": config})
            continue
        names += [f"{config}/{name}" for name in ["a", "test", "x/b", "x/y/train"]]
        a, b, c = (f"{config}/{pattern}" for pattern in rng.sample(["*", "**", "*/*", "**/t*", "[!a]*", "x/**/?.*"], 3))
        files = rng.choice([a, [a, b], [{"split": "one", "path": a}, {"split": "test", "path": [b, c]}]])
        configs.append({"config_name": config, "data_files": files})
    rng.choice(configs).update(rng.choice([{}, {"default": True}, {"config_name": "default"}]))
    (root / "README.md").write_text(f"---\nconfigs: {json.dumps(configs)}\n---\n")
    return names, [None, *(c["config_name"] for c in configs)]


def random_image_paths(rng):
    classes = random_subset(rng, ["ant", "Bee", "cat 2", "dog"], 2)
    above, below = rng.choice(["", "data/"]), rng.choice(["", "photos/"])
    folders = rng.choice([[""], *3 * [[f"{word}/" for word in random_split_names(rng)]]])
    return [
        f"{above}{folder}{below}{name}/0"
        for i, folder in enumerate(folders)
        for name in (random_subset(rng, classes) if i else classes)
    ]


def write_random_layout(seed, root):
    """Write a random dataset in which each file holds one uniquely numbered row. Return the config names."""
    rng = random.Random(seed)
    root.mkdir()
    names, configs = (
        write_dataset_card(rng, root)
        if seed % 4 == 0
        else (random_image_paths(rng) if seed % 4 == 1 else random_table_paths(rng), [None])
    )
    ending = ".png" if seed % 4 == 1 else rng.choice([".csv", ".jsonl"])
    for n, name in enumerate(sorted(names)):
        file = root / (name + ending)
        file.parent.mkdir(parents=True, exist_ok=True)
        if ending == ".png":
            Image.new("L", (1, 1), n).save(file)
        else:
            file.write_text(f"n\n{n}\n" if ending == ".csv" else f'{{"n": {n}}}\n')
    return configs


def sorted_row_ids(rows):
    return sorted(
        row["n"] if "n" in row else (row["image"].convert("L").getpixel((0, 0)), row["label"]) for row in rows
    )


def read_row_ids(path, **options):
    data = Dataset(path, **options)
    return sorted_row_ids(data[i] for i in range(len(data)))


@pytest.mark.filterwarnings("ignore:.*(not read|alphabetical order)")
@pytest.mark.parametrize("seed", range(int(os.environ.get("SHARDFEED_TEST_LAYOUTS", "8"))))
def test_file_discovery_matches_hugging_face_datasets(seed, tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(datasets.config, "HF_HUB_OFFLINE", True)
    root = tmp_path / "set"
    for config in write_random_layout(seed, root):
        try:
            theirs = datasets.load_dataset(str(root), config, streaming=True, cache_dir=str(tmp_path / "theirs"))
        except ValueError as error:
            assert "Config name is missing" in str(error)
            with pytest.raises(ValueError, match="has multiple configs"):
                read_row_ids(root)
            continue
        want = {
            split: sorted(set(sorted_row_ids(rows))) for split, rows in theirs.items()
        }  # shardfeed reads each file once
        assert {split: read_row_ids(root, config=config, split=split) for split in want} == want
        assert read_row_ids(root, config=config, split="all") == sorted({n for rows in want.values() for n in rows})
        if all(rows == min(want.values()) for rows in want.values()):
            assert read_row_ids(root, config=config) == min(want.values())
        else:
            with pytest.raises(ValueError, match="has the splits"):
                read_row_ids(root, config=config)
        if seed % 4 == 1 and len(want) > 1:  # opening a split's directory directly must yield the same labels
            folders = (root / "data" if (root / "data").exists() else root).iterdir()
            assert sorted(read_row_ids(folder) for folder in folders) == sorted(want.values())


def test_held_out_file_is_not_merged_into_training_data(tmp_path, monkeypatch):
    """Hugging Face datasets trains on holdout.jsonl too. shardfeed returns those rows only on request."""
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(datasets.config, "HF_HUB_OFFLINE", True)
    root = tmp_path / "set"
    root.mkdir()
    for n, name in enumerate(["contest", "holdout"]):
        (root / f"{name}.jsonl").write_text(f'{{"n": {n}}}\n')
    theirs = datasets.load_dataset(str(root), split="train", streaming=True, cache_dir=str(tmp_path / "theirs"))
    with pytest.raises(ValueError, match=r"suggest held-out data \(.*holdout.jsonl\)"):
        Dataset(root, split="train")
    assert read_row_ids(root, split="*") == sorted_row_ids(theirs) == [0, 1]


def test_state_saved_with_all_splits_rejects_default_split(tmp_path):
    """Loading a state saved with split="*" into a Loader that reads fewer files raises an error."""
    for name in "train", "holdout":
        (tmp_path / f"{name}.jsonl").write_text('{"n": 1}\n' * 4)
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        state = Loader(tmp_path, batch_size=2, split="*", as_="numpy").state_dict()
    for _ in "cold", "warm":
        with (
            pytest.warns(UserWarning, match=r"not read \(1 .jsonl\)"),
            pytest.raises(ValueError, match="number of files is 1 instead of 2"),
        ):
            Loader(tmp_path, batch_size=2, as_="numpy").load_state_dict(state)
