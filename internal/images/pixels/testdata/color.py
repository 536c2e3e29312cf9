"""Write color.txt and blur.bin with torchvision and Pillow on x86-64. Run it in this folder.

On arm64, run it in arm64/, and keep only color.txt. It also prints shortHues for hue.go.

Run it twice, with Pillow 13.0 and 13.1. The newer version writes the lines of color.txt that start with "Rounded".
"""

import zlib
from collections.abc import Callable
from pathlib import Path

import numpy
import PIL
from PIL import Image
from torchvision.transforms import functional


def noise(width: int, height: int, low: int, count: int, mode: str = "RGB") -> Image.Image:
    """Return the same pixels as colorNoise in color_test.go."""
    values = numpy.arange(1, 3 * width * height + 1, dtype="uint32") * 2654435761
    values = (values ^ values >> 15) * 2246822519 >> 16
    pixels = (low + values % count).astype("uint8").reshape(height, width, 3)
    return Image.fromarray(pixels if mode == "RGB" else pixels[..., 0])


def hue(image: Image.Image, shift: int) -> Image.Image:
    return functional.adjust_hue(image, (shift + 0.5 if shift < 128 else shift - 256.5) / 255)


FACTORS = [0, 0.01, 0.1, 0.73, 1, 1.27, 1.99, 2, 3.3, 300, 1e12]
OPERATIONS: dict[str, tuple[Callable[..., Image.Image], list[float]]] = {
    "Brightness": (functional.adjust_brightness, FACTORS),
    "Contrast": (functional.adjust_contrast, FACTORS),
    "Saturation": (functional.adjust_saturation, FACTORS),
    "Sharpness": (functional.adjust_sharpness, FACTORS),
    "Hue": (hue, [0, 1, 126, 129, 255]),
    "Posterize": (functional.posterize, [1, 4, 7, 8]),
    "Solarize": (functional.solarize, [-1, 0, 0.5, 128, 178.5, 255, 255.5]),
    "AutoContrast": (lambda image, _: functional.autocontrast(image), [0]),
    "Equalize": (lambda image, _: functional.equalize(image), [0]),
    "Grayscale": (lambda image, _: functional.rgb_to_grayscale(image, 3), [0]),
}
images = [
    noise(width, height, low, count, mode)
    for width, height in [(1, 1), (2, 2), (1, 9), (9, 1), (3, 3), (3, 40), (17, 16), (61, 47)]
    for low, count in [(0, 256), (0, 1), (255, 1), (100, 3), (31, 148)]
    for mode in ["RGB", "L"]
]
CHANGED = ("Brightness", "Contrast", "Saturation", "Sharpness", "AutoContrast")
is_rounded = tuple(map(int, PIL.__version__.split(".")[:2])) >= (13, 1)
checksums = dict(line.rsplit(" ", 1) for line in Path("color.txt").read_text().splitlines())
for name, (operation, arguments) in OPERATIONS.items():
    prefix = "Rounded" if is_rounded and name in CHANGED else ""
    for argument in arguments:
        if prefix and argument * 255 >= 1 << 31:
            continue  # the result overflows an int in Pillow, and is undefined
        results = b"".join(operation(image, argument).convert("RGB").tobytes() for image in images)
        checksums[f"{prefix}{name} {argument}"] = str(zlib.crc32(results))
Path("color.txt").write_text("".join(f"{case} {checksum}\n" for case, checksum in checksums.items()))

colors = numpy.arange(1 << 24, dtype="<u4").view("uint8").reshape(4096, 4096, 4)[..., :3]
print("checksum of all colors with a hue shift of 17:", zlib.crc32(hue(Image.fromarray(colors), 17).tobytes()))

# Width, height, the kernel's width and height, and two sigmas.
BLURS = [
    (1, 1, 1, 1, 1, 1),
    (2, 2, 3, 3, 0.8, 0.8),
    (1, 9, 1, 5, 1, 2),
    (9, 1, 5, 1, 2, 1),
    (12, 12, 23, 23, 2, 2),
    (9, 7, 9, 9, 0.1, 0.1),
    (35, 25, 9, 5, 0.6, 1.7),
    (19, 30, 23, 23, 9, 1.1),
]
blurred = [functional.gaussian_blur(noise(w, h, 0, 256), [kw, kh], [sx, sy]) for w, h, kw, kh, sx, sy in BLURS]
Path("blur.bin").write_bytes(b"".join(image.tobytes() for image in blurred))

# With a chroma of 170, the exact H is a quarter of the angle.
short = 0
for h in range(255):
    sector, rising = divmod(4 * h, 170)
    falling = 170 - rising
    wheel = [
        (170, rising, 0),
        (falling, 170, 0),
        (0, 170, rising),
        (0, falling, 170),
        (rising, 0, 170),
        (170, 0, falling),
    ]
    short |= (h - Image.new("RGB", (1, 1), wheel[sector]).convert("HSV").tobytes()[0]) << h
print("shortHues:", ", ".join(f"{short >> 32 * i & 0xFFFFFFFF:#010x}" for i in range(8)))
