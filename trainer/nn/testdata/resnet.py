"""Makes resnet.json, PyTorch's numbers for residual nets and their layers:

    python resnet.py > resnet.json

With the weights of timm/resnet18.a1_in1k, it makes the file for TestTrainedResNet18:

    python resnet.py model.safetensors > logits.json

A tensor is its float32 values, little-endian, in base64. To keep the file small,
the nets' weights and inputs come from a formula, and long tensors are sampled.
"""

import base64
import json
import math
import sys
from collections import OrderedDict
from typing import Any

import torch
from torch import Tensor, nn
from torchvision.models import resnet


def text(t: Tensor) -> str:
    return base64.b64encode(t.detach().float().numpy().tobytes()).decode()


def noise(seed: int, *shape: int) -> Tensor:
    """Values from -1 to 1, as noise in resnet_test.go."""
    i = torch.arange(math.prod(shape)) + 1000 * seed
    return ((i * i % 65521 * 31 + i * 7919) % 65521 / 32768 - 1).reshape(shape).double()


def fill(net: nn.Module) -> nn.Module:
    net.double()
    for seed, (name, p) in enumerate(net.named_parameters(), 1):
        values = noise(seed, *p.shape)
        if p.dim() > 1:
            p.data = values / math.sqrt(p[0].numel())
        else:
            p.data = values / 4 + name.endswith("weight")
    return net


def sampled(t: Tensor, most: int) -> str:
    return text(t.flatten()[:: math.ceil(t.numel() / most)])


def names(net: nn.Module) -> str:
    return ", ".join(f"{name} {'x'.join(map(str, t.shape))}" for name, t in net.state_dict().items())


def step(net: nn.Module, shape: list[int], most: int, squared: bool = False) -> dict[str, Any]:
    """The loss of a batch, the gradients, and the buffers after it."""
    y = fill(net)(noise(0, *shape))
    if squared:
        loss = nn.functional.mse_loss(y, noise(99, *y.shape))
    else:
        loss = nn.functional.cross_entropy(y, torch.arange(len(y)) % y.shape[1])
    loss.backward()
    after = {name: p.grad for name, p in net.named_parameters()} | dict(net.named_buffers())
    return {
        "shape": shape,
        "loss": loss.item(),
        "most": most,
        "after": [sampled(after[name], most) for name in net.state_dict()],
    }


def block(inputs: int, out: int, stride: int) -> nn.Module:
    shortcut = nn.Sequential(resnet.conv1x1(inputs, out, stride), nn.BatchNorm2d(out)) if stride > 1 else None
    return nn.Sequential(resnet.BasicBlock(inputs, out, stride, shortcut))


def small(stem: int, layer1: nn.Module, layer2: nn.Module, out: int, pool: nn.Module) -> nn.Module:
    layers = OrderedDict(
        conv1=nn.Conv2d(3, stem, 5, 2, 2, bias=False),
        bn1=nn.BatchNorm2d(stem),
        relu=nn.ReLU(),
        pool=pool,
        layer1=layer1,
        layer2=layer2,
        mean=nn.AdaptiveAvgPool2d(1),
        flat=nn.Flatten(),
        fc=nn.Linear(out, 4),
    )
    return nn.Sequential(layers)


def tiny() -> nn.Module:
    return small(3, block(3, 3, 1), block(3, 4, 2), 4, nn.MaxPool2d(3, 2, 1))


def layer(module: nn.Module, height: int, width: int, **fields: int) -> dict[str, Any]:
    x = (noise(0, 2, 2, height, width) * 3).round().requires_grad_()  # with equal maxima
    y = module(x)
    dy = noise(1, *y.shape)
    y.backward(dy)
    return {
        "height": height,
        "width": width,
        **fields,
        "rows": 2,
        "x": text(x),
        "dy": text(dy),
        "y": text(y),
        "dx": text(x.grad),
    }


def pool(height: int, width: int, size: int, stride: int, padding: int) -> dict[str, Any]:
    return layer(nn.MaxPool2d(size, stride, padding), height, width, size=size, stride=stride, padding=padding)


def golden() -> dict[str, Any]:
    return {
        "names": {"18": names(resnet.resnet18()), "34": names(resnet.resnet34())},
        "steps": {
            "tiny": step(tiny(), [6, 3, 19, 14], 1000),
            "squared": step(tiny(), [6, 3, 19, 14], 1000, squared=True),
            "small": step(small(16, block(16, 32, 2), block(32, 64, 2), 64, nn.Identity()), [4, 3, 19, 14], 13),
            "18": step(resnet.resnet18(num_classes=4), [4, 3, 40, 36], 13),
        },
        "pool": [
            pool(6, 5, 3, 2, 1),
            pool(4, 5, 2, 1, 0),
            pool(7, 5, 2, 3, 1),
            pool(4, 4, 2, 2, 1),
            pool(1, 2, 3, 2, 1),
        ],
        "mean": [layer(nn.AdaptiveAvgPool2d(1), 3, 5), layer(nn.AdaptiveAvgPool2d(1), 1, 1)],
    }


def logits(path: str) -> dict[str, str]:
    import timm
    from safetensors.torch import load_file

    net = timm.create_model("resnet18")
    net.load_state_dict(load_file(path))
    return {"logits": text(net.eval()(noise(0, 2, 3, 224, 224).float()))}


if __name__ == "__main__":
    json.dump(logits(sys.argv[1]) if sys.argv[1:] else golden(), sys.stdout, separators=(",", ":"))
    print()
