"""Tests that OmegaConf containers, which Hydra passes, work like plain lists and dicts."""

import dataclasses
import inspect
import json
import pickle
import random
from collections import UserList
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pytest
import torch
from image_folders import to_bitwise_comparable, same_as_python, write_folder
from torchvision import datasets, transforms
from torchvision.transforms import v2

import shardfeed
from shardfeed import DataLoader, Dataset, Images, Loader, Stream, concat, mix, write
from shardfeed._options.reading import OPTIONS
from shardfeed._pace.pacer import size_from_env

omegaconf = pytest.importorskip("omegaconf")
TRAIN = "rows/train.jsonl"


def to_omegaconf(value):
    return (
        omegaconf.OmegaConf.create(value, flags={"allow_objects": True}) if isinstance(value, (list, dict)) else value
    )


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    root = tmp_path_factory.mktemp("data")
    write_folder(root / "photos")
    (root / "rows").mkdir()
    rows = [
        {"a": k, "b": k / 2 if k % 3 == 0 else None, "kind": "xy"[k % 2], "ids": [k, k], "more": [[k, 1]]}
        for k in range(8)
    ]
    for split in "train", "test":
        (root / f"rows/{split}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    (root / "table.csv").write_text("junk\na,b\n1,?\n2,3\n")
    return root


@pytest.fixture(autouse=True)
def in_root(root, monkeypatch):
    """Run each test with the data directory as the working directory."""
    monkeypatch.chdir(root)


def make_ids_dataset():
    return Dataset(TRAIN, columns=["ids"], pad={"ids": 0})


def write_and_read(out, data, **options):
    write(out, data, num_workers=0, **options)
    return list(Dataset(out))


def make_resumed_loader(convert):
    loader = Loader(make_ids_dataset(), 2)
    next(iter(loader))
    other = Loader(make_ids_dataset(), 2)
    other.load_state_dict(convert([loader.state_dict()]))
    return other


A = {"columns": ["a"], "num_workers": 0}
LOADERS = {
    "split": lambda c: Loader("rows", 16, split=c(["train", "test"]), **A),
    "columns": lambda c: Loader(TRAIN, 4, columns=c(["kind", "a"])),
    "matrices": lambda c: Loader(TRAIN, 4, columns=["x"], matrices=c({"x": ["b", "a"]}), fill=0),
    "fill": lambda c: Loader(TRAIN, 4, columns=["b"], fill=c({"b": -1})),
    "pad": lambda c: Loader(make_ids_dataset(), 4, pad=c({"ids": -1})),
    "pad with code": lambda c: Loader(make_ids_dataset(), 4, pad=c({"ids": -1}), transform=dict, num_workers=1),
    "types": lambda c: Loader(TRAIN, 4, types=c({"kind": ["y", "x"]}), columns=["kind"]),
    "csv": lambda c: Loader("table.csv", 4, csv=c({"na_values": ["?"], "skiprows": [0]}), fill=0),
    "image_size": lambda c: Loader("photos", 4, image_size=c([8, 12])),
    "images": lambda c: Loader(
        "photos",
        4,
        images=Images(
            c([8, 12]), "random", scale=c([0.5, 1]), ratio=c([1, 2]), dtype="float32", mean=c([0.5] * 3), std=c([2] * 3)
        ),
    ),
    "transform": lambda c: Loader(TRAIN, 4, transform=c({"a": str}), **A),
    "sampler": lambda c: Loader(TRAIN, 4, sampler=c([3, 1, 2]), **A),
    "batch_sampler": lambda c: Loader(TRAIN, batch_sampler=c([[3, 1], [2]]), **A),
    "DataLoader": lambda c: DataLoader(Dataset(TRAIN, columns=c(["a"])), batch_sampler=c([[3, 1], [2]]), num_workers=1),
    "select": lambda c: Loader(make_ids_dataset().select(c([3, 1])), 4),
    "stratify": lambda c: Loader(make_ids_dataset().split(0.5, stratify=c([0, 1] * 4))[0], 4),
    "concat": lambda c: Loader(concat(c([TRAIN, "rows/test.jsonl"])), 4, **A),
    "mix": lambda c: Loader(mix(c([TRAIN, "rows/test.jsonl"]), c([1, 3])), 4, **A),
    "mix by name": lambda c: Loader(mix(c({"p": TRAIN, "q": "rows/test.jsonl"}), c({"q": 1, "p": 3})), 4, **A),
    "keep": lambda c: Loader(Dataset(TRAIN, columns=["ids", "more"]).pack(8, "ids", keep=c(["more"])), 1),
    "Stream": lambda c: Loader(Stream(TRAIN, columns=c(["a", "b"]), fill=c({"b": 0}), types=c({"a": "float64"})), 4),
    "state": make_resumed_loader,
}
WRITES = {
    "part": lambda c, out: write_and_read(out, make_ids_dataset(), part=c([0, 1])),
    "names": lambda c, out: write_and_read(out, [(1, 2), (3, 4)], names=c(["p", "q"]), resume=True),
    "paths": lambda c, out: write_and_read(out, c([TRAIN, "rows/test.jsonl"])),
    "columns": lambda c, out: write_and_read(out, c({"p": [1, 2], "q": [["a"], ["b", "c"]]})),
    "rows": lambda c, out: write_and_read(out, c([{"p": ["a"], "q": {"r": [1, 2]}}])),
    "transform": lambda c, out: write_and_read(out, TRAIN, transform=c({"a": str})),
}


def first_batch_as_lists(loader):
    return {
        name: [np.asarray(row).tolist() for row in values] if np.iterable(values) else values
        for name, values in next(iter(loader)).items()
    }


@pytest.mark.parametrize("name", LOADERS)
def test_loader_options_accept_omegaconf_containers(name):
    assert first_batch_as_lists(LOADERS[name](to_omegaconf)) == first_batch_as_lists(LOADERS[name](lambda value: value))


@pytest.mark.parametrize("name", WRITES)
def test_write_options_accept_omegaconf_containers(name, tmp_path):
    assert repr(WRITES[name](to_omegaconf, tmp_path / "a")) == repr(WRITES[name](lambda value: value, tmp_path / "b"))


def test_every_list_or_dict_read_option_has_a_test_case():
    parameters = inspect.signature(shardfeed.Loader.__init__).parameters
    hints = {name: str(parameters[name].annotation) for name in OPTIONS if name in parameters}
    nested = {name for name, hint in hints.items() if "Sequence" in hint or "Mapping" in hint}
    assert nested and nested <= set(LOADERS)


TRANSFORMS = {
    "crop": lambda t, c: [t.RandomResizedCrop(c([24, 32]), scale=c([0.3, 1.0]), ratio=c([0.5, 2.0])), t.ToTensor()],
    "resize": lambda t, c: [
        t.Resize(c([40, 48])),
        t.CenterCrop(c([24, 32])),
        t.ToTensor(),
        t.Normalize(c([0.5] * 3), c([0.2, 0.3, 0.4])),
    ],
    "apply": lambda t, c: [t.RandomCrop(c([24, 32])), t.RandomApply(c([t.Grayscale(3)])), t.ToTensor()],
    "jitter": lambda t, c: [t.RandomCrop(24), t.ColorJitter(c([0.5, 1.5])), t.ToTensor()],
    "padding": lambda t, c: [t.RandomCrop(24, c([1, 2])), t.ToTensor()],
    "fill": lambda t, c: [t.RandomCrop(24, 30, fill=c([1, 2, 3])), t.ToTensor()],
    "policy": lambda t, c: [t.RandomCrop(24), t.RandAugment(fill=c([1, 2, 3])), t.ToTensor()],
    "erasing": lambda t, c: [t.RandomCrop(24), t.ToTensor(), t.RandomErasing(scale=c([0.1, 0.2]), ratio=c([0.5, 2.0]))],
}


@pytest.mark.filterwarnings("ignore:The transform `ToTensor")
@pytest.mark.parametrize("library", [transforms, v2])
@pytest.mark.parametrize("name", TRANSFORMS)
def test_transforms_with_omegaconf_arguments(name, library):
    """Transforms built from OmegaConf lists run natively, or raise the same error type as in torchvision."""

    def dataset(c):
        return datasets.ImageFolder("photos", library.Compose(c(TRANSFORMS[name](library, c))))

    def run(c):
        torch.manual_seed(0)
        loader = DataLoader(dataset(c), 4)
        return [to_bitwise_comparable(batch) for batch in loader], loader.stats()["native"]["transforms"]

    torch.manual_seed(0)
    try:
        list(torch.utils.data.DataLoader(dataset(to_omegaconf), 4))
    except (TypeError, ValueError) as error:
        assert name not in ("crop", "resize", "apply")
        with pytest.raises(type(error)):
            run(to_omegaconf)
    else:
        right = run(list)
        assert right[1] and run(to_omegaconf) == right


def test_compose_with_self_shuffling_list_matches_python():
    class Shuffled(UserList):
        def __iter__(self):
            return iter(random.sample(self.data, len(self)))

    inner = transforms.Compose(Shuffled([transforms.Resize((24, 24)), transforms.CenterCrop(24)]))
    same_as_python(datasets.ImageFolder("photos", transforms.Compose([inner, transforms.ToTensor()])))


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("123", 123),
        ("4GB", 4 * 10**9),
        ("1.5 MB", 1_500_000),
        ("2KB", 2000),
        ("7B", 7),
        ("10gb", 10 * 10**9),
        ("10GiB", 10 << 30),
        ("1.5 mib", 3 << 19),
    ],
)
def test_byte_sizes_accept_unit_suffixes(monkeypatch, text, size):
    monkeypatch.setenv("SHARDFEED_WORKER_BYTES", text)
    assert size_from_env("SHARDFEED_WORKER_BYTES") == size


