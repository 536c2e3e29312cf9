"""Image files in many formats and seeded random torchvision pipelines, for testing the native transforms."""

import io
import random
import warnings

import numpy
import torch
from PIL import Image, PngImagePlugin
from torchvision import transforms as v1
from torchvision.transforms import InterpolationMode, v2

ENCODING = (
    "jfif",
    "dpi",
    "progressi",
    "adobe",
    "loop",
    "background",
    "duration",
    "timestamp",
)  # prefixes of the Image.info keys that only describe the file's encoding
FILTERS = [InterpolationMode.NEAREST, InterpolationMode.BILINEAR, InterpolationMode.BICUBIC]


def make_image(width, height, seed=0):
    """Return an RGB image with gradients, edges and noise, whose values don't span the full 0-255 range."""
    generator = numpy.random.default_rng(seed)
    coarse = Image.fromarray(generator.integers(20, 235, (4, 5, 3), dtype="u1")).resize(
        (width, height), Image.Resampling.BILINEAR
    )
    pixels = numpy.array(coarse) + generator.integers(-12, 13, (height, width, 3))
    pixels[height // 3 : height // 2, width // 4 : width // 2] = generator.integers(0, 256, 3)
    return Image.fromarray(pixels.astype("u1"))


def encode_image(image, format, **options):
    file = io.BytesIO()
    image.save(file, format, **options)
    return file.getvalue()


def ordinary_files():
    """Return a dict from file name to content, for common images that must be decoded natively."""
    rotated = Image.Exif()
    rotated[0x0112] = 6
    text = PngImagePlugin.PngInfo()
    text.add_text("Comment", "before the pixels")
    return {
        "wide.jpg": encode_image(make_image(97, 61, 1), "JPEG", quality=90),
        "tall.jpg": encode_image(make_image(50, 83, 2), "JPEG", subsampling=0, dpi=(72, 72)),
        "halved.jpg": encode_image(make_image(64, 64, 3), "JPEG", subsampling=1),
        "gray.jpg": encode_image(make_image(70, 55, 4).convert("L"), "JPEG"),
        "rotated.jpg": encode_image(make_image(75, 48, 5), "JPEG", exif=rotated, icc_profile=b"a profile"),
        "color.png": encode_image(make_image(59, 66, 6), "PNG", pnginfo=text),
    }


def unusual_files():
    """Return a dict from file name to content, for valid but uncommon images that may fall back to Pillow."""
    alpha = make_image(52, 47, 10).convert("RGBA")
    alpha.putalpha(make_image(52, 47, 11).convert("L"))
    with_late_text = encode_image(make_image(40, 40, 12), "PNG")
    chunk = io.BytesIO()
    PngImagePlugin.putchunk(chunk, b"tEXt", b"Comment\0after the pixels")
    return {
        "progressive.jpg": encode_image(make_image(81, 58, 13), "JPEG", progressive=True),
        "cmyk.jpg": encode_image(make_image(56, 49, 14).convert("CMYK"), "JPEG", icc_profile=b"a profile"),
        "pixel.jpg": encode_image(make_image(1, 1, 15), "JPEG"),
        "tiny.jpg": encode_image(make_image(3, 2, 16), "JPEG"),
        "line.png": encode_image(make_image(90, 1, 17), "PNG"),
        "column.png": encode_image(make_image(2, 230, 18), "PNG"),
        "flat.png": encode_image(Image.new("RGB", (40, 44), (200, 30, 90)), "PNG"),
        "gray.png": encode_image(make_image(45, 51, 19).convert("L"), "PNG"),
        "bits.png": encode_image(make_image(43, 50, 20).convert("1"), "PNG"),
        "palette.png": encode_image(make_image(53, 46, 21).quantize(40), "PNG"),
        "transparent.png": encode_image(make_image(53, 46, 22).quantize(12), "PNG", transparency=3, bits=4),
        "keyed.png": encode_image(
            make_image(57, 52, 28), "PNG", transparency=(1, 2, 3), dpi=(300, 300), icc_profile=b"a profile"
        ),
        "alpha.png": encode_image(alpha, "PNG"),
        "gray-alpha.png": encode_image(alpha.convert("LA"), "PNG"),
        "deep.png": encode_image(
            Image.fromarray(numpy.array(make_image(44, 48, 23).convert("L")).astype("u2") * 3), "PNG"
        ),
        "late-text.png": with_late_text[:-12] + chunk.getvalue() + with_late_text[-12:],
        "lossy.webp": encode_image(make_image(63, 57, 24), "WEBP"),
        "lossless.webp": encode_image(make_image(49, 54, 25), "WEBP", lossless=True),
        "alpha.webp": encode_image(alpha, "WEBP"),
        "animated.webp": encode_image(
            make_image(42, 45, 29), "WEBP", save_all=True, append_images=[make_image(42, 45, 30)], duration=70
        ),
        "bitmap.bmp": encode_image(make_image(41, 42, 26), "BMP"),
        "misnamed.jpg": encode_image(make_image(47, 43, 27), "PNG"),
    }


def damaged_files():
    """Return a dict from file name to content, for corrupt images on which Pillow raises an error."""
    files = {**ordinary_files(), **unusual_files()}
    cut = {
        f"truncated-{name}": files[name][: len(files[name]) * 3 // 4]
        for name in ("wide.jpg", "color.png", "lossy.webp")
    }
    return {**cut, "empty.jpg": b"", "text.jpg": b"not an image"}


def write_folder(root, files):
    """Write the files into two class directories under root, and return root."""
    for number, (name, content) in enumerate(files.items()):
        path = root / "ab"[number % 2] / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    return root


def describe_image(image):
    """Return an image's type, size and metadata as a string, omitting pixels and file encoding details."""
    if isinstance(image, Image.Image):
        info = {key: value for key, value in image.info.items() if not key.startswith(ENCODING)}
        return f"{type(image).__name__} {image.mode} {image.size} {image.format} {info}"
    return f"{type(image).__name__} {image.dtype} {tuple(image.shape)}"


class Witness:
    """A pass-through transform that records a description of its input and values from each global RNG."""

    def __init__(self):
        self.seen = []

    def __call__(self, image):
        self.seen.append(
            (describe_image(image), torch.rand(2).tolist(), torch.randn(1).item(), random.random(), numpy.random.rand())
        )
        return image

    def __repr__(self):
        return "Witness()"


class PipelineGenerator:
    """A seeded generator of random transform pipelines. Most are valid, but a few fail on small images."""

    def __init__(self, seed):
        self._random = random.Random(seed)
        self._versions = self._random.choice([[v1], [v2], [v1, v2]])
        self._channels = 3

    def recipe(self):
        """Return a random list of torchvision transforms."""
        choice, chance = self._random.choice, self._random.random
        early_tensor = self._versions == [v2] and chance() < 0.3
        steps = [v2.ToImage()] if early_tensor else []
        steps += [self._random_geometric_transform() for _ in range(choice([0, 1, 1, 1, 2]))]
        if not early_tensor:
            steps += [self._random_transform() for _ in range(choice([0, 1, 2, 3]))]
            if chance() < 0.1:
                self._channels = 1
                steps += [self._random_api_version().Grayscale(1), self._random_transform()]
        if early_tensor:
            steps += (
                self._maybe_random_erasing() + [v2.ToDtype(torch.float32, scale=True)] + self._random_float_transforms()
            )
        elif chance() < 0.9:
            steps += self._random_float_conversion() + self._random_float_transforms()
        if len(steps) > 2 and chance() < 0.3:
            steps[:2] = [self._random_api_version().Compose(steps[:2])]
        return steps

    def _random_api_version(self):
        return self._random.choice(self._versions)

    def _random_size(self):
        return self._random.choice(
            [self._random.randint(8, 72), (self._random.randint(1, 72), self._random.randint(1, 72)), 32]
        )

    def _random_range(self, low, high):
        return tuple(sorted(round(self._random.uniform(low, high), 3) for _ in range(2)))

    def _random_probability(self):
        return self._random.choice([0.5, 0.5, 0.8, 1, 0.0, self._random.random()])

    def _random_fill(self):
        return self._random.choice([0, 128, 255, 77.9, [200], tuple(self._random.sample(range(256), self._channels))])

    def _random_geometric_transform(self):
        choice, module = self._random.choice, self._random_api_version()
        shorter = self._random.randint(8, 80)
        return choice(
            [
                lambda: module.RandomResizedCrop(self._random_size(), interpolation=choice(FILTERS)),
                lambda: module.RandomResizedCrop(
                    self._random_size(), self._random_range(0.01, 1.3), self._random_range(0.2, 4), choice([0, 2, 3])
                ),
                lambda: module.Resize(self._random_size(), choice(FILTERS)),
                lambda: module.Resize(shorter, choice(FILTERS), max_size=shorter + self._random.randint(1, 30)),
                lambda: module.CenterCrop(self._random_size()),
                lambda: module.RandomCrop(self._random_size(), pad_if_needed=True, fill=choice([0, 200])),
                lambda: module.RandomCrop(
                    self._random_size(),
                    choice([None, 0, 4, (3, 9), (1, 0, 12, 5)]),
                    choice([True, True, False]),
                    choice([0, 99, [99] * self._channels]),
                    choice(["constant", "edge", "reflect", "symmetric"]),
                ),
                lambda: module.RandomHorizontalFlip(self._random_probability()),
                lambda: module.RandomVerticalFlip(self._random_probability()),
            ]
        )()

    def _random_transform(self):
        choice, module = self._random.choice, self._random_api_version()
        bins = choice([31, 31, 2, 10, 64])
        return choice(
            [
                self._random_geometric_transform,
                lambda: module.RandAugment(),
                lambda: module.RandAugment(
                    choice([0, 1, 3, 4]), self._random.randrange(bins), bins, choice(FILTERS), self._random_fill()
                ),
                lambda: module.TrivialAugmentWide(bins, choice(FILTERS), choice([None, self._random_fill()])),
                lambda: module.ColorJitter(0.4, 0.4, 0.4, 0.1),
                lambda: module.ColorJitter(
                    *(choice([0, 0.3, 1.5, self._random_range(0, 3)]) for _ in range(3)),
                    choice([0, 0.5, self._random_range(-0.5, 0.5)]),
                ),
                lambda: module.RandomGrayscale(self._random_probability()),
                lambda: module.Grayscale(self._channels),
                lambda: module.GaussianBlur(
                    choice([1, 3, 9, (3, 7), 23]), choice([(0.1, 2.0), 1.5, self._random_range(0.1, 6)])
                ),
                lambda: module.RandomSolarize(choice([0, 128, 130.5, 255]), self._random_probability()),
                lambda: module.RandomApply(
                    [self._random_transform() for _ in range(choice([1, 2]))], self._random_probability()
                ),
                lambda: module.RandomApply(torch.nn.ModuleList([self._random_transform()]), self._random_probability()),
            ]
        )()

    def _random_float_conversion(self):
        if self._random_api_version() is v1:
            return self._random.choice(
                [[v1.ToTensor()], [v1.ToTensor()], [v1.PILToTensor(), v1.ConvertImageDtype(torch.float32)]]
            )
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # v2.ToTensor is deprecated
            deprecated = v2.ToTensor()
        first = self._random.choice([v2.ToImage(), v2.PILToTensor()])
        return self._random.choice(
            [[first, v2.ToDtype(torch.float32, scale=True)], [first, v2.ConvertImageDtype()], [deprecated]]
        )

    def _random_float_transforms(self):
        chance, steps = self._random.random, []
        if chance() < 0.8:
            count = self._random.choice([1, self._channels])
            steps.append(
                self._random_api_version().Normalize(
                    [chance() for _ in range(count)], [0.1 + chance() for _ in range(count)]
                )
            )
        steps += self._maybe_random_erasing()
        if chance() < 0.1:
            steps.append(self._random_api_version().RandomHorizontalFlip())
        if v2 in self._versions and chance() < 0.5:
            steps.append(v2.ToPureTensor())
        return steps

    def _maybe_random_erasing(self):
        if self._random.random() < 0.6:
            return []
        value = self._random.choice([0, 1.0, "random", (1, 2, 3)[: self._channels]])
        shape = self._random.choice([{}, {"scale": self._random_range(0, 1), "ratio": self._random_range(0.1, 6)}])
        return [self._random_api_version().RandomErasing(self._random_probability(), value=value, **shape)]
