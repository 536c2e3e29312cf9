"""Tests of DataLoader's native ImageFolder path, compared with the same loader under SHARDFEED_NATIVE=0."""

import gc
import json
import os
import pickle
import random
import select
import signal
import subprocess
import sys
from pathlib import Path

import numpy
import pytest
from process_handles import pidfd_open

torch = pytest.importorskip("torch")
torchvision = pytest.importorskip("torchvision")

from PIL import Image
from torch.utils.data import ConcatDataset, Subset, TensorDataset
from torchvision import transforms as v1
from torchvision.datasets import ImageFolder
from torchvision.transforms import v2

from image_folders import (
    NORMALIZE,
    ROWS,
    engine_pids,
    to_bitwise_comparable,
    call_without_native,
    make_shuffled_loader,
    make_random_image,
    same_as_python,
    training_transform,
    write_folder,
)
from image_folders import no_warnings  # noqa: F401
from shardfeed import DataLoader, sample_seed
from shardfeed._imaging import NativeRunner, Settings, stock
from shardfeed._native import check
from shardfeed._random.states import get_states


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    return write_folder(tmp_path_factory.mktemp("photos"))


def sample_global_rngs():
    """Return random numbers from the torch, Python and NumPy RNGs, followed by the current seeds."""
    return [
        torch.rand(()).item(),
        torch.randn(()).item(),
        random.random(),
        numpy.random.rand(),
        sample_seed(),
        torch.initial_seed(),
    ]


def noisy(image):
    """Add a random offset to the image, using every global RNG."""
    return image + sum(sample_global_rngs()[:4])


def with_draws(target):
    """Return the target together with random numbers that reveal the global RNG states."""
    return target, sample_global_rngs()


def collate_with_draws(samples):
    """Return the samples together with random numbers that reveal the global RNG states."""
    return samples, sample_global_rngs()


@pytest.mark.parametrize(
    "options", [{}, {"num_workers": 2}, {"batch_size": None}, {"batch_size": None, "num_workers": 1}, {"batch_size": 5}]
)
def test_standard_pipeline_runs_entirely_natively(root, options):
    stats = same_as_python(ImageFolder(root, training_transform()), **options)
    names = ["RandomResizedCrop", "RandomHorizontalFlip", "ToTensor", "Normalize"]
    assert stats == {"samples": ROWS, "python_samples": 0, "transforms": names, "reason": "", "refused": ""}


@pytest.mark.parametrize("last", [v2.ToDtype(torch.float32, scale=True), v2.ToPureTensor()])
@pytest.mark.parametrize("size", [4, None])
def test_v2_output_types_and_strides_match_python(root, last, size):
    transform = v2.Compose([v2.RandomResizedCrop(40), v2.ToImage(), last])
    assert same_as_python(ImageFolder(root, transform), batch_size=size)["samples"] == ROWS


@pytest.mark.parametrize("options", [{}, {"num_workers": 1}, {"batch_size": None}, {"collate_fn": collate_with_draws}])
@pytest.mark.parametrize("rest", [[], [noisy]])
def test_rng_state_matches_python_after_native_transforms(root, rest, options):
    stats = same_as_python(ImageFolder(root, training_transform(v1.RandomErasing(0.8), *rest), with_draws), **options)
    assert stats["samples"] == ROWS and ("noisy" in stats["reason"]) == bool(rest)


def test_rng_state_matches_python_after_noise_erasing(root):
    """After native RandomErasing with noise, Python code gets the same random numbers as in a Python run.

    The noise consumes thousands of RNG outputs. Its last bits may differ, so the images are compared
    approximately.
    """
    dataset = ImageFolder(root, training_transform(v1.RandomErasing(0.8, value="random")), with_draws)
    loader = make_shuffled_loader(dataset, ROWS)
    (ours,), (theirs,) = list(loader), call_without_native(lambda: list(make_shuffled_loader(dataset, ROWS)))
    assert torch.allclose(ours[0], theirs[0], atol=1e-4) and to_bitwise_comparable(ours[1]) == to_bitwise_comparable(
        theirs[1]
    )
    assert loader.stats()["native"]["samples"] == ROWS


def test_stats_explain_why_a_transform_is_not_native(root):
    stats = same_as_python(ImageFolder(root, training_transform(v1.Resize(20))))
    assert stats["samples"] == ROWS and stats["reason"].startswith(
        "Resize: the image has already been converted to floats, but the operation requires 8-bit pixels"
    )