def test_hydra_config_from_the_docs_builds_a_loader():
    page = (Path(__file__).parents[3] / "docs/guides/frameworks.md").read_text(encoding="utf-8")
    text = page.split("```yaml\n")[1].split("```")[0]
    loader = pytest.importorskip("hydra.utils").instantiate(omegaconf.OmegaConf.create(text))
    assert next(iter(loader))["image"].shape == (8, 32, 48, 3)


CROP = {"size": [8, 12], "crop": "random", "scale": [0.5, 1.0], "dtype": "float32", "mean": [0.5] * 3, "std": 2}


@pytest.mark.parametrize("conversion", ["none", "partial", "object", "all"])
@pytest.mark.parametrize("target", ["Loader", "Dataset", "Stream"])
def test_hydra_instantiates_per_column_image_options(conversion, target):
    def load(data):
        return first_batch_as_lists(data if isinstance(data, Loader) else Loader(data, 4))

    arguments = {"data": "photos", "batch_size": 4} if target == "Loader" else {"path": "photos"}
    images = {"image": {"_target_": "shardfeed.Images", **CROP}}
    described = to_omegaconf(
        {"_target_": f"shardfeed.{target}", "_convert_": conversion, "images": images, **arguments}
    )
    built = pytest.importorskip("hydra.utils").instantiate(described)
    assert load(built) == load(getattr(shardfeed, target)(**arguments, images={"image": Images(**CROP)}))


