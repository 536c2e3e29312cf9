"""Tests of DataLoader's native ImageFolder path, compared with the same loader under SHARDFEED_NATIVE=0."""

import ctypes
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
    engines,
    exact,
    in_python,
    make,
    picture,
    same_as_python,
    training,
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


def draws():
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
    return image + sum(draws()[:4])


def with_draws(target):
    """Return the target together with random numbers that reveal the global RNG states."""
    return target, draws()


def collate_with_draws(samples):
    """Return the samples together with random numbers that reveal the global RNG states."""
    return samples, draws()


@pytest.mark.parametrize(
    "options", [{}, {"num_workers": 2}, {"batch_size": None}, {"batch_size": None, "num_workers": 1}, {"batch_size": 5}]
)
def test_whole_recipe(root, options):
    stats = same_as_python(ImageFolder(root, training()), **options)
    names = ["RandomResizedCrop", "RandomHorizontalFlip", "ToTensor", "Normalize"]
    assert stats == {"samples": ROWS, "python_samples": 0, "transforms": names, "reason": "", "refused": ""}


@pytest.mark.parametrize("last", [v2.ToDtype(torch.float32, scale=True), v2.ToPureTensor()])
@pytest.mark.parametrize("size", [4, None])
def test_types_and_strides_of_version_2(root, last, size):
    transform = v2.Compose([v2.RandomResizedCrop(40), v2.ToImage(), last])
    assert same_as_python(ImageFolder(root, transform), batch_size=size)["samples"] == ROWS


@pytest.mark.parametrize("options", [{}, {"num_workers": 1}, {"batch_size": None}, {"collate_fn": collate_with_draws}])
@pytest.mark.parametrize("rest", [[], [noisy]])
def test_python_goes_on_with_the_same_generators(root, rest, options):
    stats = same_as_python(ImageFolder(root, training(v1.RandomErasing(0.8), *rest), with_draws), **options)
    assert stats["samples"] == ROWS and ("noisy" in stats["reason"]) == bool(rest)


def test_python_goes_on_after_noise(root):
    """After native RandomErasing with noise, Python code gets the same random numbers as in a Python run.

    The noise consumes thousands of RNG outputs. Its last bits may differ, so the images are compared
    approximately.
    """
    dataset = ImageFolder(root, training(v1.RandomErasing(0.8, value="random")), with_draws)
    loader = make(dataset, ROWS)
    (ours,), (theirs,) = list(loader), in_python(lambda: list(make(dataset, ROWS)))
    assert torch.allclose(ours[0], theirs[0], atol=1e-4) and exact(ours[1]) == exact(theirs[1])
    assert loader.stats()["native"]["samples"] == ROWS


def test_go_names_what_it_cant_run(root):
    stats = same_as_python(ImageFolder(root, training(v1.Resize(20))))
    assert stats["samples"] == ROWS and stats["reason"].startswith(
        "Resize: the image has already been converted to floats, but the operation requires 8-bit pixels"
    )


def test_sizes_differ_before_the_rest(root):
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


def test_sizes_that_depend_on_the_files(tmp_path):
    """An image with a different size raises PyTorch's collation error, even after batches of uniform size.

    After a uniform batch, the native code writes the next batch in place, so it must detect the size change.
    """
    dataset = ImageFolder(write_folder(tmp_path, lambda number: (50, 40 + (number == 11))), v1.ToTensor())
    batches = iter(DataLoader(dataset, 4))
    for first in 0, 4:
        assert exact(next(batches)[0]) == exact(torch.stack([dataset[row][0] for row in range(first, first + 4)]))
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
def test_concatenation(root, workers, dtype):
    evaluation = v1.Compose([v1.Resize(44), v1.CenterCrop(40), v1.ToTensor()])
    parts = [ImageFolder(root, training()), Other(dtype), Subset(ImageFolder(root, evaluation), [7, -1, 2])]
    stats = same_as_python(Subset(ConcatDataset(parts), range(20)), num_workers=workers, batch_size=10)
    assert (stats["samples"], stats["python_samples"]) == (15, 5) and "Other" in stats["reason"]