def test_native_prefix_may_output_variable_size_images(root):
    transform = v1.Compose(
        [
            v1.Resize(50),
            v1.Lambda(lambda image: image.rotate(90 * random.randrange(4))),
            v1.CenterCrop(48),
            v1.ToTensor(),
        ]
    )
    stats = same_as_python(ImageFolder(root, transform), batch_size=ROWS)
    assert (stats["samples"], stats["transforms"]) == (ROWS, ["Resize"]) and "Lambda" in stats["reason"]


def test_mismatched_image_size_in_later_batch_raises(tmp_path):
    """An image with a different size raises PyTorch's collation error, even after batches of uniform size.

    After a uniform batch, the native code writes the next batch in place, so it must detect the size change.
    """
    dataset = ImageFolder(write_folder(tmp_path, lambda number: (50, 40 + (number == 11))), v1.ToTensor())
    batches = iter(DataLoader(dataset, 4))
    for first in 0, 4:
        assert to_bitwise_comparable(next(batches)[0]) == to_bitwise_comparable(
            torch.stack([dataset[row][0] for row in range(first, first + 4)])
        )
    with pytest.raises(RuntimeError, match="equal size"):
        next(batches)


class Other:
    """A dataset of random tensors, which cannot be loaded natively."""

    def __init__(self, dtype):
        self.dtype = dtype

    def __len__(self):
        return 5

    def __getitem__(self, row):
        return torch.rand(3, 40, 40, dtype=self.dtype), row


@pytest.mark.parametrize("workers, dtype", [(0, torch.float32), (1, torch.float32), (0, torch.float64)])
def test_concat_dataset_mixes_native_and_python_samples(root, workers, dtype):
    evaluation = v1.Compose([v1.Resize(44), v1.CenterCrop(40), v1.ToTensor()])
    parts = [ImageFolder(root, training_transform()), Other(dtype), Subset(ImageFolder(root, evaluation), [7, -1, 2])]
    stats = same_as_python(Subset(ConcatDataset(parts), range(20)), num_workers=workers, batch_size=10)
    assert (stats["samples"], stats["python_samples"]) == (15, 5) and "Other" in stats["reason"]


@pytest.mark.parametrize("workers", [0, 1])
def test_reused_buffer_is_copied_before_next_sample_is_read(root, workers):
    class OneBuffer(torch.utils.data.Dataset):
        """A dataset that reuses the same tensor for every sample."""

        image = torch.zeros(3, 64, 64)

        def __len__(self):
            return 3

        def __getitem__(self, row):
            return self.image.fill_(row), 100 + row

    dataset = ConcatDataset([OneBuffer(), ImageFolder(root, training_transform(size=64))])
    with DataLoader(dataset, 4, sampler=[0, 3, 1, 2], num_workers=workers) as loader:
        ((images, targets),) = loader
        assert loader.stats()["native"]["samples"] == 1
    assert targets.tolist() == [100, 0, 101, 102]
    assert [images[k].unique().tolist() for k in (0, 2, 3)] == [[0], [1], [2]]


def test_concat_dataset_with_different_image_sizes(root):
    parts = [
        ImageFolder(root, training_transform()),
        ImageFolder(root, training_transform(noisy, size=33)),
        ImageFolder(root, v1.RandomCrop(20)),
    ]
    assert same_as_python(ConcatDataset(parts), collate_fn=collate_with_draws)["samples"] == 3 * ROWS


@pytest.mark.parametrize("workers", [0, 1])
def test_unsupported_files_fall_back_to_python(tmp_path, workers):
    make_random_image(1, (60, 60)).save(write_folder(tmp_path) / "0" / "other.png", "PCX")
    dataset = ImageFolder(tmp_path, training_transform(), with_draws)
    stats = same_as_python(dataset, num_workers=workers)
    assert (stats["samples"], stats["python_samples"]) == (ROWS, 1) and "other.png" in stats["refused"]

    Path(dataset.samples[1][0]).write_bytes(b"no image")
    Path(dataset.samples[5][0]).unlink()
    batches = iter(DataLoader(dataset, 4, num_workers=workers))
    with pytest.raises(Image.UnidentifiedImageError):
        next(batches)
    with pytest.raises(FileNotFoundError):
        next(batches)
    assert len(next(batches)[0]) == 4


