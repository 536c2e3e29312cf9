"""Differential tests that run torchvision pipelines natively and in Python, and compare the results.

SHARDFEED_CASES sets the number of random pipelines, and SHARDFEED_TEST_SEED sets the first seed.
"""

import functools
import os
import random
import re
import warnings
from pathlib import Path
from unittest import mock

import numpy
import pytest

import shardfeed

torchvision = pytest.importorskip("torchvision")

import torch
from native_cases import (
    FILTERS,
    PipelineGenerator,
    Witness,
    damaged_files,
    describe_image,
    encode_image,
    ordinary_files,
    unusual_files,
    write_folder,
)
from PIL import Image, ImageFile
from torch.utils.data import ConcatDataset, Subset
from torchvision import transforms as v1
from torchvision.datasets import ImageFolder
from torchvision.transforms import v2

from shardfeed._native import check
from shardfeed._native.transforms import translate

FIRST = int(os.environ.get("SHARDFEED_TEST_SEED", 0))
CASES = int(os.environ.get("SHARDFEED_CASES", 16))
both_versions = pytest.mark.parametrize("module", [v1, v2], ids=["v1", "v2"])


@pytest.fixture(scope="module")
def roots(tmp_path_factory):
    """Return the paths of three image folders, keyed by "ordinary", "unusual" and "damaged"."""
    kinds = {"ordinary": ordinary_files(), "unusual": unusual_files(), "damaged": damaged_files()}
    return {kind: write_folder(tmp_path_factory.mktemp(kind), files) for kind, files in kinds.items()}


class Label:
    """A target_transform that formats the target, the last recorded image and two random numbers as text."""

    def __init__(self, witness):
        self.witness = witness

    def __call__(self, target):
        seen = self.witness.seen[-1:]
        self.witness.seen.clear()
        return f"{target} {seen} {torch.rand(1).item()} {torch.randn(1).item()}"


def run_epoch(dataset, native, seed=0, **options):
    """Run one epoch. Return a list with each batch's samples or error message, and the native stats."""
    with mock.patch.dict(os.environ, SHARDFEED_NATIVE=str(int(native))), warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        loader = shardfeed.DataLoader(dataset, generator=torch.Generator().manual_seed(seed), **options)
        batches, iterator = [], iter(loader)
        for _ in range(len(loader)):
            try:
                batch = next(iterator)
            except Exception as error:
                # Strip the traceback from a worker's message, and memory addresses from Pillow's.
                batches.append(
                    f"{type(error).__name__}: {re.sub('0x[0-9a-f]+', '', str(error).strip().splitlines()[-1])}"
                )
                continue
            if options.get("collate_fn") is not list:
                batch = [(batch[0], batch[1])]
            batches.append([(describe_image(image), numpy.asarray(image).copy(), str(label)) for image, label in batch])
    # The runtime self-check must not hide a mismatch by falling back to Python.
    assert [str(each.message) for each in caught if "shardfeed" in str(each.message).lower()] == []
    return batches, loader.stats()["native"]


def pixel_tolerance(transform):
    """Return the allowed mean difference between two samples, which is 0 unless the transform blurs."""
    text = str(translate(transform).ops)
    if "GaussianBlur" in text:  # PyTorch's summation order depends on the CPU
        scale = min(min(op["Std"]) for op in [{"Std": [1]}, *translate(transform).ops] if "Std" in op)
        return 1 / 255 / scale
    return 0


def assert_matches_python(dataset, tolerance=0, **options):
    """Assert that native and Python runs yield the same batches and errors. Return the batches and stats."""
    ours, stats = run_epoch(dataset, True, **options)
    theirs, python_stats = run_epoch(dataset, False, **options)
    assert python_stats["samples"] == 0
    for number, (got, want) in enumerate(zip(ours, theirs)):
        if isinstance(got, str) or isinstance(want, str):
            assert got == want, f"batch {number}"
            continue
        assert len(got) == len(want)
        for (got_kind, got_pixels, got_label), (kind, pixels, label) in zip(got, want):
            assert (got_kind, got_label) == (kind, label), f"batch {number}"
            distance = abs(got_pixels.astype("f8") - pixels)
            differing = numpy.count_nonzero(distance)
            summary = f"batch {number}: {differing} of {distance.size} values differ, by up to {distance.max()}"
            if tolerance:
                assert distance.mean() <= tolerance * (255 if pixels.dtype == "u1" else 1), summary
            else:
                assert got_pixels.tobytes() == pixels.tobytes(), summary
    return ours, stats


def make_image_folder(root, steps, compose=v1.Compose):
    witness = next((each for each in steps if isinstance(each, Witness)), Witness())
    return ImageFolder(root, compose(steps), Label(witness))


