"""Writes what torchvision makes of seeded recipes to recipes.json, for recipe_test.go.

Usage: python recipes.py [SEEDS], in this directory on x86-64, and in arm64/ on arm64. Written with torch 2.15,
torchvision 0.29.2 and Pillow 13.
"""

import json
import pathlib
import sys
import zlib
from typing import Any

import numpy as np
import torch
from PIL import Image
from torchvision import transforms as v1
from torchvision.transforms import v2

HERE = pathlib.Path(__file__).parent
# Seed n gets file n modulo their number.
FILES = ["pillow/q50.420,0,0,150,103,150,103.png", "good/rgb8.png", "good/turned.tiff"]
ARGUMENTS = {
    "Ops": "num_ops",
    "Bins": "num_magnitude_bins",
    "Channels": "num_output_channels",
    "MaxSize": "max_size",
    "PadIfNeeded": "pad_if_needed",
    "PaddingMode": "padding_mode",
    "Shorter": "size",
}


def op(name: str, **fields: Any) -> dict[str, Any]:
    return {"Op": name, **fields}


CROP = op("RandomResizedCrop", Height=24, Width=32)
FLIP = op("RandomHorizontalFlip")
JITTER = op("ColorJitter", Brightness=[0.6, 1.4], Contrast=[0.6, 1.4], Saturation=[0.6, 1.4], Hue=[-0.1, 0.1])
GRAY = op("Grayscale")
BYTES = op("ToBytes")
FLOATS = op("ToFloats")
NORMALIZE = op("Normalize", Mean=[0.485, 0.456, 0.406], Std=[0.229, 0.224, 0.225])
BLUR = op("GaussianBlur", KernelWidth=5, KernelHeight=3)
NOISE = op("RandomErasing", P=0.9, Noise=True)

BOTH = [
    [],
    [CROP, FLIP, FLOATS, NORMALIZE],
    [CROP, FLIP, op("RandAugment"), JITTER, FLOATS, NORMALIZE, NOISE],
    [op("Resize", Shorter=40), op("CenterCrop", Height=33, Width=35), BYTES],
    [op("Resize", Shorter=40, MaxSize=50, Interpolation="bicubic"), op("CenterCrop", Height=29, Width=41)],
    [
        FLIP,
        op("Resize", Height=20, Width=30, Interpolation="nearest"),
        FLIP,
        op("RandomCrop", Height=20, Width=9),
        CROP,
    ],
    [
        op("RandomResizedCrop", Height=9, Width=9, Scale=[0.9, 1], Ratio=[2, 2.5], Interpolation="bicubic"),
        op("RandomVerticalFlip"),
    ],
    [
        op("RandomResizedCrop", Height=9, Width=9, Scale=[0, 0]),
        op("RandomHorizontalFlip", P=0),
        op("RandomVerticalFlip", P=1),
    ],
    [op("RandomCrop", Height=11, Width=29), FLIP, op("RandomCrop", Height=11, Width=20)],
    [op("RandomCrop", Height=40, Width=36, Padding=[1, 2, 3, 4], PadIfNeeded=True, Fill=[9, 99, 199])],
    *[
        [op("RandomCrop", Height=40, Width=36, Padding=[1, 2, 3, 4], PadIfNeeded=True, PaddingMode=mode)]
        for mode in ["edge", "reflect", "symmetric"]
    ],
    [op("RandAugment", Ops=4, Magnitude=30, Interpolation="bilinear", Fill=[1, 128, 255])],
    [op("RandAugment", Ops=4, Magnitude=0)],
    [
        GRAY,
        op("RandAugment", Ops=4, Magnitude=7, Bins=10, Interpolation="bicubic", Fill=[77, 77, 77]),
        JITTER,
        FLOATS,
        NOISE,
    ],
    [op("TrivialAugmentWide")] * 4,
    [op("TrivialAugmentWide", Bins=13, Interpolation="bilinear")] * 4,
    [op("ColorJitter", Contrast=[0, 3], Hue=[-0.5, 0.5]), op("ColorJitter")],
    [
        op("RandomApply", P=0.6, Then=[JITTER, CROP]),
        op("RandomGrayscale", P=0.4),
        op("RandomSolarize", Threshold=100.5),
    ],
    [
        op("Grayscale", Channels=3),
        op("Identity"),
        BYTES,
        op("RandomSolarize", Threshold=128),
        op("RandomErasing", Value=[1, 2.5, 255]),
    ],
    [op("CenterCrop", Height=9, Width=9), BLUR],
    [
        FLOATS,
        FLIP,
        op("RandomCrop", Height=10, Width=20),
        op("RandomErasing"),
        NOISE,
        NORMALIZE,
        op("RandomErasing", Value=[-1.5]),
    ],
    [op("CenterCrop", Height=4, Width=4), FLOATS, NOISE],
    [BYTES, op("RandomCrop", Height=12, Width=30, Padding=[4, 4, 4, 4]), NOISE],
]
ONLY_V2 = [
    [BYTES, CROP, FLIP, op("ToFloats", Multiply=True), NORMALIZE],
    [BYTES, op("Resize", Shorter=17, Interpolation="bicubic"), op("CenterCrop", Height=20, Width=20)],
    [BYTES, op("Resize", Height=17, Width=40, Interpolation="nearest")],
    [op("RandomErasing", Value=[200]), JITTER],
]


