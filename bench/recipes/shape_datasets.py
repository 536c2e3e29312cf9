"""Datasets and transforms modeled on the code patterns ("shapes") found in public training programs."""

import io
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image, ImageFilter, ImageOps

from .photos import HEIGHT, MEAN, SIZE, STD, WIDTH, list_images, photos, transform
from .recipe import Job
from .store import cached_on_disk

MASKS = 64


@dataclass
class Rows:
    """A Dataset that builds each sample by calling read on its source."""

    sources: Sequence[tuple[Any, int]]  # (source, label) pairs
    read: Callable[[Any], dict[str, Any]]

    def __len__(self) -> int:
        return len(self.sources)

    def __getitem__(self, row: int) -> dict[str, Any]:
        source, label = self.sources[row]
        return {"label": label, **self.read(source)}


@cached_on_disk
def masks(job: Job, folder: Path) -> None:
    """Write segmentation masks as PNG files, each with smooth regions of two classes."""
    rng = np.random.default_rng(0)
    for number in range(MASKS):
        field = Image.fromarray(rng.integers(0, 256, (4, 6), "uint8")).resize((WIDTH, HEIGHT), Image.Resampling.BICUBIC)
        field.point(lambda value: value // 128).save(folder / f"{number}.png")


def compose_and_normalize(*steps: Any) -> Any:
    """Return a transform that applies steps, followed by ToTensor and Normalize."""
    from torchvision import transforms as t

    return t.Compose([*steps, t.ToTensor(), t.Normalize(MEAN, STD)])


def image_folder(job: Job, steps: Any) -> Any:
    from torchvision.datasets import ImageFolder

    return ImageFolder(photos(job), steps)


def standard_image_folder(job: Job) -> Any:
    return image_folder(job, transform("training"))


def timm_recipe(job: Job) -> Any:
    import timm.data

    options = {"auto_augment": "rand-m9-mstd0.5-inc1", "interpolation": "bicubic", "re_prob": 0.25, "re_mode": "pixel"}
    create: Any = vars(timm.data)["create_transform"]
    return image_folder(job, create(SIZE, is_training=True, **options))


def central_square(side: int, image: Image.Image) -> Image.Image:
    """Resize the image's shorter edge to side with Pillow, then crop the central square with numpy."""
    width, height = (round(length * side / min(image.size)) for length in image.size)
    array = np.asarray(image.resize((width, height), Image.Resampling.BICUBIC))
    left, top = (width - side) // 2, (height - side) // 2
    return Image.fromarray(array[top : top + side, left : left + side])


def function_first(job: Job) -> Any:
    from torchvision import transforms as t

    return image_folder(job, compose_and_normalize(t.Lambda(partial(central_square, 256)), t.RandomHorizontalFlip()))


def view_transform(side: int, scale: tuple[float, float], blur: float, solarize: float = 0) -> Any:
    """Return the augmentation for one view in self-supervised learning. blur and solarize are probabilities."""
    from torchvision import transforms as t

    def distort(image: Image.Image) -> Image.Image:
        if random.random() < blur:
            image = image.filter(ImageFilter.GaussianBlur(random.uniform(0.1, 2)))
        return ImageOps.solarize(image) if random.random() < solarize else image

    crop = t.RandomResizedCrop(side, scale, interpolation=t.InterpolationMode.BICUBIC)
    jitter = t.RandomApply([t.ColorJitter(0.4, 0.4, 0.2, 0.1)], 0.8)
    return compose_and_normalize(crop, t.RandomHorizontalFlip(), jitter, t.RandomGrayscale(0.2), distort)


def multi_view_dataset(min_area: float, num_small: int, job: Job) -> Any:
    """Return a Dataset that produces two large views and num_small small views of each image."""
    steps = [view_transform(SIZE, (min_area, 1), blur=1), view_transform(SIZE, (min_area, 1), blur=0.1, solarize=0.2)]
    steps += [view_transform(96, (0.05, 0.4), blur=0.5) for _ in range(num_small)]
    return image_folder(job, lambda image: [step(image) for step in steps])


def custom_dataset(job: Job) -> Any:
    from torchvision import transforms as t

    steps = compose_and_normalize(t.RandomResizedCrop(SIZE, (0.5, 1)), t.RandomHorizontalFlip())
    return Rows(list_images(job), lambda file: {"image": steps(Image.open(file).convert("RGB"))})


def hugging_face(job: Job) -> Any:
    import datasets
    from torchvision import transforms as t

    steps = compose_and_normalize(t.Resize(256), t.CenterCrop(256), t.RandomHorizontalFlip())
    features = datasets.Features(image=datasets.Image())
    table = datasets.Dataset.from_dict({"image": [str(file) for file, _ in list_images(job)]}, features)
    return table.with_transform(lambda batch: {"image": [steps(image.convert("RGB")) for image in batch["image"]]})


def segmentation(job: Job) -> Any:
    from torchvision import transforms as t

    f, folder = t.functional, masks(job)

    def read(file: Path) -> dict[str, Any]:
        side = random.randint(480, 800)
        image = f.resize(Image.open(file).convert("RGB"), side)
        mask = f.resize(Image.open(folder / f"{int(file.stem) % MASKS}.png"), side, t.InterpolationMode.NEAREST)
        if random.random() < 0.5:
            image, mask = f.hflip(image), f.hflip(mask)
        window = t.RandomCrop.get_params(image, (480, 480))
        image, mask = f.crop(image, *window), f.crop(mask, *window)
        return {"image": f.normalize(f.to_tensor(image), MEAN, STD), "mask": f.pil_to_tensor(mask)[0].long()}

    return Rows(list_images(job), read)


def cifar(job: Job) -> Any:
    """Return a CIFAR10 dataset with random pixels, bypassing the constructor, which requires the real files."""
    from torchvision import datasets
    from torchvision import transforms as t

    dataset = object.__new__(datasets.CIFAR10)
    datasets.VisionDataset.__init__(
        dataset, str(job.scratch), transform=compose_and_normalize(t.RandomCrop(32, 4), t.RandomHorizontalFlip())
    )
    rng = np.random.default_rng(0)
    dataset.data = rng.integers(0, 256, (job.size(10_000, 512), 32, 32, 3), "uint8")
    dataset.targets = rng.integers(10, size=len(dataset.data)).tolist()
    return dataset


def opencv(job: Job) -> Any:
    import albumentations as a
    import cv2

    cv2.setNumThreads(0)  # the workers use all cores already
    geometry = [a.RandomResizedCrop((SIZE, SIZE)), a.HorizontalFlip(), a.Affine(rotate=(-20, 20))]
    steps = a.Compose([*geometry, a.HueSaturationValue(), a.Normalize(), a.ToTensorV2()])

    def read(file: Path) -> dict[str, Any]:
        bgr: Any = cv2.imread(str(file))
        return dict(steps(image=cv2.cvtColor(bgr, cv2.COLOR_BGR2RGB)))

    return Rows(list_images(job), read)


def text(job: Job) -> Any:
    """Return a Dataset that converts each text to word IDs, and pads them to a fixed length."""
    import torch

    from .drop_in import MAX_WORDS, VOCABULARY_SIZE, texts

    vocabulary = {f"w{number}": number + 1 for number in range(VOCABULARY_SIZE)}

    def read(line: str) -> dict[str, Any]:
        ids = [vocabulary[word] for word in line.split()]
        return {"ids": torch.tensor(ids + [0] * (MAX_WORDS - len(ids)))}

    return Rows([(line, len(line) % 2) for line in texts(job)], read)


def audio(job: Job) -> Any:
    """Return a Dataset that decodes in-memory FLAC clips, each 10 seconds long at 16 kHz."""
    import soundfile

    def encode(seed: int) -> bytes:
        file = io.BytesIO()
        soundfile.write(file, np.random.default_rng(seed).normal(0, 0.01, 160_000), 16_000, format="FLAC")
        return file.getvalue()

    def decode(clip: bytes) -> dict[str, Any]:
        return {"audio": soundfile.read(io.BytesIO(clip), dtype="float32")[0]}

    return Rows([(encode(seed), seed % 2) for seed in range(job.size(256, 8))], decode)
