"""Measures a training step of torchvision's ResNet-18 on one thread, in the faster of two memory formats."""

import argparse
from collections.abc import Callable
from functools import partial
from importlib.metadata import version

import torch
import torchvision

from recipes.meter import timed
from settings import best


def start(args: argparse.Namespace, answer: Callable[..., None]) -> Callable[[int], float]:
    torch.set_num_threads(1)
    height, width = map(int, args.size.split(","))

    def begin(memory_format: torch.memory_format) -> tuple[Callable[[int], float], Callable[[], None]]:
        torch.manual_seed(0)
        net = torchvision.models.resnet18().to(memory_format=memory_format)
        optimizer = torch.optim.SGD(net.parameters(), lr=0.001, momentum=0.9, fused=True)
        pixels = torch.randint(256, (args.batch, 3, height, width), dtype=torch.uint8)
        pixels = pixels.contiguous(memory_format=memory_format)
        labels = torch.arange(args.batch)

        def step() -> None:
            optimizer.zero_grad()
            torch.nn.functional.cross_entropy(net(pixels / 255), labels).backward()  # type: ignore[no-untyped-call]
            optimizer.step()

        step()  # The first step allocates memory and generates the convolution kernels.
        return partial(timed, step), lambda: None

    settings = {
        "channels first": {"memory_format": torch.contiguous_format},
        "channels last": {"memory_format": torch.channels_last},
    }
    setting, name, seconds = best(begin, settings, seconds=2)
    run, _ = begin(**setting)
    answer(peer="torch", version=version("torch"), setting=name, seconds=seconds, digest="")
    return run
