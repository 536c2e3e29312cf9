"""Write Pillow's results for random operations, for replay_test.go.

Usage: python replay.py [CASES [SEED]] | gzip -9n > replay.jsonl.gz

Each line is a source with its results. Set SHARDFEED_REPLAY to such a file to test more cases, or another Pillow.
"""

import base64
import json
import math
import random
import sys
import zlib
from pathlib import Path

import numpy as np
import PIL
from PIL import Image, ImageEnhance, ImageFilter, ImageOps

ENHANCERS = {
    "brightness": ImageEnhance.Brightness,
    "contrast": ImageEnhance.Contrast,
    "color": ImageEnhance.Color,
    "sharpness": ImageEnhance.Sharpness,
}
OPS = (
    [*ENHANCERS, "transpose", "point", "gray", "hue", "autocontrast", "equalize", "pad"]
    + 3 * ["crop", "affine", "gaussian_blur"]
    + 7 * ["resize"]
)
FILES = ["baseline/420.q90.jpeg", "baseline/gray.q90.jpeg"]


def noise(width, height):
    """Return the image of `noise` in exact_test.go."""
    v = np.arange(3 * width * height, dtype=np.uint32) * np.uint32(2654435761)
    v = (v ^ v >> 15) * np.uint32(2246822519)
    return Image.fromarray(((v >> 23).astype(int) - 128).clip(0, 255).astype("uint8").reshape(height, width, 3))


def draw_side(r):
    return r.choice([r.randint(1, 4), r.randint(1, 40), r.randint(20, 90), r.randint(20, 300)])


def draw_stretch(r, side, new):
    """Return two edges of a box."""
    kind = r.randrange(5)
    if kind == 0:
        return 0, side
    if kind == 1 and new <= side:
        start = r.choice([r.randint(0, side - new), r.randint(0, 2 * (side - new)) / 2])
        return start, start + new
    if kind == 2:
        return sorted(r.sample(range(side + 1), 2))
    return sorted([r.uniform(0, side), r.uniform(0, side)])


def draw_matrix(r, width, height):
    angle, x, y = r.uniform(0, 7), r.uniform(-width, width) / 2, r.uniform(-height, height) / 2
    cos, sin = math.cos(angle), math.sin(angle)
    return r.choice(
        [
            [cos, sin, x + width / 2, -sin, cos, y + height / 2],
            [1, r.uniform(-0.4, 0.4), 0, 0, 1, 0],
            [1, 0, 0, r.uniform(-0.4, 0.4), 1, 0],
            [1, 0, x, 0, 1, 0],
            [1, 0, 0, 0, 1, y],
            [1, 0, round(x), 0, 1, round(y)],
            [r.uniform(-2, 2), 0, x, 0, r.uniform(0, 2), y],
            [r.randint(-8, 8) / 4 for _ in range(6)],
            [0.3, 900, -900 * r.randint(0, 40), 0.1, 0.7, 0],  # may not fit fixed point
        ]
    )


def draw_operation(r, image):
    op, (width, height), args = r.choice(OPS), image.size, []
    color = [r.randrange(256) for _ in range(3)] if image.mode == "RGB" else 3 * [r.randrange(256)]
    size = [r.choice([side, draw_side(r), draw_side(r)]) for side in image.size]
    if op == "point":
        tables = [r.choice([r.randbytes(256), bytes(range(128)) + bytes(range(127, -1, -1))]) for _ in image.getbands()]
        return {"Op": op, "Table": base64.b64encode(b"".join((3 * tables)[:3])).decode()}
    if op == "crop":
        beyond = r.choice([0, 0, 0, 9])
        (left, right), (top, bottom) = (sorted(r.sample(range(-beyond, side + 1 + beyond), 2)) for side in image.size)
        args = [left, top, right, bottom]
    elif op == "resize":
        (left, right), (top, bottom) = draw_stretch(r, width, size[0]), draw_stretch(r, height, size[1])
        args = [*size, r.randrange(6), *r.choice([[], [left, top, right, bottom]])]
    elif op == "affine":
        args = [*size, *draw_matrix(r, width, height), r.choice([0, 2, 3]), *color]
    elif op == "pad":
        args = [r.randrange(5) for _ in range(4)] + color
    elif op == "gaussian_blur":
        args = [
            r.choice([r.uniform(0, 2), r.uniform(0, 2), r.uniform(0, 9), r.randrange(5), r.uniform(0, 300)])
            for _ in range(2)
        ]
        if r.random() < 0.5 or PIL.__version__.startswith(("9.", "10.0")):  # they take one radius
            args[1] = args[0]
    elif op in ("transpose", "hue"):
        args = [r.randrange(7 if op == "transpose" else 256)]
    elif op in ENHANCERS:
        args = [r.choice([0, 1, r.uniform(0, 2), r.uniform(0, 2), r.uniform(-3, 3), r.uniform(-1e4, 1e4)])]
    return {"Op": op, "Args": args}


def apply(image, operation):
    op, a = operation["Op"], operation.get("Args", [])
    color = tuple(a[-3:]) if image.mode == "RGB" else tuple(a[-1:])
    if op in ENHANCERS:
        return ENHANCERS[op](image).enhance(*a)
    if op == "hue" and image.mode == "RGB":
        h, s, v = image.convert("HSV").split()
        return Image.merge("HSV", (h.point(lambda value: (value + a[0]) % 256), s, v)).convert("RGB")
    return {
        "crop": lambda: image.crop(a),
        "resize": lambda: image.resize(a[:2], a[2], tuple(a[3:]) or None),
        "transpose": lambda: image.transpose(*a),
        "affine": lambda: image.transform(tuple(a[:2]), Image.AFFINE, a[2:8], a[8], fillcolor=color),
        "point": lambda: image.point(list(base64.b64decode(operation["Table"]))[: 256 * len(image.getbands())]),
        "gray": lambda: image.convert("L"),
        "hue": lambda: image,
        "autocontrast": lambda: ImageOps.autocontrast(image),
        "equalize": lambda: ImageOps.equalize(image),
        "pad": lambda: ImageOps.expand(image, tuple(a[:4]), color),
        "gaussian_blur": lambda: image.filter(ImageFilter.GaussianBlur(a[0] if a[0] == a[1] else tuple(a))),
    }[op]()


def draw_case(r):
    file = r.choice(FILES + 4 * [""])
    image = Image.open(Path(__file__).parent / file) if file else noise(draw_side(r), draw_side(r))
    if not file and r.random() < 0.3:
        image = image.getchannel(0)
    case = {
        "WidthFirst": int(PIL.__version__.split(".")[0]) < 13,
        "File": file,
        "Gray": image.mode == "L",
        "Size": image.size,
        "Results": [],
    }
    known = [([], image)]  # a result may go on from a part of another
    for _ in range(r.randint(1, 4)):
        operations, image = r.choice([known[0], r.choice(known)])
        for _ in range(r.choice([0, 1, 1, 1, 2, 3, 4])):
            operations = [*operations, draw_operation(r, image)]
            image = apply(image, operations[-1])
            known.append((operations, image))
        case["Results"].append(
            {
                "Steps": operations,
                "Channels": len(image.getbands()),
                "Size": image.size,
                "CRC": zlib.crc32(image.tobytes()),
            }
        )
    return case


if __name__ == "__main__":
    cases, seed = [*map(int, sys.argv[1:]), *[300, 0][len(sys.argv) - 1 :]]
    generator = random.Random(seed)
    for _ in range(cases):
        print(json.dumps(draw_case(generator), separators=(",", ":")))
