"""Recipes that compare training steps, copies and whole training loops on one GPU with PyTorch.

cmd/shardfeed/internal/bench/gpu.go has the Go side of each task. The same code times Go and PyTorch.

The clock is read only when the GPU has finished its work. The first steps, which select algorithms and capture graphs,
aren't timed, and the batches that were prefetched during them are discarded. A resident batch stays in GPU memory, so
it shows the speed without any loading.
"""

import itertools
import json
import multiprocessing
import os
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from dataclasses import asdict, dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import Any, Protocol

from .images import image_label_pairs
from .meter import Meter, consume, epochs, timed
from .photos import MEAN, SIZE, STD, write_images
from .recipe import CORES, Figure, Job, Recipe, System, Turn, require, shardfeed_system
from .store import cached_on_disk

DEVICE = "cuda"  # the tests replace it with "cpu"
WARM_STEPS = 5  # the first step allocates memory and selects algorithms, and Go captures CUDA graphs in the second


@dataclass(frozen=True)
class Task:
    """A loop to measure."""

    model: str  # "mlp", "resnet18" or "resnet34"; if empty, a step only copies a batch to the device
    rows: int  # the batch size
    shape: tuple[int, ...]  # the shape of a row
    classes: int = 1
    tuned: bool = False  # whether to use bfloat16, and in PyTorch also the other settings in torch_trainer
    folder: str = ""  # a directory of image files; if empty, every step uses the same random batch


class Work(Protocol):
    def __call__(self, steps: int, skip: int = 0) -> None:
        """Discard skip batches, make the steps, and return once the device has finished them."""


Tasks = Callable[[Job], dict[str, Task]]  # returns the tasks of a system, keyed by the names of their figures
Batches = Callable[[Task], Iterator[Any]]  # returns endless pairs of images and labels on the device


@cache
def find_missing_gpu() -> dict[str, str]:
    """Return the reason to skip the recipes, or an empty dict if PyTorch can use a GPU."""
    import torch

    # A process can't use CUDA if it was forked from one that has initialized the driver, so ask in a child.
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as child:
        if child.submit(torch.cuda.is_available).result():
            return {}
    return {"a GPU": "PyTorch finds no CUDA device; if there is one, set --python to a Python whose PyTorch has CUDA"}


# The tasks


def image_shape(job: Job) -> tuple[int, ...]:
    side = job.size(SIZE, 32)
    return 3, side, side


def step_tasks(job: Job, tuned: bool) -> dict[str, Task]:
    return {
        "ResNet-18, 256 images of 224×224": Task("resnet18", job.size(256, 2), image_shape(job), 1000, tuned),
        "ResNet-34, 16 images of 224×224": Task("resnet34", job.size(16, 2), image_shape(job), 5, tuned),
        "ResNet-18, 128 images of 32×32": Task("resnet18", job.size(128, 2), (3, 32, 32), 10, tuned),
        "MLP, 128 rows": Task("mlp", job.size(128, 2), (784,), 10, tuned),
    }


def copy_tasks(job: Job) -> dict[str, Task]:
    sizes = {"256 KiB": 256 << 10, "4 MiB": 4 << 20, "64 MiB": 64 << 20}
    return {name: Task("", 1, (job.size(size, size >> 10),)) for name, size in sizes.items()}


@cached_on_disk
def linked_photos(job: Job, folder: Path) -> None:
    """Write a few JPEG files with many hard links to each, so that a turn rarely includes the start of an epoch."""
    write_images(folder, job.size(256, 16), "jpg", quality=90)
    for file in sorted(folder.glob("*/*.jpg")):
        for number in range(1, job.size(400, 2)):
            os.link(file, file.with_stem(f"{file.stem}-{number:03}"))


def resident_task(job: Job) -> dict[str, Task]:
    return {"": Task("resnet18", job.size(256, 2), image_shape(job), 1000, tuned=True)}


def jpeg_task(job: Job) -> dict[str, Task]:
    return {"": replace(resident_task(job)[""], folder=str(linked_photos(job)))}