def test_relative_non_utf8_paths_resolve_after_chdir(tmp_path, monkeypatch):
    name = os.fsdecode(b"caf\xe9")
    write_folder(tmp_path / "a" / name)
    write_folder(tmp_path / "b" / name, lambda number: (50, 50))
    monkeypatch.chdir(tmp_path / "a")
    dataset = ImageFolder(name, v1.Compose([v1.Resize((9, 9)), v1.ToTensor()]))
    dataset.samples[4] = Path(dataset.samples[4][0]), 0
    loader = DataLoader(dataset, 4)
    batches = iter(loader)
    next(batches)
    monkeypatch.chdir(tmp_path / "b")
    assert torch.equal(next(batches)[0][0], dataset[4][0]) and loader.stats()["native"]["samples"] == 8


def test_dataset_changes_take_effect_mid_epoch(root):
    def run():
        dataset = ImageFolder(root, training_transform())
        batches = iter(make_shuffled_loader(dataset, 2))
        got = [next(batches)]
        dataset.transform.transforms[0].size = 24, 24
        got.append(next(batches))
        dataset.transform.transforms.append(noisy)
        got.append(next(batches))
        dataset.samples = dataset.samples[::-1]
        dataset.target_transform = with_draws
        return to_bitwise_comparable(got + list(batches))

    assert run() == call_without_native(run)


def set_per_worker_crop_size(worker):
    torch.utils.data.get_worker_info().dataset.transform = training_transform(size=20 + worker)


def test_worker_init_fn_can_replace_the_transform(root):
    stats = same_as_python(
        ImageFolder(root, training_transform()),
        2,
        num_workers=2,
        persistent_workers=True,
        worker_init_fn=set_per_worker_crop_size,
    )
    assert stats["samples"] == 2 * ROWS


def test_monkeypatch_between_epochs_disables_native_path(root, monkeypatch):
    loader = make_shuffled_loader(ImageFolder(root, training_transform()))
    list(loader)
    monkeypatch.setattr(v1.functional, "normalize", lambda tensor, *rest: tensor * 0)
    assert not any(images.any() for images, _ in loader)
    stats = loader.stats()
    assert (stats["native"]["samples"], stats["native"]["python_samples"], stats["native"]["transforms"]) == (
        ROWS,
        ROWS,
        [],
    )
    assert "normalize is patched" in stats["native"]["reason"] and "normalize is patched" in stats["advice"]


def test_runner_rechecks_monkeypatches_when_epoch_restarts(monkeypatch):
    runner = NativeRunner(Settings("", 1, 1, {}), None, 1)
    runner.note_batch(0, 0)
    assert runner.obstacle() == ""
    monkeypatch.setattr(v1.functional, "normalize", lambda tensor, *rest: tensor * 0)
    assert not runner.note_batch(0, 1)
    assert runner.note_batch(0, 1)
    assert "normalize is patched" in runner.obstacle()


def test_stats_report_unsupported_image_folder_subclass(root):
    class Mine(ImageFolder):
        """An ImageFolder subclass that overrides __getitem__."""

        def __getitem__(self, row):
            return super().__getitem__(row)[0], row

    stats = same_as_python(Mine(root, training_transform()))
    assert stats["transforms"] == [] and "Mine is a subclass of ImageFolder" in stats["reason"]


def with_extra_rng_call(flip):
    return lambda image: [torch.rand(1), flip(image)][1]


@pytest.mark.parametrize(
    "change, why, workers",
    [
        (lambda flip: lambda image: image, "pixel values differ", 0),
        (lambda flip: lambda image: flip(image).point(lambda value: value + 3), "pixel values differ", 2),
        (with_extra_rng_call, "different random numbers", 0),
        (lambda flip: lambda image: [random.random(), flip(image)][1], "different random numbers", 1),
    ],
)
def test_changed_torchvision_behavior_falls_back_to_python(root, monkeypatch, change, why, workers):
    monkeypatch.setattr(v1.functional, "hflip", change(v1.functional.hflip))
    monkeypatch.setattr(stock, "changed", lambda: "")  # simulate a torchvision release with this behavior
    with pytest.warns(UserWarning, match=f"RandomHorizontalFlip.*{why}") as given:
        stats = same_as_python(ImageFolder(root, training_transform()), 2, num_workers=workers)
    assert len([each for each in given if why in str(each.message)]) == 1
    assert stats["samples"] == 0 and why in stats["reason"]


def test_unverifiable_pipeline_silently_falls_back_to_python(root):
    loader = make_shuffled_loader(ImageFolder(root, v1.Compose([v1.Resize(20), v1.RandomCrop(64)])))
    with pytest.raises(ValueError, match="crop size"):
        next(iter(loader))
    assert "failed on every test image" in loader.stats()["native"]["reason"]


