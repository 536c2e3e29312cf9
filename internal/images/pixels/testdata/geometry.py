"""Write geometry.json: checksums of what Pillow and torchvision make of a pattern. Run it in this folder.

On arm64, run it in arm64/. An argument sets the number of cases.
"""

import json
import math
import random
import sys
import zlib
from pathlib import Path

import numpy
from PIL import Image
from torchvision.transforms import functional

FILTERS = [Image.Resampling.NEAREST, Image.Resampling.BILINEAR, Image.Resampling.BICUBIC]
MODES = ["constant", "edge", "reflect", "symmetric"]
FILL = 9, 120, 250


def pattern(width: int, height: int) -> Image.Image:
    """Return the pixels of pattern in geometry_test.go."""
    v = numpy.arange(width * height * 3, dtype="uint32") * 2654435761
    v = (v ^ v >> 15) * 2246822519
    return Image.fromarray((v.reshape(height, width, 3) >> 24).astype("uint8") & numpy.array([255, 3, 240], "uint8"))


def length() -> int:
    return random.choice([224, random.randint(1, 3), random.randint(1, 40), random.randint(1, 120)])


def affine(image: Image.Image, kind: int) -> tuple[list[float], Image.Image]:
    shear = math.tan(
        math.atan(random.choice([-1, 1]) * float(numpy.float32(random.choice([0.09, 0.3, 0.5, 0.99, random.random()]))))
    )
    x, y = (random.randint(-n - 1, n + 1) for n in image.size)
    matrix = random.choice(
        [
            [1, shear, 0, 0, 1, 0],
            [1, 0, 0, shear, 1, 0],
            [1, 0, x, 0, 1, y],
            [random.choice([1, 0.1, 1 / 3, 2]), 0, x / 10, 0, random.choice([1, 0.7, -1]), y / 2],
            [shear, random.gauss(0, 1), x / 3, random.gauss(0, 1), 1, y / 3],
            [0.1, 40000, -20000, 0.3, 1, 0],  # too large for fixed point
        ]
    )
    return matrix, image.transform(image.size, Image.Transform.AFFINE, matrix, FILTERS[kind], fillcolor=FILL)


def rotate(image: Image.Image, kind: int) -> tuple[list[float], Image.Image]:
    degrees = random.choice(
        [45 * random.randint(-8, 8), 4.5 * random.randint(-30, 30), random.randint(-30, 30), random.uniform(-400, 400)]
    )
    return [degrees], image.rotate(degrees, FILTERS[kind], fillcolor=FILL)


def pad(image: Image.Image, kind: int) -> tuple[list[int], Image.Image]:
    sides = [
        random.randint(-((n - 1) // 2), 12) if random.random() < 0.3 else random.randint(0, 12) for n in image.size * 2
    ]
    return sides, functional.pad(image, sides, FILL, MODES[kind])


def crop(image: Image.Image, kind: int) -> tuple[list[int], Image.Image]:
    left, top = (random.randint(-n, n) for n in image.size)
    box = left, top, left + length(), top + length()
    return list(box), image.crop(box)


def flip(image: Image.Image, kind: int) -> tuple[list[int], Image.Image]:
    return [], functional.vflip(image) if kind else functional.hflip(image)


random.seed(0)
cases = []
for i in range(int(sys.argv[1]) if sys.argv[1:] else 320):
    op, kinds = [(affine, 3), (rotate, 3), (affine, 3), (rotate, 3), (affine, 3), (pad, 4), (crop, 1), (flip, 2)][i % 8]
    width, kind = length(), random.randrange(kinds)
    height = random.choice([width, length()])
    arguments, image = op(pattern(width, height), kind)
    case = dict(Op=op.__name__, Kind=kind, Width=width, Height=height, Args=arguments, CRC=zlib.crc32(image.tobytes()))
    cases.append(json.dumps(case, separators=(",", ":")))
Path("geometry.json").write_text("[\n" + ",\n".join(cases) + "\n]\n")