@pytest.mark.parametrize("is_by_column", [False, True])
def test_image_options_object_survives_hydra_instantiate(is_by_column):
    images = Images((8, 12), dtype=torch.float16, mean=np.full(3, 0.5), std=2)
    images = {"image": images} if is_by_column else images
    described = to_omegaconf({"_target_": "shardfeed.Loader", "batch_size": 4})
    for data in "photos", Dataset("photos", image_size=4):
        built = pytest.importorskip("hydra.utils").instantiate(described, data, images=images)
        assert first_batch_as_lists(built) == first_batch_as_lists(Loader(data, 4, images=images))


def test_images_class_is_a_frozen_dataclass():
    images = Images((8, 12), flip=True)
    assert {images} == {pickle.loads(pickle.dumps(images)), dataclasses.replace(Images((8, 12)), flip=True)}
    assert Sequence[int] in dataclasses.fields(Images)[0].type.__args__
    assert "Sequence[int]" in str(inspect.signature(Images).parameters["size"].annotation)
    with pytest.raises(dataclasses.FrozenInstanceError):
        images.flip = False


@pytest.mark.parametrize("container", [list, tuple, to_omegaconf, lambda paths: [Path(path) for path in paths]])
def test_error_for_list_of_files_suggests_glob_or_concat(container):
    paths = container([TRAIN, "rows/test.jsonl"])
    with pytest.raises(ValueError, match=r"columns.*pattern.*concat"):
        Loader(paths, 2, columns=["a"])
    with pytest.raises(TypeError, match=r"pattern.*concat"):
        Dataset(paths, columns=["a"])
    assert sorted(first_batch_as_lists(Loader(Stream(paths, columns=["a"]), 16))["a"]) == sorted([*range(8)] * 2)
