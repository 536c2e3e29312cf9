"""Tests that an image pasted onto a solid-color canvas stays deferred, and matches PyTorch's DataLoader."""

import pytest

pytest.importorskip("torch")
pytest.importorskip("torchvision")

from chains import always_recording, format_error  # noqa: F401
from PIL import Image, ImageDraw
from test_guarantees import compare_rows, is_deferred, open_image

from shardfeed._imaging.interception import thread

BOXES = [None, (0, 30), (7, 9, 207, 169), (-20, -10), (100, 150), (-199, 219)]
FILLS = [("RGB", (122, 116, 104)), ("RGB", 0), ("RGB", "white"), ("L", 77), ("L", "teal")]


@pytest.mark.parametrize("size", [(220, 220), (200, 160)])
@pytest.mark.parametrize(("mode", "fill"), FILLS)
def test_canvas_is_deferred_after_paste(mode, fill, size):
    deferred = []

    def read(row):
        image = open_image(0).convert("L" if row % 2 else "RGB")
        image.info["of the photo"] = row
        canvas = Image.new(mode, size, fill)
        canvas.paste(image, BOXES[row // 2])
        if thread.recording is not None:
            deferred.append(is_deferred(canvas))
        image.paste(0, (0, 0, 50, 50))
        return canvas

    compare_rows(read, collate_fn=list, batch_size=12)
    assert deferred == [True] * 10 + [size == (220, 220)] * 2  # the last box lies outside the smaller canvas


USES = {
    "nothing": lambda canvas, image: None,
    "drawn before": lambda canvas, image: (ImageDraw.Draw(canvas).line((0, 0, 219, 219)), canvas.paste(image)),
    "drawn after": lambda canvas, image: (canvas.paste(image), ImageDraw.Draw(canvas).line((0, 0, 219, 219))),
    "two photos": lambda canvas, image: (canvas.paste(image), canvas.paste(image, (50, 50))),
    "itself": lambda canvas, image: canvas.paste(canvas, (5, 5)),
    "a mask": lambda canvas, image: canvas.paste(image, (5, 5), image.convert("L")),
    "a mask as the box": lambda canvas, image: canvas.paste(image, image.convert("L")),
    "a color": lambda canvas, image: canvas.paste((9, 8, 7), (5, 5, 20, 20)),
    "on the photo": lambda canvas, image: image.paste(canvas, (50, 50)),
    "a wrong box": lambda canvas, image: canvas.paste(image, (0, 0, 10, 10)),
    "a box of floats": lambda canvas, image: canvas.paste(image, (0.5, 0.5)),
    "a closed photo": lambda canvas, image: (image.close(), canvas.paste(image)),
    "a closed canvas": lambda canvas, image: (canvas.close(), canvas.paste(image)),
    "a wrong color": lambda canvas, image: Image.new("RGB", (99, 99), "no color"),
    "a wrong size": lambda canvas, image: Image.new("RGB", (99, -99)),
}


@pytest.mark.parametrize("use", USES)
def test_canvas_results_and_errors_match_pillow(use):
    def read(row):
        canvas = Image.new("RGB", (220, 220), (1, 2, 3))
        image = open_image(row)
        try:
            USES[use](canvas, image)
        except (TypeError, ValueError) as error:
            return format_error(error), open_image(row)
        return canvas, image

    assert compare_rows(read, collate_fn=list, batch_size=12)["samples"]