@pytest.mark.parametrize("seed", range(FIRST, FIRST + CASES))
def test_random_native_pipelines_match_python(roots, seed):
    chance = random.Random(-seed)
    steps = PipelineGenerator(seed).recipe()
    if steps and chance.random() < 0.4:
        steps.insert(chance.randint(1, len(steps)), Witness())
    compose = chance.choice([v1.Compose, v2.Compose]) if steps else v1.Compose
    ordinary, unusual, damaged = (
        make_image_folder(roots[kind], steps, compose) for kind in ("ordinary", "unusual", "damaged")
    )
    print(ordinary.transform)
    dataset = ConcatDataset(
        [ordinary, Subset(unusual, chance.sample(range(len(unusual)), 7)), Subset(damaged, [seed % len(damaged)])]
    )
    gives_tensors = any("Tensor" in repr(each) or "ToImage" in repr(each) for each in steps)
    options = (
        {"batch_size": 1} if gives_tensors and seed % 3 else {"batch_size": chance.choice([1, 2]), "collate_fn": list}
    )
    batches, stats = assert_matches_python(
        dataset, pixel_tolerance(ordinary.transform), seed=seed, num_workers=int(seed % 12 == 11), **options
    )

    assert isinstance(batches[-1], str)
    made = sum(len(batch) for batch in batches[: len(ordinary) // options["batch_size"]] if not isinstance(batch, str))
    translated = translate(ordinary.transform)
    expected = len(translated.ops)
    with_metadata = sum(not translated.admits(expected, path) for path, _ in ordinary.samples)
    if all(op["Op"] == "Identity" for op in translated.ops):
        assert stats["transforms"] == []
        return
    if "cannot follow RandomErasing" in stats["reason"]:  # a native flip of floats must precede RandomErasing
        assert 0 < len(stats["transforms"]) < expected
    elif (
        made == 0 or "failed on every test image" in stats["reason"]
    ):  # the pipeline raises errors, even on the self-check's images
        assert made < len(ordinary)
        return
    else:
        assert len(stats["transforms"]) == expected, stats["reason"]
    assert stats["samples"] >= made - with_metadata or expected == 0


def extreme_transforms(module):
    """Yield (transform, count) pairs with extreme parameters. count samples cover the random choices."""
    for interpolation in FILTERS:
        yield module.RandAugment(1, 30, interpolation=interpolation, fill=(255, 0, 7)), 120
        yield module.TrivialAugmentWide(2, interpolation), 180
        yield module.Resize((1, 1), interpolation), 6
        yield module.Resize((301, 2), interpolation), 6
        yield module.RandomResizedCrop(40, (0.0001, 0.002), (0.05, 20), interpolation), 12
    yield module.RandAugment(3, 0), 30
    for factor in (0, 0.001, 2, 300):
        yield (
            module.RandomApply(
                [module.ColorJitter(**{name: (factor, factor)}) for name in ("contrast", "saturation", "brightness")], 1
            ),
            6,
        )
        yield module.ColorJitter(contrast=(factor, factor)), 6
        yield module.ColorJitter(saturation=(factor, factor)), 6
    for shift in (-0.5, -0.004, 0.001, 0.5):
        yield module.ColorJitter(hue=(shift, shift)), 6
    for threshold in (0, 1, 255):
        yield module.RandomSolarize(threshold, 1), 6
    for kernel, sigma in (1, 1.0), (3, 0.001), (23, 2.0), ((95, 3), 100.0):
        yield module.GaussianBlur(kernel, sigma), 6
    for mode in ("constant", "edge", "reflect", "symmetric"):
        yield module.RandomCrop(150, (47, 1, 0, 46), True, 255, mode), 6
    yield module.CenterCrop((1, 200)), 6
    yield module.Grayscale(1), 6
    yield module.RandomGrayscale(1), 6
    for value in (-1e30, "random"):
        yield module.Compose([v1.ToTensor(), module.RandomErasing(1, (0.0001, 0.004), value=value)]), 12
        yield module.Compose([v1.ToTensor(), module.RandomErasing(1, (0.6, 1), (0.5, 2), value)]), 12


@both_versions
def test_transforms_with_extreme_parameters_match_python(roots, module, monkeypatch):
    monkeypatch.setattr(check, "compare", lambda plan, engine: check.Verdict(""))  # skip the slow self-check
    has_same_noise = torch.backends.cpu.get_cpu_capability() in ("AVX2", "AVX512")
    parts = {}  # subsets, keyed by tolerance and expected fallback reason
    for transform, count in extreme_transforms(module):
        folder = make_image_folder(roots["ordinary"], [transform, v2.PILToTensor()])
        is_noise = any(
            step.value in ("random", None) for step in getattr(transform, "transforms", []) if hasattr(step, "value")
        )
        reason = (
            "RandomErasing: native noise generation requires AVX2 to match PyTorch exactly"
            if is_noise and not has_same_noise
            else ""
        )
        parts.setdefault((pixel_tolerance(folder.transform), reason), []).append(
            Subset(folder, [row % len(folder) for row in range(count)])
        )
    for (tolerance, reason), subsets in parts.items():
        dataset = ConcatDataset(subsets)
        batches, stats = assert_matches_python(dataset, tolerance / 100, batch_size=6, collate_fn=list)
        assert not any(isinstance(batch, str) for batch in batches)
        assert stats["reason"] == reason
        # Noise rectangles with fewer than 16 values fall back to Python.
        max_fallbacks = 3 if "normal sample" in stats["refused"] else 0
        assert stats["python_samples"] <= max_fallbacks


def typical_training_transforms(module):
    to_floats = [v1.ToTensor()] if module is v1 else [v2.ToImage(), v2.ToDtype(torch.float32, scale=True)]
    augmentation = [
        module.RandomResizedCrop(32),
        module.RandomHorizontalFlip(),
        module.RandAugment(),
        module.ColorJitter(0.4, 0.4, 0.4, 0.1),
    ]
    return [
        *augmentation,
        *to_floats,
        module.Normalize((0.485, 0.456, 0.406), (0.229, 0.224, 0.225)),
        module.RandomErasing(),
    ]


@both_versions
@pytest.mark.parametrize("workers", [0, 2])
def test_collated_batches_match_python_for_all_image_formats(roots, module, workers):
    dataset = ConcatDataset([make_image_folder(root, typical_training_transforms(module)) for root in roots.values()])
    batches, stats = assert_matches_python(dataset, batch_size=3, shuffle=True, num_workers=workers)
    assert 0 < sum(isinstance(batch, str) for batch in batches) <= len(damaged_files())
    assert stats["samples"] >= len(ordinary_files())
    assert stats["reason"] == ""


def test_custom_transform_receives_image_metadata(roots):
    steps = [v1.Resize(20), v1.CenterCrop(20), Witness(), v1.ToTensor()]
    batches, stats = assert_matches_python(
        ConcatDataset([make_image_folder(roots[kind], steps) for kind in ("ordinary", "unusual")]), batch_size=1
    )
    assert stats["transforms"] == ["Resize", "CenterCrop"]
    assert any("a profile" in label and "exif" in label for ((_, _, label),) in batches)


def test_randaugment_falls_back_for_files_with_metadata(roots):
    """If a custom transform follows RandAugment, only images without metadata are processed natively."""
    dataset = make_image_folder(roots["ordinary"], [v1.RandomCrop(32, 4), v1.RandAugment(), Witness(), v1.ToTensor()])
    _, stats = assert_matches_python(dataset, batch_size=2)
    assert (stats["transforms"], stats["samples"], stats["python_samples"]) == (["RandomCrop", "RandAugment"], 3, 3)
    assert "metadata" in stats["refused"]


def test_pillow_load_truncated_images_is_respected(roots, monkeypatch):
    monkeypatch.setattr(ImageFile, "LOAD_TRUNCATED_IMAGES", True)
    dataset = ConcatDataset(
        [make_image_folder(roots[kind], typical_training_transforms(v1)) for kind in ("ordinary", "damaged")]
    )
    batches, stats = assert_matches_python(dataset, batch_size=1)
    assert sum(isinstance(batch, str) for batch in batches) < len(damaged_files())
    assert stats["samples"] == len(ordinary_files())


def test_pillow_max_image_pixels_is_respected(tmp_path, monkeypatch):
    files = {"small.jpg": ordinary_files()["wide.jpg"], "large.png": encode_image(Image.new("RGB", (700, 700)), "PNG")}
    monkeypatch.setattr(Image, "MAX_IMAGE_PIXELS", 200_000)
    batches, stats = assert_matches_python(
        make_image_folder(write_folder(tmp_path, files), typical_training_transforms(v1)), batch_size=1
    )
    assert batches[1].startswith("DecompressionBombError")
    assert stats["samples"] == 1


def test_relative_absolute_and_non_ascii_paths_load_natively(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    photo = ordinary_files()["wide.jpg"]
    dataset = make_image_folder(
        write_folder(Path("photos"), {"ü.jpg": photo, "\udcff.jpg": photo}), typical_training_transforms(v1)
    )
    dataset.samples = [
        (kind(path), target) for path, target in dataset.samples for kind in (str, Path, os.path.abspath)
    ]
    dataset.samples.append(("photos/missing.jpg", 0))
    batches, stats = assert_matches_python(dataset, batch_size=1)
    assert batches[-1].startswith("FileNotFoundError")
    assert stats["samples"] == 6


@pytest.mark.parametrize(
    "owner, name, reason",
    [
        (v1.RandomResizedCrop, "forward", "RandomResizedCrop.forward"),
        (Image, "open", "Image.open"),
        (torch, "rand", "torch.rand"),
    ],
)
def test_monkeypatched_function_is_called_for_each_sample(roots, owner, name, reason):
    dataset = ImageFolder(
        roots["ordinary"], v1.Compose([v1.RandomResizedCrop(8), v1.RandomHorizontalFlip(), v1.ToTensor()])
    )
    original, calls = getattr(owner, name), []

    @functools.wraps(original)
    def patch(*arguments):
        calls.append(arguments)
        return original(*arguments)

    with mock.patch.object(owner, name, patch):
        _, stats = run_epoch(dataset, True, batch_size=2)
        assert (len(calls), stats["transforms"]) == (len(dataset), [])
        with mock.patch(
            "shardfeed._deferred.cost.CostEstimate.is_hopeless", return_value=True
        ):  # disable deferred images, for which no fallback reason is reported
            _, stats = run_epoch(dataset, True, batch_size=2)
    assert f"{reason} is patched" in stats["reason"]