@pytest.mark.parametrize("workers", [0, 1])
def test_an_image_from_python_is_copied_before_the_next_is_read(root, workers):
    class OneBuffer(torch.utils.data.Dataset):
        """A dataset that reuses the same tensor for every sample."""

        image = torch.zeros(3, 64, 64)

        def __len__(self):
            return 3

        def __getitem__(self, row):
            return self.image.fill_(row), 100 + row

    dataset = ConcatDataset([OneBuffer(), ImageFolder(root, training(size=64))])
    with DataLoader(dataset, 4, sampler=[0, 3, 1, 2], num_workers=workers) as loader:
        ((images, targets),) = loader
        assert loader.stats()["native"]["samples"] == 1
    assert targets.tolist() == [100, 0, 101, 102]
    assert [images[k].unique().tolist() for k in (0, 2, 3)] == [[0], [1], [2]]


def test_concatenation_of_several_sizes(root):
    parts = [
        ImageFolder(root, training()),
        ImageFolder(root, training(noisy, size=33)),
        ImageFolder(root, v1.RandomCrop(20)),
    ]
    assert same_as_python(ConcatDataset(parts), collate_fn=collate_with_draws)["samples"] == 3 * ROWS


@pytest.mark.parametrize("workers", [0, 1])
def test_python_gets_the_files_that_go_refuses(tmp_path, workers):
    picture(1, (60, 60)).save(write_folder(tmp_path) / "0" / "other.png", "PCX")
    dataset = ImageFolder(tmp_path, training(), with_draws)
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


def test_relative_and_odd_paths(tmp_path, monkeypatch):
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


def test_changes_during_a_pass(root):
    def run():
        dataset = ImageFolder(root, training())
        batches = iter(make(dataset, 2))
        got = [next(batches)]
        dataset.transform.transforms[0].size = 24, 24
        got.append(next(batches))
        dataset.transform.transforms.append(noisy)
        got.append(next(batches))
        dataset.samples = dataset.samples[::-1]
        dataset.target_transform = with_draws
        return exact(got + list(batches))

    assert run() == in_python(run)


def smaller(worker):
    torch.utils.data.get_worker_info().dataset.transform = training(size=20 + worker)


def test_workers_use_their_own_copies(root):
    stats = same_as_python(
        ImageFolder(root, training()), 2, num_workers=2, persistent_workers=True, worker_init_fn=smaller
    )
    assert stats["samples"] == 2 * ROWS


def test_a_patch_between_passes(root, monkeypatch):
    loader = make(ImageFolder(root, training()))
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


def test_a_reader_looks_for_patches_when_an_epoch_repeats(monkeypatch):
    runner = NativeRunner(Settings("", 1, 1, {}), None, 1)
    runner.note_batch(0, 0)
    assert runner.obstacle() == ""
    monkeypatch.setattr(v1.functional, "normalize", lambda tensor, *rest: tensor * 0)
    assert not runner.note_batch(0, 1)
    assert runner.note_batch(0, 1)
    assert "normalize is patched" in runner.obstacle()


def test_a_subclass_is_named(root):
    class Mine(ImageFolder):
        """An ImageFolder subclass that overrides __getitem__."""

        def __getitem__(self, row):
            return super().__getitem__(row)[0], row

    stats = same_as_python(Mine(root, training()))
    assert stats["transforms"] == [] and "Mine is a subclass of ImageFolder" in stats["reason"]


def one_more_draw(flip):
    return lambda image: [torch.rand(1), flip(image)][1]


@pytest.mark.parametrize(
    "change, why, workers",
    [
        (lambda flip: lambda image: image, "pixel values differ", 0),
        (lambda flip: lambda image: flip(image).point(lambda value: value + 3), "pixel values differ", 2),
        (one_more_draw, "different random numbers", 0),
        (lambda flip: lambda image: [random.random(), flip(image)][1], "different random numbers", 1),
    ],
)
def test_another_torchvision_runs_in_python(root, monkeypatch, change, why, workers):
    monkeypatch.setattr(v1.functional, "hflip", change(v1.functional.hflip))
    monkeypatch.setattr(stock, "changed", lambda: "")  # simulate a torchvision release with this behavior
    with pytest.warns(UserWarning, match=f"RandomHorizontalFlip.*{why}") as given:
        stats = same_as_python(ImageFolder(root, training()), 2, num_workers=workers)
    assert len([each for each in given if why in str(each.message)]) == 1
    assert stats["samples"] == 0 and why in stats["reason"]


