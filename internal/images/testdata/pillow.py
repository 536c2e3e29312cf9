"""Writes what Pillow makes of the images in good/ to pillow/, for decoder_test.go.

A file is named IMAGE,LEFT,TOP,RIGHT,BOTTOM,WIDTH,HEIGHT.png: the part of the
image, and the size to which it is scaled. Written by Pillow 13.0.0.

jpeg.py writes the JPEG files in good/. This script writes the others.
"""

import pathlib
import random
import struct
import zlib

from PIL import Image

here = pathlib.Path(__file__).parent


def write_png(name, color, depth, channels, top=None, palette=b"", transparent=b"", interlaced=False):
    """Writes a PNG file of random values below top."""
    r = random.Random(name)
    width, height = 29, 11

    def chunk(kind, content):
        return struct.pack(">I", len(content)) + kind + content + struct.pack(">I", zlib.crc32(kind + content))

    def line(n):
        bits = "".join(format(r.randrange(top or 1 << depth), f"0{depth}b") for _ in range(n * channels))
        bits += "0" * (-len(bits) % 8)
        return b"\0" + int(bits, 2).to_bytes(len(bits) // 8, "big")

    passes = [(0, 0, 1, 1)]
    if interlaced:
        passes = [(0, 0, 8, 8), (4, 0, 8, 8), (0, 4, 4, 8), (2, 0, 4, 4), (0, 2, 2, 4), (1, 0, 2, 2), (0, 1, 1, 2)]
    pixels = b"".join(line(len(range(x, width, dx))) for x, y, dx, dy in passes for _ in range(y, height, dy))
    file = b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", struct.pack(">IIBBBBB", width, height, depth, color, 0, 0, interlaced))
    if palette:
        file += chunk(b"PLTE", palette)
    if transparent:
        file += chunk(b"tRNS", transparent)
    (here / "good" / f"{name}.png").write_bytes(file + chunk(b"IDAT", zlib.compress(pixels)) + chunk(b"IEND", b""))


for depth in 1, 2, 4, 8:
    write_png(f"gray{depth}", 0, depth, 1)
    write_png(f"palette{depth}", 3, depth, 1, palette=random.Random(depth).randbytes(3 << depth), transparent=b"\0\x80")
write_png("gray16", 0, 16, 1, top=400)
write_png("gray8.transparent", 0, 8, 1, top=4, transparent=b"\0\1")
write_png("rgb8", 2, 8, 3)
write_png("rgb8.interlaced", 2, 8, 3, interlaced=True)
write_png("rgb8.transparent", 2, 8, 3, top=2, transparent=b"\0\1\0\0\0\1")
write_png("rgb16", 2, 16, 3)
write_png("rgb16.transparent", 2, 16, 3, top=2, transparent=b"\0\1\0\0\0\1")
for depth in 8, 16:
    write_png(f"gray{depth}.alpha", 4, depth, 2)
    write_png(f"rgb{depth}.alpha", 6, depth, 4)


def write(name, image, **options):
    image.save(here / "good" / name, **options)


photo = Image.open(here / "good" / "q50.444.jpeg").resize((29, 11))
clear = photo.copy()  # half of it is transparent, and keeps its colors
clear.putalpha(Image.linear_gradient("L").resize(photo.size).point(lambda v: max(0, 2 * v - 255)))
inside = Image.new("RGBA", photo.size)  # animations store only the part with colors
inside.paste(photo.crop((0, 0, 13, 5)), (6, 2))
few = photo.quantize(20)
white = photo.convert("1")

write("lossy.webp", photo, quality=60)
write("lossy.alpha.webp", clear, quality=60, exact=True)
write("lossless.webp", clear, lossless=True, exact=True)
write("animation.webp", inside, save_all=True, append_images=[photo])
write("palette.gif", few, interlace=1, transparency=few.getpixel((3, 4)))
write("inside.gif", few.crop((0, 0, 13, 5)), transparency=7)
inside = bytearray((here / "good" / "inside.gif").read_bytes())  # Pillow writes only whole images
inside[6:10] = struct.pack("<HH", *photo.size)
at = inside.index(b"," + struct.pack("<HHHH", 0, 0, 13, 5))
inside[at + 1 : at + 5] = struct.pack("<HH", 6, 2)
(here / "good" / "inside.gif").write_bytes(inside)
write("rgb.bmp", photo)
write("palette.bmp", few)
write("rgb.tiff", photo, compression="tiff_lzw")
turn = Image.Exif()
turn[0x112] = 6
write("turned.png", photo, exif=turn)
write("turned.webp", photo, exif=turn, lossless=True)
write("turned.tiff", photo, exif=turn)  # Pillow always turns it
write("gray16.tiff", Image.linear_gradient("L").resize(photo.size).convert("I;16").point(lambda v: 2 * v))
for photometric in 0, 1:
    write(f"fax{photometric}.tiff", white, compression="group4", tiffinfo={262: photometric})
write("rgb.ppm", photo)
write("gray.pgm", photo.convert("L"))
multiplied = clear.convert("RGBa")
write("multiplied.tiff", Image.frombytes("RGBA", photo.size, multiplied.tobytes()), tiffinfo={338: 1})

cases = []
for file in sorted((here / "good").glob("*.*")):
    if file.suffix != ".jpeg":
        size = Image.open(file).size
        cases.append((file.name, (0, 0, *size), size))
cases += [(file.stem, (99, 70, 150, 103), (51, 33)) for file in sorted((here / "good").glob("*.jpeg"))]
cases += [
    ("q50.420", (0, 0, 150, 103), (150, 103)),
    ("q50.420", (0, 0, 150, 103), (40, 40)),
    ("q50.420", (37, 12, 91, 103), (60, 30)),
    ("q50.420", (3, 5, 40, 20), (64, 50)),
    ("q50.420", (0, 0, 150, 103), (7, 5)),  # libjpeg-turbo reduces it by 2
    ("q50.420", (3, 5, 148, 102), (3, 2)),  # by 4
    ("q50.444", (0, 0, 150, 103), (7, 1)),
    ("q50.444", (55, 41, 60, 47), (150, 103)),
]
for name, part, size in cases:
    file = here / "good" / name
    if not file.exists():
        file = file.with_name(f"{name}.jpeg")
    image = Image.open(file).convert("RGB").crop(part)
    if image.size != size:
        image = image.resize(size, Image.Resampling.BILINEAR)
    image.info.pop("transparency", None)  # save would write it
    image.save(here / "pillow" / (",".join(map(str, (name, *part, *size))) + ".png"), optimize=True)
