"""Tests that intercepted functions accept and reject the same arguments as the originals."""

import io

import pytest

torchvision = pytest.importorskip("torchvision")

from chains import always_recording  # noqa: F401
from PIL import Image
from test_decoders import compare_decoding, make_image_bytes
from test_guarantees import compare_rows


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_path_is_deferred_only_if_decoder_accepts_paths(tmp_path):
    pytest.importorskip("torchvision")
    path = tmp_path / "image.jpg"
    path.write_bytes(make_image_bytes())

    def decode_jpeg():
        with pytest.raises((AttributeError, RuntimeError, TypeError, ValueError)):
            torchvision.io.decode_jpeg(str(path))
        return torchvision.io.read_file(str(path))

    assert compare_decoding([lambda: torchvision.io.decode_image(str(path)), decode_jpeg]) == [True, False]


def test_unknown_argument_raises_same_error_as_pillow():
    def read(row):
        image = Image.open(io.BytesIO(make_image_bytes()))
        with pytest.raises(TypeError) as caught:
            image.resize((32, 32), unknown=True)
        return str(caught.value), image.resize((32, 32))

    assert compare_rows(read, collate_fn=list)["samples"] > 0