# Timing


def measure_task(job: Job, task: Task, work: Work) -> Iterator[Figure]:
    """Warm up work, and then repeatedly time it for job.seconds."""
    work(WARM_STEPS)
    burst = 1  # the steps between two waits for the device
    if task.folder:
        work(0, skip=2 * CORES + 8)  # batches that were prefetched during the warm-up would inflate the result
        burst = CORES  # the workers finish their batches at about the same time
    while timed(partial(work, burst), 1) < job.seconds / 10:  # makes the cost of a wait negligible
        burst *= 2
    amount, unit = (task.rows, "samples/s") if task.model else (task.shape[0] / 1e9, "GB/s")
    while True:
        work(burst)  # the process was suspended, and the GPU may have lowered its clock
        meter = Meter()
        steps = burst * consume(map(work, itertools.repeat(burst)), job.seconds)
        yield Figure(steps * amount / meter.seconds(), unit)


def measure_tasks(job: Job, tasks: dict[str, Task], prepare: Callable[[Task], Work]) -> Iterator[Turn]:
    figures = {name: measure_task(job, task, prepare(task)) for name, task in tasks.items()}
    while True:
        yield {name: next(series) for name, series in figures.items()}


def measure_go(tasks: Tasks, job: Job) -> Iterator[Turn]:
    command = [os.environ.get("SHARDFEED_COMMAND", "shardfeed"), "bench", "--gpu-requests"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as go:

        def work(task: Task, steps: int, skip: int = 0) -> None:
            assert go.stdin and go.stdout
            request = {"task": asdict(task), "cpu": DEVICE == "cpu", "skip": skip, "steps": steps}
            print(json.dumps(request), file=go.stdin, flush=True)
            reply = go.stdout.readline()
            if error := json.loads(reply) if reply else f"The Go program exited with status {go.wait()}.":
                raise RuntimeError(error)

        yield from measure_tasks(job, tasks(job), lambda task: partial(work, task))


def measure_torch(tasks: Tasks, prepare: Callable[[Task], Work], job: Job) -> Iterator[Turn]:
    return measure_tasks(job, tasks(job), prepare)


# PyTorch


def synchronize() -> None:
    import torch

    torch.get_device_module(DEVICE).synchronize()


def torch_copier(task: Task) -> Work:
    import torch

    host = torch.ones(task.shape, dtype=torch.uint8, pin_memory=DEVICE == "cuda")
    target = torch.empty_like(host, device=DEVICE)

    def work(steps: int, skip: int = 0) -> None:
        for _ in range(steps):
            target.copy_(host, non_blocking=True)
        synchronize()

    return work


def with_best_layout(task: Task, images: Any) -> Any:
    import torch

    return images.contiguous(memory_format=torch.channels_last) if task.tuned and images.ndim == 4 else images


def torch_trainer(load: Batches, task: Task, reads_loss: bool = False) -> Work:
    """Return the usual training loop. With reads_loss, each step waits for its loss, as a step in Go does."""
    import torch
    import torchvision
    from torch import nn

    torch.backends.cudnn.benchmark = task.tuned
    net: Any
    if task.model == "mlp":
        net = nn.Sequential(nn.Linear(task.shape[0], 512), nn.ReLU(), nn.Linear(512, task.classes))
    else:
        net = torchvision.models.get_model(task.model, num_classes=task.classes)
    net.to(DEVICE, memory_format=torch.channels_last if task.tuned else torch.preserve_format)
    optimizer = torch.optim.SGD(net.parameters(), 0.01, momentum=0.9, fused=task.tuned or None)
    precision = partial(torch.autocast, DEVICE, torch.bfloat16) if task.tuned else nullcontext
    batches = load(task)

    def work(steps: int, skip: int = 0) -> None:
        for images, _ in itertools.islice(batches, skip):
            require(images.shape == (task.rows, *task.shape), f"a batch has the shape {images.shape}")
        for images, labels in itertools.islice(batches, steps):
            images = with_best_layout(task, images)
            optimizer.zero_grad()
            with precision():
                loss = nn.functional.cross_entropy(net(images / 255 if images.dtype == torch.uint8 else images), labels)
            torch.autograd.backward(loss)
            optimizer.step()
            if reads_loss:
                loss.item()
        synchronize()

    return work


def resident_batches(task: Task, as_bytes: bool) -> Iterator[Any]:
    import torch

    pixels = torch.randint(256, (task.rows, *task.shape), dtype=torch.uint8, device=DEVICE)
    labels = torch.arange(task.rows, device=DEVICE) % task.classes
    return itertools.repeat((with_best_layout(task, pixels if as_bytes else pixels / 255), labels))


def loader_batches(task: Task) -> Iterator[Any]:
    import shardfeed

    side = task.shape[-1]
    images = shardfeed.Images(side, crop="random", flip=True, layout="chw", dtype="float32", mean=MEAN, std=STD)
    loader = shardfeed.Loader(task.folder, task.rows, images=images, drop_last=True, device=DEVICE)
    return image_label_pairs(epochs(loader))


def dataloader_batches(task: Task, as_bytes: bool) -> Iterator[Any]:
    from torch.utils.data import DataLoader
    from torchvision import datasets, transforms

    crop = [transforms.RandomResizedCrop(task.shape[-1]), transforms.RandomHorizontalFlip()]
    finish = [transforms.PILToTensor()] if as_bytes else [transforms.ToTensor(), transforms.Normalize(MEAN, STD)]
    loader = DataLoader(
        datasets.ImageFolder(task.folder, transforms.Compose(crop + finish)),
        task.rows,
        shuffle=True,
        drop_last=True,
        num_workers=CORES,
        persistent_workers=True,
        pin_memory=DEVICE == "cuda",
    )
    return ([tensor.to(DEVICE, non_blocking=True) for tensor in batch] for batch in epochs(loader))


# The recipes


def go_system(name: str, tasks: Tasks) -> System:
    return System(name, "shardfeed", partial(measure_go, tasks))


def torch_system(name: str, tasks: Tasks, load: Batches, reads_loss: bool = False) -> System:
    return System(name, "torch", partial(measure_torch, tasks, partial(torch_trainer, load, reads_loss=reads_loss)))


def step_systems(tuned: bool) -> list[System]:
    tasks, load = partial(step_tasks, tuned=tuned), partial(resident_batches, as_bytes=True)
    return [go_system("shardfeed", tasks), torch_system("PyTorch", tasks, load, reads_loss=True)]


gpu_recipe = partial(Recipe, needs=("torch", "torchvision"), find_missing_hardware=find_missing_gpu)
RECIPES = [
    gpu_recipe("gpu-steps", "a training step in Go, with default settings", step_systems(tuned=False)),
    gpu_recipe("gpu-steps-bfloat16", "a training step in Go, in bfloat16", step_systems(tuned=True)),
    gpu_recipe(
        "gpu-feeder",
        "the Feeder's copies to a GPU",
        [
            go_system("shardfeed", copy_tasks),
            System("plain copy", "torch", partial(measure_torch, copy_tasks, torch_copier)),
        ],
    ),
    gpu_recipe(
        "gpu-jpeg-go",
        "JPEG files to ResNet-18's gradients, in Go",
        [
            go_system("shardfeed", jpeg_task),
            go_system("resident batch", resident_task),
            torch_system("DataLoader", jpeg_task, partial(dataloader_batches, as_bytes=True)),
        ],
        linked_photos,
    ),
    gpu_recipe(
        "gpu-jpeg-python",
        "JPEG files to ResNet-18's gradients, in Python",
        [
            shardfeed_system(partial(measure_torch, jpeg_task, partial(torch_trainer, loader_batches))),
            torch_system("resident batch", resident_task, partial(resident_batches, as_bytes=False)),
            torch_system("DataLoader", jpeg_task, partial(dataloader_batches, as_bytes=False)),
        ],
        linked_photos,
    ),
]