def test_a_recipe_that_cant_be_compared_runs_in_python_without_a_warning(root):
    loader = make(ImageFolder(root, v1.Compose([v1.Resize(20), v1.RandomCrop(64)])))
    with pytest.raises(ValueError, match="crop size"):
        next(iter(loader))
    assert "failed on every test image" in loader.stats()["native"]["reason"]


def test_later_workers_dont_check_again(root, monkeypatch):
    loader = make(ImageFolder(root, training()), num_workers=2)
    list(loader)
    monkeypatch.setattr(check, "compare", None)
    list(loader)
    assert loader.stats()["native"]["samples"] == 2 * ROWS


def test_the_loops_generators_are_left_alone(root):
    batches = iter(make(ImageFolder(root, training(noisy))))
    before = get_states()
    list(batches)
    assert get_states() == before


def test_without_the_command(root, monkeypatch):
    monkeypatch.setenv("SHARDFEED_COMMAND", str(root / "missing"))
    assert "was not found" in same_as_python(ImageFolder(root, training()))["reason"]


def test_a_command_that_does_not_fit(root, monkeypatch):
    monkeypatch.setenv("SHARDFEED_COMMAND", "/bin/false")
    with pytest.warns(UserWarning, match="run in Python.*/bin/false. The executable is corrupt or is not shardfeed"):
        assert same_as_python(ImageFolder(root, training()))["samples"] == 0


def test_a_command_that_always_ends(root, monkeypatch, command, tmp_path):
    script = tmp_path / "ends"
    script.write_text(f'#!/bin/sh\n[ "$1" = --version ] && exec "{command}" --version\n')
    script.chmod(0o755)
    monkeypatch.setenv("SHARDFEED_COMMAND", str(script))
    with pytest.warns(UserWarning, match="exited twice"):
        assert same_as_python(ImageFolder(root, training()))["samples"] == 0


def test_a_killed_process_starts_again(root):
    loader = make(ImageFolder(root, training()))
    others, got = engines(), []
    for batch in loader:
        got.append(batch)
        (engine,) = set(engines()) - set(others)
        os.kill(engine, signal.SIGKILL)
    assert exact(got) == exact(list(make(loader.dataset))) and loader.stats()["native"]["samples"] == ROWS


PIDFD_OPEN = 434  # The system call number. conda-forge's Python, which .ci/stack may use, lacks os.pidfd_open.


def test_a_killed_worker_takes_its_process_along(root):
    batches = iter(make(ImageFolder(root, training()), 1, num_workers=1))
    next(batches)
    worker = batches._workers[0].pid
    (engine,) = engines(worker)
    with open(ctypes.CDLL(None).syscall(PIDFD_OPEN, engine, 0), "rb", 0) as ended:
        os.kill(worker, signal.SIGKILL)
        assert select.select([ended], [], [], 60)[0]
    with pytest.raises(RuntimeError, match="exited unexpectedly"):
        list(batches)


