"""Tests that the torchvision and torchcodec decoders return pending (not yet computed) tensors.

The expected results come from the same decoders under PyTorch's DataLoader.
"""

import functools
import random
import struct

import pytest

torch = pytest.importorskip("torch")
torchvision = pytest.importorskip("torchvision")

from chain_files import encode, picture
from chains import always_recording, format_error, summarize, pixels  # noqa: F401
from test_guarantees import Rows, compare_loaders

from shardfeed import DataLoader
from shardfeed._deferred import is_pending

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def as_tensor(file):
    return torch.frombuffer(bytearray(file), dtype=torch.uint8)


def make_image_bytes(mode="RGB", format="JPEG", **options):
    return encode(picture(0, (120, 84), mode), format, **options)


@pytest.fixture(params=["torchvision", "torchcodec"])
def decode_upright(request):
    if request.param == "torchvision":
        return functools.partial(torchvision.io.decode_image, apply_exif_orientation=True)
    return pytest.importorskip("torchcodec.decoders").decode_image


def compare_decoding(calls):
    """Check that each function in `calls` returns the same result under PyTorch's and shardfeed's DataLoader.

    Return a list that indicates, for each call, whether shardfeed deferred the decoding.
    """
    pending = []

    def read(row):
        try:
            image = calls[row]()
        except (OSError, RuntimeError, TypeError, ValueError) as error:
            image = torch.tensor(list(format_error(error).encode()))
        pending.append(is_pending(image))
        return image

    compare_loaders(
        lambda: Rows(read, len(calls)),
        batch_size=len(calls),
        collate_fn=list,
        loop=lambda batch: [(summarize(x), pixels(x)) for x in batch],
    )
    return pending[len(calls) :]


def make_exif_segment(order, *entries):
    directory = b"".join(struct.pack(f"{order}HHIH2x", *entry) for entry in entries)
    return (
        b"Exif\0\0"
        + (b"II" if order == "<" else b"MM")
        + struct.pack(f"{order}HIH", 42, 8, len(entries))
        + directory
        + bytes(4)
    )


def make_jpeg_with_segments(*segments):
    file = make_image_bytes()
    return as_tensor(
        file[:2] + b"".join(b"\xff\xe1" + struct.pack(">H", len(each) + 2) + each for each in segments) + file[2:]
    )


@pytest.mark.parametrize("order", "<>")
def test_only_images_without_exif_rotation_are_deferred(decode_upright, order):
    other, xmp = (0x128, 3, 1, 2), b"http://ns.adobe.com/xap/1.0/\0<x/>"
    upright = [[], [make_exif_segment(order, other)], [make_exif_segment(order, (0x112, 3, 1, 1), other), xmp]]
    turned = [[make_exif_segment(order, other, (0x112, 3, 1, turn))] for turn in range(2, 9)]
    turned += [
        [xmp, make_exif_segment(order, (0x112, 3, 1, 3))],
        [make_exif_segment(order, (0x112, 3, 1, 3), (0x112, 3, 1, 1))],
    ]
    calls = [functools.partial(decode_upright, make_jpeg_with_segments(*segments)) for segments in upright + turned]
    assert compare_decoding(calls) == [True] * len(upright) + [False] * len(turned), (
        "only upright images should be deferred"
    )


def test_corrupt_exif_decodes_same_as_pytorch(decode_upright):
    rng = random.Random(0)
    calls = []
    for _ in range(200):
        segment = bytearray(
            make_exif_segment(rng.choice("<>"), (0x100, 3, 1, 120), (0x112, 3, 1, rng.choice([1, 3, 6])))
        )
        segment[rng.randrange(len(segment))] = rng.choice([0, 1, 2, 3, 8, 0x12, 255])
        calls.append(
            functools.partial(
                decode_upright,
                make_jpeg_with_segments(segment[: rng.choice([None, None, rng.randrange(len(segment))])]),
            )
        )
    assert set(compare_decoding(calls)) == {False, True}


def test_torchcodec_results_match_for_all_inputs_and_modes(tmp_path):
    decoders = pytest.importorskip("torchcodec.decoders")
    path = tmp_path / "photo.jpg"
    path.write_bytes(make_image_bytes())
    sources = [path, str(path), make_image_bytes(), as_tensor(make_image_bytes()), make_image_bytes("L")]
    plain = [
        functools.partial(decode, source)
        for decode in (decoders.decode_image, decoders.decode_jpeg)
        for source in sources
    ]
    sources = [
        tmp_path / "missing.jpg",
        make_image_bytes(progressive=True),
        make_image_bytes(format="PNG"),
        make_image_bytes()[:-99],
        7,
    ]
    others = [
        functools.partial(decode, source)
        for decode in (decoders.decode_image, decoders.decode_jpeg)
        for source in sources
    ]
    assert compare_decoding(plain + others) == [True] * len(plain) + [False] * len(others), (
        "only valid baseline JPEGs should be deferred"
    )
    modes = ["UNCHANGED", "GRAY", "GRAY_ALPHA", "RGB_ALPHA", "none"]
    compare_decoding(
        [
            functools.partial(decoders.decode_jpeg, make_image_bytes(colors), mode=mode)
            for colors in ("L", "RGB")
            for mode in modes
        ]
    )


def test_cuda_jpeg_decoding_is_unaffected():
    def read(row):
        try:
            return torchvision.io.decode_jpeg(as_tensor(make_image_bytes()), device="cuda").cpu()
        except Exception as error:  # raised on machines without a GPU
            return f"{type(error).__name__}: {error}"

    assert list(DataLoader(Rows(read, 1), collate_fn=str)) == [str([read(0)])]