def test_native_self_check_is_not_repeated_in_later_epochs(root, monkeypatch):
    loader = make_shuffled_loader(ImageFolder(root, training_transform()), num_workers=2)
    list(loader)
    monkeypatch.setattr(check, "compare", None)
    list(loader)
    assert loader.stats()["native"]["samples"] == 2 * ROWS


def test_loading_batches_leaves_global_rng_state_unchanged(root):
    batches = iter(make_shuffled_loader(ImageFolder(root, training_transform(noisy))))
    before = get_states()
    list(batches)
    assert get_states() == before


def test_missing_executable_falls_back_to_python(root, monkeypatch):
    monkeypatch.setenv("SHARDFEED_COMMAND", str(root / "missing"))
    assert "was not found" in same_as_python(ImageFolder(root, training_transform()))["reason"]


def test_wrong_executable_warns_and_falls_back_to_python(root, monkeypatch):
    monkeypatch.setenv("SHARDFEED_COMMAND", "/bin/false")
    with pytest.warns(UserWarning, match="run in Python.*/bin/false. The executable is corrupt or is not shardfeed"):
        assert same_as_python(ImageFolder(root, training_transform()))["samples"] == 0


def test_repeatedly_exiting_executable_falls_back_to_python(root, monkeypatch, command, tmp_path):
    script = tmp_path / "ends"
    script.write_text(f'#!/bin/sh\n[ "$1" = --version ] && exec "{command}" --version\n')
    script.chmod(0o755)
    monkeypatch.setenv("SHARDFEED_COMMAND", str(script))
    with pytest.warns(UserWarning, match="exited twice"):
        assert same_as_python(ImageFolder(root, training_transform()))["samples"] == 0


def test_killed_go_process_is_restarted(root):
    loader = make_shuffled_loader(ImageFolder(root, training_transform()))
    others, got = engine_pids(), []
    for batch in loader:
        got.append(batch)
        (engine,) = set(engine_pids()) - set(others)
        os.kill(engine, signal.SIGKILL)
    assert (
        to_bitwise_comparable(got) == to_bitwise_comparable(list(make_shuffled_loader(loader.dataset)))
        and loader.stats()["native"]["samples"] == ROWS
    )


def test_go_process_exits_when_its_worker_is_killed(root):
    batches = iter(make_shuffled_loader(ImageFolder(root, training_transform()), 1, num_workers=1))
    next(batches)
    worker = batches._workers[0].pid
    (engine,) = engine_pids(worker)
    with open(pidfd_open(engine), "rb", 0) as ended:
        os.kill(worker, signal.SIGKILL)
        assert select.select([ended], [], [], 60)[0]
    with pytest.raises(RuntimeError, match="exited unexpectedly"):
        list(batches)


