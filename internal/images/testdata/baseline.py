"""Write the files in baseline/ with Pillow and cjpeg. Run it in this folder."""

import io
import subprocess
from pathlib import Path

import numpy
from PIL import Image

random = numpy.random.default_rng(0)
Path("baseline").mkdir(exist_ok=True)
for name, subsampling in {"gray": 0, "444": 0, "422": 1, "420": 2}.items():
    for width, height, quality, restart in (37, 18, 100, 0), (70, 49, 90, 2), (64, 32, 10, 0), (5, 1, 75, 0):
        grain = random.normal(size=(height, width, 3)) * numpy.geomspace(0.3, 400, width)[:, None]
        shapes = Image.fromarray(random.integers(0, 256, (3, 4, 3), "uint8")).resize((width, height))
        image = Image.fromarray((grain + numpy.asarray(shapes)).clip(0, 255).astype("uint8")).convert(
            "L" if name == "gray" else "RGB"
        )
        image.save(
            f"baseline/{name}.q{quality}.jpeg",
            quality=quality,
            subsampling=subsampling,
            optimize=quality < 90,
            restart_marker_blocks=restart,
        )

# ffmpeg writes 4:4:4 and 4:2:2 with two blocks of each chroma. libjpeg repeats the chroma of narrow images.
for name, factors, width in (
    ("444.ffmpeg", "1x2,1x2,1x2", 43),
    ("422.ffmpeg", "2x2,1x2,1x2", 43),
    ("420.narrow", "2x2", 4),
):
    pixels = io.BytesIO()
    Image.fromarray(random.integers(0, 256, (35, width, 3), "uint8")).save(pixels, "PPM")
    subprocess.run(
        ["cjpeg", "-sample", factors, "-outfile", f"baseline/{name}.jpeg"], input=pixels.getvalue(), check=True
    )
