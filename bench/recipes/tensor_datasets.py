"""Datasets modeled on programs that convert images to tensors or arrays early, and transform them in that form."""

from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from .photos import MEAN, SIZE, STD, list_images, generate_image, photos
from .recipe import Job
from .shape_datasets import Rows, image_folder

CLIP_SIDE, CLIP_GRAY = 336, (122, 116, 104)
SMALL_SIDE = 96


def pad_to_square(image: Image.Image) -> Image.Image:
    """Return the image centered on a gray square canvas."""
    side = max(image.size)
    square = Image.new("RGB", (side, side), CLIP_GRAY)
    square.paste(image, ((side - image.width) // 2, (side - image.height) // 2))
    return square


def clip_rows(job: Job, processor_class: Any) -> Rows:
    processor = processor_class(size={"shortest_edge": CLIP_SIDE}, crop_size={"height": CLIP_SIDE, "width": CLIP_SIDE})

    def read(file: Path) -> dict[str, Any]:
        square = pad_to_square(Image.open(file).convert("RGB"))
        return {"image": processor(square, return_tensors="pt")["pixel_values"][0]}

    return Rows(list_images(job), read)


def processor(job: Job) -> Any:
    """Return a LLaVA-style Dataset that uses the tensor-based CLIP image processor."""
    import transformers

    return clip_rows(job, transformers.CLIPImageProcessor)


def slow_processor(job: Job) -> Any:
    """Return a LLaVA-style Dataset that uses the CLIP image processor based on Pillow and numpy.

    In transformers 4, that processor is simply called CLIPImageProcessor.
    """
    import transformers

    return clip_rows(job, getattr(transformers, "CLIPImageProcessorPil", transformers.CLIPImageProcessor))


def patch_dataset(job: Job) -> Any:
    """Return a Qwen-VL-style Dataset, whose processor splits each image into patches."""
    import transformers

    cut: Any = transformers.Qwen2VLImageProcessor()
    return Rows(list_images(job), lambda file: dict(cut(Image.open(file), return_tensors="pt")))


def compose_and_normalize(*steps: Any) -> Any:
    """Return a transform that applies steps, converts the resulting uint8 tensor to float32, and normalizes it."""
    import torch
    from torchvision.transforms import v2

    return v2.Compose([*steps, v2.ToDtype(torch.float32, scale=True), v2.Normalize(MEAN, STD)])


def training_transform(*initial_steps: Any) -> Any:
    """Return a transform that applies initial_steps, followed by the standard torchvision v2 training transforms."""
    from torchvision.transforms import v2

    return compose_and_normalize(*initial_steps, v2.RandomResizedCrop(SIZE), v2.RandomHorizontalFlip())


def decode_image_dataset(job: Job) -> Any:
    from torchvision.io import decode_image

    steps = training_transform()
    return Rows(list_images(job), lambda file: {"image": steps(decode_image(str(file), mode="RGB"))})


def decoded_folder(job: Job) -> Any:
    from torchvision.datasets import ImageFolder
    from torchvision.io import decode_image

    return ImageFolder(photos(job), training_transform(), loader=decode_image)


def to_image_first(job: Job) -> Any:
    from torchvision.transforms import v2

    steps = training_transform(v2.ToImage())
    return Rows(list_images(job), lambda file: {"image": steps(Image.open(file).convert("RGB"))})


def blurred_view(side: int, scale: tuple[float, float]) -> Any:
    """Return a DINOv2-style augmentation for one view. GaussianBlur converts the image to a tensor and back."""
    from torchvision.transforms import InterpolationMode, v2

    crop = v2.RandomResizedCrop(side, scale, interpolation=InterpolationMode.BICUBIC)
    jitter = v2.RandomApply([v2.ColorJitter(0.4, 0.4, 0.2, 0.1)], 0.8)
    blur = v2.RandomApply([v2.GaussianBlur(9)], 0.5)
    return compose_and_normalize(crop, v2.RandomHorizontalFlip(), jitter, v2.RandomGrayscale(0.2), blur, v2.ToImage())


def blurred_views(job: Job) -> Any:
    steps = [blurred_view(256, (0.32, 1))] * 2 + [blurred_view(112, (0.05, 0.32))] * 8
    return image_folder(job, lambda image: [step(image) for step in steps])


def small_views(job: Job) -> Any:
    """Return a Dataset modeled on SimCLR for STL10: two views of a small in-memory image, blurred with conv2d."""
    import torch
    from torchvision import transforms as t

    kernel = torch.full((3, 1, 1, 9), 1 / 9)

    def blur(image: Image.Image) -> Any:
        batch = t.functional.to_tensor(image).unsqueeze(0)
        return t.functional.to_pil_image(torch.conv2d(batch, kernel, padding="same", groups=3)[0])

    jitter = t.RandomApply([t.ColorJitter(0.8, 0.8, 0.8, 0.2)], 0.8)
    view = t.Compose(
        [t.RandomResizedCrop(SMALL_SIDE), t.RandomHorizontalFlip(), jitter, t.RandomGrayscale(0.2), blur, t.ToTensor()]
    )

    def read(array: Any) -> dict[str, Any]:
        image = Image.fromarray(array)
        return {"first": view(image), "second": view(image)}

    rng = np.random.default_rng(0)
    arrays = [np.asarray(generate_image(rng, 0).resize((SMALL_SIDE, SMALL_SIDE))) for _ in range(job.size(128, 8))]
    return Rows([(array, 0) for array in arrays], read)


def numpy_dataset(job: Job) -> Any:
    """Return a Dataset that crops images and scales their values with numpy, as is common in diffusion code."""
    import torch

    def read(file: Path) -> dict[str, Any]:
        image = Image.open(file).convert("RGB").resize((342, 256), Image.Resampling.BICUBIC)
        square = np.array(image)[:, 43:299]
        scaled = (square / 127.5 - 1).astype("float32")
        return {"image": torch.from_numpy(scaled).permute(2, 0, 1)}

    return Rows(list_images(job), read)
