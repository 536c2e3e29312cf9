"""Draws a picture, and writes it to good/ as each kind of JPEG file. Run pillow.py afterwards.

Written by Pillow 13.0.0 and by cjpeg of libjpeg-turbo 2.1.5, which has more kinds of subsampling.
"""

import io
import pathlib
import random
import subprocess

from PIL import Image, ImageDraw, ImageFilter

GOOD = pathlib.Path(__file__).parent / "good"
RARE = GOOD.with_name("rare")  # kinds that Go's standard library can't decode
SIZE = 150, 103  # neither is a multiple of a block's size

# Like a photo, it has gradients, edges and grain.
r = random.Random(1)
picture = Image.frombytes("RGB", (5, 4), r.randbytes(60)).resize(SIZE, Image.Resampling.BICUBIC)
for _ in range(40):
    x, y = r.randrange(SIZE[0]), r.randrange(SIZE[1])
    ImageDraw.Draw(picture).ellipse((x, y, x + r.randrange(4, 30), y + r.randrange(4, 30)), tuple(r.randbytes(3)))
grain = Image.frombytes("L", SIZE, r.randbytes(SIZE[0] * SIZE[1])).convert("RGB")
picture = Image.blend(picture.filter(ImageFilter.GaussianBlur(0.7)), grain, 0.12)


def cjpeg(name: str, *options: str, folder: pathlib.Path = GOOD) -> None:
    pixels = io.BytesIO()
    picture.save(pixels, "PPM")
    command = ["cjpeg", "-quality", "50", *options, "-outfile", str(folder / f"{name}.jpeg")]
    subprocess.run(command, input=pixels.getvalue(), check=True)


for ratio, factors in {410: "4x2", 411: "4x1", 420: "2x2", 422: "2x1", 440: "1x2", 444: "1x1"}.items():
    cjpeg(f"q50.{ratio}", "-sample", factors)
cjpeg("q50.420.progressive", "-sample", "2x2", "-progressive")
cjpeg("gray", "-grayscale")
picture.save(GOOD / "rgb.jpeg", keep_rgb=True, subsampling=0)
inks = picture.convert("CMYK").split()[:3]  # Pillow leaves the black ink empty
Image.merge("CMYK", (*inks, Image.linear_gradient("L").resize(SIZE).point(lambda v: v // 2))).save(GOOD / "cmyk.jpeg")

cjpeg("restarts", "-progressive", "-restart", "1", folder=RARE)
cjpeg("arithmetic", "-arithmetic", folder=RARE)
cjpeg("arithmetic.progressive", "-arithmetic", "-progressive", folder=RARE)
cjpeg("subsampling", "-sample", "3x1", folder=RARE)