def versioned(o: dict[str, Any]) -> dict[str, Any]:
    """Returns an operation for v2."""
    if "Then" in o:
        o = {**o, "Then": [versioned(each) for each in o["Then"]]}
    has_versions = o["Op"].startswith(("Rand", "Resize", "Trivial", "Color", "Gaussian"))
    return {**o, "V2": True} if has_versions else o


def transform(module: Any, o: dict[str, Any]) -> Any:
    """Returns the transform for an operation."""
    name = o["Op"]
    given = {ARGUMENTS.get(key, key.lower()): value for key, value in o.items() if key not in ("Op", "V2")}
    if name == "ToFloats":
        return v2.ToDtype(torch.float32, scale=True) if given else v1.ToTensor()
    if name == "ToBytes":
        return v2.ToImage() if module is v2 else v1.PILToTensor()
    if name == "Identity":
        return torch.nn.Identity()
    if "height" in given:
        given["size"] = given.pop("height"), given.pop("width")
    if "kernelwidth" in given:
        given["kernel_size"] = given.pop("kernelwidth"), given.pop("kernelheight")
    if "interpolation" in given:
        given["interpolation"] = v1.InterpolationMode(given["interpolation"])
    if "fill" in given and len(set(given["fill"])) == 1:
        given["fill"] = given["fill"][0]
    if "then" in given:
        given["transforms"] = [transform(module, each) for each in given.pop("then")]
    if given.pop("noise", False):
        given["value"] = "random"
    return getattr(module, name)(**given)


def case(module: Any, ops: list[dict[str, Any]], seeds: int) -> dict[str, Any]:
    """Returns for each seed the checksum of the image, and the low 16 bits of the generator's next word."""
    steps = v1.Compose([transform(module, o) for o in ops])
    results = []
    for seed in range(seeds):
        torch.manual_seed(seed)
        try:
            image = steps(Image.open(HERE / FILES[seed % len(FILES)]).convert("RGB"))
        except ValueError:
            results.append("error")
            continue
        results.append(f"{zlib.crc32(np.asarray(image).tobytes()):08x}{int(torch.randint(1 << 16, ())):04x}")
    return {"Ops": ops, "Results": " ".join(results)}


def main() -> None:
    seeds = int(sys.argv[1]) if sys.argv[1:] else 18
    cases = [case(v1, ops, seeds) for ops in BOTH]
    cases += [case(v2, [versioned(o) for o in ops], seeds) for ops in BOTH + ONLY_V2]
    lines = ",\n".join(json.dumps(c) for c in cases)
    pathlib.Path("recipes.json").write_text(f'{{"Files": {json.dumps(FILES)}, "Cases": [\n{lines}\n]}}\n')


if __name__ == "__main__":
    main()
