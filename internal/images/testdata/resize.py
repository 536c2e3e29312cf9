"""Write resize.json: checksums of what Pillow 13 and torchvision make of noise. Run it in this folder.

An argument sets the number of cases.
"""

import json
import random
import sys
import zlib
from pathlib import Path

import numpy
from PIL import Image
from torchvision.transforms import InterpolationMode
from torchvision.transforms.v2 import functional

FILTERS = [Image.Resampling.NEAREST, Image.Resampling.BILINEAR, Image.Resampling.BICUBIC]


def noise(width: int, height: int) -> Image.Image:
    """Return the pixels of noise in exact_test.go."""
    v = numpy.arange(width * height * 3, dtype="uint32") * 2654435761
    v = (v ^ v >> 15) * 2246822519
    return Image.fromarray(((v >> 23).clip(128, 383) - 128).astype("uint8").reshape(height, width, 3))


def length() -> int:
    return random.randint(1, random.choice([3, 20, 100, 400]))


def span(n: int) -> list[int]:
    return random.choice([[0, n], sorted(random.sample(range(n + 1), 2))])


def rectangle(width: int, height: int) -> tuple[int, int, int, int]:
    (left, right), (top, bottom) = span(width), span(height)
    return left, top, right, bottom


random.seed(0)
cases = []
for i in range(int(sys.argv[1]) if sys.argv[1:] else 270):
    kind, library = i % 3, ["pillow", "pillow12", "torch"][i // 3 % 3]
    source = length(), length()
    part = rectangle(*source)
    image = noise(*source).crop(part)
    width, height = (random.choice([n, 2 * n, (n + 1) // 2, 224, length(), length(), length()]) for n in image.size)
    if library == "torch":
        mode = InterpolationMode(FILTERS[kind].name.lower())
        image = functional.to_pil_image(functional.resize(functional.pil_to_tensor(image), [height, width], mode))
    else:
        if library == "pillow12":  # it resizes the width first
            image = image.resize((width, image.height), FILTERS[kind])
        image = image.resize((width, height), FILTERS[kind])
    window, mirror = rectangle(width, height), random.random() < 0.5
    image = image.crop(window)
    checksum = zlib.crc32((image.transpose(Image.Transpose.FLIP_LEFT_RIGHT) if mirror else image).tobytes())
    case = dict(
        Library=library,
        Filter=kind,
        Source=source,
        Part=part,
        Size=(width, height),
        Window=window,
        Mirror=mirror,
        CRC=checksum,
    )
    cases.append(json.dumps(case, separators=(",", ":")))
Path("resize.json").write_text("[\n" + ",\n".join(cases) + "\n]\n")