def test_ctrl_c_stops_go_process_before_buffers_are_reused(root, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    dataset, others = ImageFolder(root, training_transform()), engine_pids()
    batches = iter(make_shuffled_loader(dataset))
    first = next(batches)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr("shardfeed._feed.calls.receive_exactly", interrupt)
        next(batches)
    assert engine_pids() == others
    assert to_bitwise_comparable([first, *batches]) == to_bitwise_comparable(list(make_shuffled_loader(dataset)))


def test_iteration_leaks_no_processes_or_file_descriptors(root):
    dataset = ImageFolder(root, training_transform())
    gc.collect()
    before = engine_pids(), len(os.listdir("/proc/self/fd"))
    ended = iter(make_shuffled_loader(dataset))
    assert len(list(ended)) == 3
    next(iter(make_shuffled_loader(dataset)))
    assert (engine_pids(), len(os.listdir("/proc/self/fd"))) == before

    batches = iter(make_shuffled_loader(dataset, num_workers=1))
    next(batches)
    (engine,) = engine_pids(batches._workers[0].pid)
    del batches
    assert not os.path.exists(f"/proc/{engine}")


def test_forked_child_continues_iterating_independently(root):
    dataset = ImageFolder(root, training_transform())
    want = to_bitwise_comparable(list(make_shuffled_loader(dataset)))
    loader = make_shuffled_loader(dataset)
    batches = iter(loader)
    first = next(batches)
    if (child := os.fork()) == 0:
        try:
            torch.set_num_threads(1)
            os._exit(
                0
                if to_bitwise_comparable([first, *batches]) == want and loader.stats()["native"]["samples"] == ROWS
                else 1
            )
        finally:
            os._exit(2)
    rest = list(batches)
    assert os.waitpid(child, 0)[1] == 0 and to_bitwise_comparable([first, *rest]) == want


def test_stats_count_tensor_dataset_samples_as_native():
    loader = DataLoader(TensorDataset(torch.arange(10)), 4)
    list(loader)
    assert loader.stats()["native"]["samples"] == 10 and "10 samples were processed natively" in str(loader.stats())
    assert loader.stats()["gather"] > loader.stats()["user_code"] == 0
    assert DataLoader(range(3)).stats()["native"] is None


PROGRAM = """
import json, os, pickle, signal, sys, torch
from torchvision import datasets, transforms as v1
from shardfeed import DataLoader

def loader(**options):
    steps = [v1.RandomResizedCrop(40), v1.RandAugment(), v1.ColorJitter(0.4, 0.4, 0.4, 0.1)]
    steps += [v1.ToTensor(), v1.RandomErasing(0.5)]
    dataset = datasets.ImageFolder(sys.argv[1], v1.Compose(steps))
    return DataLoader(dataset, 2, shuffle=True, generator=torch.Generator().manual_seed(1), **options)

if __name__ == "__main__":
    stock = torch.utils.data.DataLoader(loader().dataset, 4)
    list(stock)
    killed = loader(num_workers=1, multiprocessing_context="forkserver")
    batches = iter(killed)
    seen = [next(batches)[0].numpy() for _ in range(2)]
    with open(sys.argv[2], "wb") as file:
        pickle.dump((seen, killed.state_dict(), killed.stats()["native"]), file)
    os.kill(os.getpid(), signal.SIGKILL)
"""


def test_killed_run_resumes_with_identical_batches(root, tmp_path, monkeypatch):
    """A program that is killed under `python -m shardfeed` resumes from its saved state bit for bit."""
    (tmp_path / "train.py").write_text(PROGRAM, encoding="utf-8")
    command = [sys.executable, "-m", "shardfeed", tmp_path / "train.py", root, tmp_path / "saved"]
    # subprocess.run waits for the pipes to close, so it also waits for the worker and its Go process to exit.
    done = subprocess.run(
        command, env={**os.environ, "SHARDFEED_STATS": "1"}, capture_output=True, text=True, timeout=200
    )
    assert done.returncode == -signal.SIGKILL, done.stderr
    assert f"RandomErasing ran natively for {ROWS} samples" in done.stderr
    seen, state, stats = pickle.loads((tmp_path / "saved").read_bytes())
    assert stats["samples"] == 4

    program = {"__name__": "train"}
    monkeypatch.setattr(sys, "argv", ["train.py", root])
    exec(PROGRAM, program)
    resumed = program["loader"]()
    resumed.load_state_dict(json.loads(json.dumps(state)))
    got = [torch.from_numpy(images) for images in seen] + [images for images, _ in resumed]
    assert resumed.stats()["native"]["samples"] == ROWS - 4
    assert to_bitwise_comparable(got) == to_bitwise_comparable([images for images, _ in program["loader"]()])


def test_resnet_outputs_agree_on_native_and_python_batches(tmp_path):
    timm = pytest.importorskip("timm")
    hub = pytest.importorskip("huggingface_hub")
    weights = hub.try_to_load_from_cache("timm/resnet18.a1_in1k", "model.safetensors")
    if not weights and not os.environ.get("CI"):
        pytest.skip("timm/resnet18.a1_in1k isn't in Hugging Face's cache: .ci/run fetches it")
    model = timm.create_model("resnet18.a1_in1k", checkpoint_path=weights or "missing").eval()
    transform = v1.Compose(
        [v1.Resize(235, v1.InterpolationMode.BICUBIC), v1.CenterCrop(224), v1.ToTensor(), v1.Normalize(*NORMALIZE)]
    )
    write_folder(tmp_path, lambda number: (500 - 20 * number, 375), "jpg")
    loader = DataLoader(Subset(ImageFolder(tmp_path, transform), range(4)), 4)
    with torch.no_grad():
        ours, theirs = model(next(iter(loader))[0]), call_without_native(lambda: model(next(iter(loader))[0]))
    assert loader.stats()["native"]["samples"] == 4
    assert torch.cosine_similarity(ours, theirs).min() >= 0.999
    assert torch.cosine_similarity(ours, theirs.roll(1, 0)).max() < 0.9999  # the model distinguishes the images


@pytest.mark.parametrize("options", [{}, {"collate_fn": lambda samples: samples[0]}], ids=["stacked", "samples"])
def test_batch_uses_private_memory_without_workers(root, options):
    gc.collect()
    descriptors = len(os.listdir("/proc/self/fd"))
    loader = make_shuffled_loader(ImageFolder(root, training_transform()), **options)
    images = next(iter(loader))[0]
    assert loader.stats()["native"]["samples"] == 4
    del loader
    assert len(os.listdir("/proc/self/fd")) == descriptors
    before = images.clone()
    if (child := os.fork()) == 0:
        images.numpy(force=True)[...] = 0
        os._exit(0)
    os.waitpid(child, 0)
    assert torch.equal(images, before)
    if not options:
        assert len(images.resize_(8, *images.shape[1:])) == 8


@pytest.mark.parametrize("weights", ["ResNet50_Weights.IMAGENET1K_V2", "EfficientNet_B0_Weights.IMAGENET1K_V1"])
def test_pretrained_weights_preset_runs_natively(root, weights):
    from torchvision.models import get_weight

    stats = same_as_python(ImageFolder(root, get_weight(weights).transforms()))
    assert (stats["samples"], stats["transforms"], stats["reason"]) == (ROWS, ["ImageClassification"], "")


def test_cpu_autocast_disables_native_transforms(root):
    with torch.autocast("cpu"):
        assert same_as_python(ImageFolder(root, training_transform()))["reason"] == "CPU autocast is enabled"


def test_native_self_check_runs_once_per_crop_size(root, monkeypatch):
    compared, compare = [], check.compare
    monkeypatch.setattr(
        check, "compare", lambda plan, engine: compared.append(plan.shape.Height) or compare(plan, engine)
    )
    dataset = ImageFolder(root, training_transform())
    loader = make_shuffled_loader(dataset)
    for size in 40, 32, 40:
        dataset.transform.transforms[0].size = (size, size)
        next(iter(loader))
    assert compared == [40, 32]


def test_width_and_height_may_swap_between_batches(tmp_path):
    write_folder(tmp_path, size=lambda number: (30, 40) if number % 4 else (40, 30))
    stats = same_as_python(ImageFolder(tmp_path, v1.ToTensor()), batch_size=1)
    assert stats["samples"] == ROWS


def test_unsupported_torch_version_falls_back_to_python(root, monkeypatch):
    monkeypatch.delattr(torch._C, "_len_torch_dispatch_stack")
    with pytest.warns(UserWarning, match="With Pillow .*, torch .*cannot check"):
        assert "cannot check" in same_as_python(ImageFolder(root, training_transform()))["reason"]


class Lazy:
    """A transform that initializes itself lazily, on the first call."""

    def __init__(self):
        self.function = self.first

    def __call__(self, image):
        return self.function(image)

    def first(self, image):
        self.function = torch.neg
        return image


def make_self_modifying_pipeline():
    """Return two transforms, the first of which reconfigures the second for each image."""
    inner = v1.Compose([v1.ToTensor()])

    def pick(image):
        inner.transforms = [v1.RandomVerticalFlip(float(image.getpixel((0, 0))[0] % 2)), v1.ToTensor()]
        return image

    return [pick, inner]


class Configured:
    """A transform whose __getattr__ raises KeyError instead of AttributeError."""

    def __getattr__(self, name):
        raise KeyError(name)

    def __call__(self, image):
        return -image


@pytest.mark.parametrize(
    "rest",
    [lambda: [v1.ToTensor(), Lazy()], make_self_modifying_pipeline, lambda: [v1.ToTensor(), Configured()]],
    ids=["lazy", "switching", "getattr"],
)
def test_dynamic_custom_transforms_behave_as_in_python(root, rest):
    loader, oracle = (
        make_shuffled_loader(ImageFolder(root, v1.Compose([v1.Resize((8, 8)), *rest()]))) for _ in range(2)
    )
    assert to_bitwise_comparable(list(loader)) == call_without_native(lambda: to_bitwise_comparable(list(oracle)))
    assert loader.stats()["native"]["samples"] == ROWS


def test_custom_transform_receives_dpi_metadata(tmp_path):
    (tmp_path / "a").mkdir()
    make_random_image(0, (40, 40)).save(tmp_path / "a" / "0.jpg", dpi=(300, 300))
    loader = make_shuffled_loader(
        ImageFolder(tmp_path, v1.Compose([v1.CenterCrop(32), lambda image: image.info["dpi"][0]]))
    )
    assert next(iter(loader))[0].tolist() == [300]
