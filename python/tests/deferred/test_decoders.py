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
from chains import always_recording, failure, outline, pixels  # noqa: F401
from test_guarantees import Rows, compare, needs_pending_tensors

from shardfeed import DataLoader
from shardfeed._deferred import is_pending

pytestmark = [needs_pending_tensors, pytest.mark.filterwarnings("ignore::DeprecationWarning")]


def as_tensor(file):
    return torch.frombuffer(bytearray(file), dtype=torch.uint8)


def file_of(mode="RGB", format="JPEG", **options):
    return encode(picture(0, (120, 84), mode), format, **options)


@pytest.fixture(params=["torchvision", "torchcodec"])
def decode_upright(request):
    if request.param == "torchvision":
        return functools.partial(torchvision.io.decode_image, apply_exif_orientation=True)
    return pytest.importorskip("torchcodec.decoders").decode_image


def run(calls):
    """Check that each function in `calls` returns the same result under PyTorch's and shardfeed's DataLoader.

    Return a list that indicates, for each call, whether shardfeed deferred the decoding.
    """
    pending = []

    def read(row):
        try:
            image = calls[row]()
        except (OSError, RuntimeError, TypeError, ValueError) as error:
            image = torch.tensor(list(failure(error).encode()))
        pending.append(is_pending(image))
        return image

    compare(
        lambda: Rows(read, len(calls)),
        batch_size=len(calls),
        collate_fn=list,
        loop=lambda batch: [(outline(x), pixels(x)) for x in batch],
    )
    return pending[len(calls) :]


def exif(order, *entries):
    directory = b"".join(struct.pack(f"{order}HHIH2x", *entry) for entry in entries)
    return (
        b"Exif\0\0"
        + (b"II" if order == "<" else b"MM")
        + struct.pack(f"{order}HIH", 42, 8, len(entries))
        + directory
        + bytes(4)
    )


def with_segments(*segments):
    file = file_of()
    return as_tensor(
        file[:2] + b"".join(b"\xff\xe1" + struct.pack(">H", len(each) + 2) + each for each in segments) + file[2:]
    )


@pytest.mark.parametrize("order", "<>")
def test_only_upright_photos_are_pending(decode_upright, order):
    other, xmp = (0x128, 3, 1, 2), b"http://ns.adobe.com/xap/1.0/\0<x/>"
    upright = [[], [exif(order, other)], [exif(order, (0x112, 3, 1, 1), other), xmp]]
    turned = [[exif(order, other, (0x112, 3, 1, turn))] for turn in range(2, 9)]
    turned += [[xmp, exif(order, (0x112, 3, 1, 3))], [exif(order, (0x112, 3, 1, 3), (0x112, 3, 1, 1))]]
    calls = [functools.partial(decode_upright, with_segments(*segments)) for segments in upright + turned]
    assert run(calls) == [True] * len(upright) + [False] * len(turned), "only upright images should be deferred"


def test_damaged_metadata(decode_upright):
    rng = random.Random(0)
    calls = []
    for _ in range(200):
        segment = bytearray(exif(rng.choice("<>"), (0x100, 3, 1, 120), (0x112, 3, 1, rng.choice([1, 3, 6]))))
        segment[rng.randrange(len(segment))] = rng.choice([0, 1, 2, 3, 8, 0x12, 255])
        calls.append(
            functools.partial(
                decode_upright, with_segments(segment[: rng.choice([None, None, rng.randrange(len(segment))])])
            )
        )
    assert set(run(calls)) == {False, True}


def test_the_sources_and_modes_of_torchcodec(tmp_path):
    decoders = pytest.importorskip("torchcodec.decoders")
    path = tmp_path / "photo.jpg"
    path.write_bytes(file_of())
    sources = [path, str(path), file_of(), as_tensor(file_of()), file_of("L")]
    plain = [
        functools.partial(decode, source)
        for decode in (decoders.decode_image, decoders.decode_jpeg)
        for source in sources
    ]
    sources = [tmp_path / "missing.jpg", file_of(progressive=True), file_of(format="PNG"), file_of()[:-99], 7]
    others = [
        functools.partial(decode, source)
        for decode in (decoders.decode_image, decoders.decode_jpeg)
        for source in sources
    ]
    assert run(plain + others) == [True] * len(plain) + [False] * len(others), (
        "only valid baseline JPEGs should be deferred"
    )
    modes = ["UNCHANGED", "GRAY", "GRAY_ALPHA", "RGB_ALPHA", "none"]
    run(
        [
            functools.partial(decoders.decode_jpeg, file_of(colors), mode=mode)
            for colors in ("L", "RGB")
            for mode in modes
        ]
    )


def test_the_decoder_for_gpus_gets_an_ordinary_file():
    def read(row):
        try:
            return torchvision.io.decode_jpeg(as_tensor(file_of()), device="cuda").cpu()
        except Exception as error:  # raised on machines without a GPU
            return f"{type(error).__name__}: {error}"

    assert list(DataLoader(Rows(read, 1), collate_fn=str)) == [str([read(0)])]