def test_ctrl_c_ends_the_process_before_its_memory_is_used_again(root, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    dataset, others = ImageFolder(root, training()), engines()
    batches = iter(make(dataset))
    first = next(batches)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr("shardfeed._feed.calls.receive_exactly", interrupt)
        next(batches)
    assert engines() == others
    assert exact([first, *batches]) == exact(list(make(dataset)))


def test_nothing_outlives_a_loop(root):
    dataset = ImageFolder(root, training())
    gc.collect()
    before = engines(), len(os.listdir("/proc/self/fd"))
    ended = iter(make(dataset))
    assert len(list(ended)) == 3
    next(iter(make(dataset)))
    assert (engines(), len(os.listdir("/proc/self/fd"))) == before

    batches = iter(make(dataset, num_workers=1))
    next(batches)
    (engine,) = engines(batches._workers[0].pid)
    del batches
    assert not os.path.exists(f"/proc/{engine}")


def test_a_fork_goes_on_by_itself(root):
    dataset = ImageFolder(root, training())
    want = exact(list(make(dataset)))
    loader = make(dataset)
    batches = iter(loader)
    first = next(batches)
    if (child := os.fork()) == 0:
        try:
            torch.set_num_threads(1)
            os._exit(0 if exact([first, *batches]) == want and loader.stats()["native"]["samples"] == ROWS else 1)
        finally:
            os._exit(2)
    rest = list(batches)
    assert os.waitpid(child, 0)[1] == 0 and exact([first, *rest]) == want


def test_stats_of_a_tensor_dataset():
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


def test_a_killed_run_under_the_launcher_resumes_with_the_same_bits(root, tmp_path, monkeypatch):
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
    assert exact(got) == exact([images for images, _ in program["loader"]()])


def test_a_trained_model_sees_the_same(tmp_path):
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
        ours, theirs = model(next(iter(loader))[0]), in_python(lambda: model(next(iter(loader))[0]))
    assert loader.stats()["native"]["samples"] == 4
    assert torch.cosine_similarity(ours, theirs).min() >= 0.999
    assert torch.cosine_similarity(ours, theirs.roll(1, 0)).max() < 0.9999  # the model distinguishes the images


@pytest.mark.parametrize("options", [{}, {"collate_fn": lambda samples: samples[0]}], ids=["stacked", "samples"])
def test_a_batch_without_workers_is_the_loops_own(root, options):
    gc.collect()
    descriptors = len(os.listdir("/proc/self/fd"))
    loader = make(ImageFolder(root, training()), **options)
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
def test_the_preset_of_pretrained_weights(root, weights):
    from torchvision.models import get_weight

    stats = same_as_python(ImageFolder(root, get_weight(weights).transforms()))
    assert (stats["samples"], stats["transforms"], stats["reason"]) == (ROWS, ["ImageClassification"], "")


def test_autocast_is_followed(root):
    with torch.autocast("cpu"):
        assert same_as_python(ImageFolder(root, training()))["reason"] == "CPU autocast is enabled"


def test_other_arguments_are_compared_again(root, monkeypatch):
    compared, compare = [], check.compare
    monkeypatch.setattr(
        check, "compare", lambda plan, engine: compared.append(plan.shape.Height) or compare(plan, engine)
    )
    dataset = ImageFolder(root, training())
    loader = make(dataset)
    for size in 40, 32, 40:
        dataset.transform.transforms[0].size = (size, size)
        next(iter(loader))
    assert compared == [40, 32]


def test_a_turned_size_does_not_fit_the_rows_of_the_last_batch(tmp_path):
    write_folder(tmp_path, size=lambda number: (30, 40) if number % 4 else (40, 30))
    stats = same_as_python(ImageFolder(tmp_path, v1.ToTensor()), batch_size=1)
    assert stats["samples"] == ROWS


def test_a_version_that_cant_be_checked_runs_in_python(root, monkeypatch):
    monkeypatch.delattr(torch._C, "_len_torch_dispatch_stack")
    with pytest.warns(UserWarning, match="With Pillow .*, torch .*cannot check"):
        assert "cannot check" in same_as_python(ImageFolder(root, training()))["reason"]


class Lazy:
    """A transform that initializes itself lazily, on the first call."""

    def __init__(self):
        self.function = self.first

    def __call__(self, image):
        return self.function(image)

    def first(self, image):
        self.function = torch.neg
        return image


def switching():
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
    [lambda: [v1.ToTensor(), Lazy()], switching, lambda: [v1.ToTensor(), Configured()]],
    ids=["lazy", "switching", "getattr"],
)
def test_the_programs_own_transforms_run_as_they_are(root, rest):
    loader, oracle = (make(ImageFolder(root, v1.Compose([v1.Resize((8, 8)), *rest()]))) for _ in range(2))
    assert exact(list(loader)) == in_python(lambda: exact(list(oracle)))
    assert loader.stats()["native"]["samples"] == ROWS


def test_a_function_gets_the_resolution(tmp_path):
    (tmp_path / "a").mkdir()
    picture(0, (40, 40)).save(tmp_path / "a" / "0.jpg", dpi=(300, 300))
    loader = make(ImageFolder(tmp_path, v1.Compose([v1.CenterCrop(32), lambda image: image.info["dpi"][0]])))
    assert next(iter(loader))[0].tolist() == [300]
