"""Generates the image files for the random programs in chains.py: valid and corrupt, in many modes and formats."""

import io
import random

import numpy as np
from PIL import Image, ImageCms

SIZES = [(160, 120), (133, 201), (256, 171), (104, 104), (299, 150), (127, 113)]
ODD_SIZES = [(1, 1), (2, 3), (7, 5), (17, 16), (1, 140), (230, 2), (33, 47)]


def picture(seed, size, mode="RGB"):
    """Return a synthetic test image with smooth areas, edges, noise and saturated pixels."""
    rng = np.random.default_rng(seed)
    width, height = size
    y, x, _ = np.ogrid[:height, :width, :1]
    waves = np.sin(x * rng.uniform(0.01, 0.2, 4) + y * rng.uniform(0.01, 0.2, 4)) * rng.uniform(20, 150)
    edges = (x // 23 + y // 17) % 2 * rng.uniform(-60, 60, 4)
    pixels = (128 + waves + edges + rng.normal(0, 6, (height, width, 4))).clip(0, 255).astype("uint8")
    if mode == "I;16":
        return Image.fromarray(pixels[..., 0].astype("uint16") * 257)
    image = Image.fromarray(pixels)
    return image if mode == "RGBA" else image.convert("RGB").convert(mode)


def encode(image, kind, **options):
    file = io.BytesIO()
    image.save(file, kind, **options)
    return file.getvalue()


def exif(orientation):
    tags = Image.Exif()
    tags[0x0112] = orientation
    return tags.tobytes()


def common_files():
    """Yield (file name, contents) for RGB and grayscale baseline JPEG files."""
    for k, size in enumerate(SIZES):
        for subsampling in 0, 1, 2:
            yield (
                f"baseline-{k}-{subsampling}.jpg",
                encode(picture(k, size), "JPEG", quality=70 + 6 * k, subsampling=subsampling),
            )
        yield f"gray-{k}.jpg", encode(picture(k, size, "L"), "JPEG")
    photo = picture(10, (181, 142))
    plain = encode(photo, "JPEG")
    yield "optimized.jpg", encode(photo, "JPEG", optimize=True)
    yield "coarse.jpg", encode(photo, "JPEG", quality=2)
    yield "restart-blocks.jpg", encode(photo, "JPEG", restart_marker_blocks=5)
    yield "restart-rows.jpg", encode(photo, "JPEG", restart_marker_rows=1)
    yield "without-ycbcr.jpg", encode(photo, "JPEG", keep_rgb=True)
    yield "trailing.jpg", plain + b"trailing \xff\xd8\xff bytes"
    yield "twice.jpg", plain + plain
    profile = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
    yield "profile.jpg", encode(photo, "JPEG", icc_profile=profile, dpi=(300, 200), comment=b"a comment")
    for orientation in 1, 3, 6, 7:
        yield f"exif-{orientation}.jpg", encode(photo, "JPEG", exif=exif(orientation))


def rare_files():
    """Yield (file name, contents) for valid images with less common sizes, modes and formats."""
    for k, size in enumerate(ODD_SIZES):
        yield f"odd-{k}.jpg", encode(picture(k, size), "JPEG", subsampling=2 - k % 3)
        yield f"odd-{k}.png", encode(picture(k, size, "L" if k % 2 else "RGB"), "PNG")
    size = 140, 109
    photo = picture(20, size)
    yield "progressive.jpg", encode(photo, "JPEG", progressive=True)
    yield "progressive-gray.jpg", encode(photo.convert("L"), "JPEG", progressive=True)
    yield "cmyk.jpg", encode(photo.convert("CMYK"), "JPEG")
    yield "flat.jpg", encode(Image.new("RGB", size, (200, 30, 90)), "JPEG")
    yield "png-inside.jpg", encode(photo, "PNG")
    modes = {
        "PNG": ["1", "L", "LA", "P", "RGB", "RGBA", "I;16"],
        "WEBP": ["RGB", "RGBA"],
        "GIF": ["L", "P"],
        "BMP": ["1", "L", "P", "RGB"],
        "TIFF": ["L", "RGB", "RGBA", "CMYK", "I", "F"],
    }
    for kind in modes:
        for k, mode in enumerate(modes[kind]):
            yield f"{mode.replace(';', '')}.{kind.lower()}", encode(picture(k, size, mode), kind)
    for mode, transparency in ("RGB", photo.getpixel((3, 3))), ("L", 128), ("P", 0):
        yield f"transparent-{mode}.png", encode(photo.convert(mode), "PNG", transparency=transparency)
    for kind in "PNG", "WEBP", "TIFF":
        yield f"exif.{kind.lower()}", encode(photo, kind, exif=exif(8))
    for kind in "GIF", "TIFF", "MPO", "PNG":
        yield f"frames.{kind.lower()}", encode(photo.copy(), kind, save_all=True, append_images=[picture(21, size)])


def damage(content, rng):
    """Corrupt the image file `content` at random, and return (kind of corruption, corrupted bytes)."""
    data = bytearray(content)
    header = min(data.find(b"\xff\xda") + 14 if data.startswith(b"\xff\xd8") else 60, len(data) - 1)
    inside = rng.randrange(header, len(data))
    fault = rng.choice(["cut", "end", "header", "tables", "scan", "marker", "hole", "zeros"])
    if fault == "cut":
        del data[rng.randrange(len(data)) :]
    elif fault == "end":
        del data[-rng.randint(1, 4) :]
    elif fault == "header":
        data[rng.randrange(header)] ^= 1 << rng.randrange(8)
    elif fault == "tables":  # this may also hit the scan header
        data[max(0, header - rng.randint(1, rng.choice([14, 450])))] = rng.randrange(256)
    elif fault == "scan":
        data[inside] ^= rng.randint(1, 255)
    elif fault == "marker":
        data[inside:inside] = bytes(
            [0xFF, rng.choice([0x01, 0x02, 0xC0, 0xC4, 0xD0, 0xD3, 0xD8, 0xD9, 0xDA, 0xDB, 0xE1, 0xFF])]
        )
    elif fault == "hole":
        del data[inside : inside + rng.randint(1, 300)]
    else:
        data[inside:] = bytes(len(data) - inside)
    return fault, bytes(data)


class Files:
    """Writes the test images to a folder, and lists their names in `common`, `rare` and `damaged`."""

    def __init__(self, folder, damaged=400):
        self.folder = folder
        common, rare = dict(common_files()), dict(rare_files())
        broken = {}
        rng = random.Random(0)
        for k in range(damaged):
            name, content = rng.choice(list((rare if k % 4 == 0 else common).items()))
            fault, content = damage(content, rng)
            broken[f"{fault}-{k}-{name}"] = content
        for name, content in {**common, **rare, **broken}.items():
            (folder / name).write_bytes(content)
        self.common, self.rare, self.damaged = list(common), list(rare), list(broken)
