"""Tests that images stay deferred in Hugging Face transformers image processors.

The expected results come from the same processors under PyTorch's DataLoader.
"""

import functools
import sys

import numpy
import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("torchvision")
transformers = pytest.importorskip("transformers")

from chains import always_recording, format_error, summarize, pixels  # noqa: F401
from PIL import Image
from test_guarantees import Rows, compare_loaders, open_image
from torchvision.transforms import functional
from transformers import image_transforms

from shardfeed._deferred import arrays, handlers, is_pending, processors
from shardfeed._frameworks import patches
from shardfeed._imaging.interception import thread

HAS_BACKENDS = hasattr(transformers, "CLIPImageProcessorPil")
ON_ARRAYS = "Pil" if HAS_BACKENDS else ""  # the class name suffix of the NumPy-based processors
ON_TENSORS = "" if HAS_BACKENDS else "Fast"
BACKENDS = ["", "Pil"] if HAS_BACKENDS else [""]
MODELS = [
    "Beit",
    "Bit",
    "Blip",
    "CLIP",
    "ConvNext",
    "DPT",
    "DeiT",
    "Levit",
    "MobileNetV2",
    "PoolFormer",
    "Segformer",
    "Siglip",
    "ViT",
]
SMALL = {"size": {"shortest_edge": 48}, "crop_size": {"height": 40, "width": 44}}


def make_clip_processor(backend=ON_ARRAYS, **options):
    return getattr(transformers, f"CLIPImageProcessor{backend}")(**{**SMALL, **options})


def snapshot(value):
    """Return a snapshot of `value` that compares equal only if the types, dtypes, strides and data are identical."""
    if hasattr(value, "items") or type(value) in (list, tuple):
        return type(value), [snapshot(item) for item in (value.items() if hasattr(value, "items") else value)]
    return type(value), summarize(value), pixels(value) if isinstance(value, torch.Tensor) else None


def compare_processing(process, rows=2):
    """Check that process(row) returns the same result under PyTorch's and shardfeed's DataLoader.

    Return a list that indicates, for each row, whether the image stayed deferred through the whole processor.
    """
    deferred = []

    def read(row):
        recording = thread.recording
        try:
            result = process(row)
        except (RuntimeError, TypeError, ValueError) as error:
            result = {"error": format_error(error)}
        if recording is not None:
            deferred.append(is_pending(result.get("pixel_values")) and not recording.forced)
        return result

    compare_loaders(lambda: Rows(read, rows), batch_size=rows, collate_fn=list, loop=snapshot)
    return deferred


def pad_to_square(image):
    canvas = Image.new("RGB", (image.width, image.width), (122, 116, 104))
    canvas.paste(image, (0, (image.width - image.height) // 2))
    return canvas


@pytest.mark.parametrize("backend", BACKENDS)
@pytest.mark.parametrize("model", MODELS)
def test_default_processors_keep_images_deferred(model, backend):
    processor = getattr(transformers, f"{model}ImageProcessor{backend}")()
    calls = [
        lambda: processor(open_image(0), return_tensors="pt"),
        lambda: processor.preprocess([pad_to_square(open_image(1)), open_image(2)], return_tensors="pt"),
    ]
    assert compare_processing(lambda row: calls[row]()) == [True, True]


@pytest.mark.parametrize("backend", BACKENDS)
def test_detr_processor_defers_when_no_padding_is_needed(backend):
    processor = getattr(transformers, f"DetrImageProcessor{backend}")(size={"shortest_edge": 64, "longest_edge": 99})
    assert compare_processing(lambda row: processor([open_image(0), open_image(40)][: row + 1], return_tensors="pt"))[0]


OPTIONS = {  # name: (processor options, whether a NumPy-based processor keeps the image deferred)
    "no resize": ({"do_resize": False}, True),
    "bytes": ({"do_rescale": False, "do_normalize": False}, True),
    "one mean": ({"image_mean": 0.3, "image_std": 0.7}, True),
    "a crop that pads": ({"crop_size": {"height": 70, "width": 51}}, False),
    "a crop of three lines": ({"crop_size": {"height": 3, "width": 20}}, False),
    "arrays": ({"return_tensors": "np"}, False),
    "lists": ({"return_tensors": None}, False),
    "a wrong mean": ({"image_mean": [0.5] * 16}, False),
    "a wrong filter": ({"resample": 17}, False),
    "a wrong layout": ({"input_data_format": "channels_first"}, False),
}


@pytest.mark.parametrize("name", OPTIONS)
def test_processor_defers_only_with_supported_options(name):
    options, stays_deferred = OPTIONS[name]
    processor = make_clip_processor()
    assert (
        compare_processing(lambda row: processor(open_image(row), **{"return_tensors": "pt", **options}))
        == [stays_deferred] * 2
    )


@pytest.mark.parametrize("backend", BACKENDS)
@pytest.mark.parametrize("converts", [False, True])
def test_non_rgb_and_array_inputs_match_pytorch(backend, converts):
    def image(row):
        picture = open_image(row).convert(["L", "RGB", "RGBA", "P", "RGB"][row])
        if row == 1:
            picture.info["transparency"] = open_image(row).getpixel((99, 99))
        return numpy.array(picture) if row == 4 else picture

    processor = make_clip_processor(backend, do_convert_rgb=converts)
    assert compare_processing(lambda row: processor(image(row), return_tensors="pt"), rows=5)[0] == converts


@pytest.mark.parametrize(
    "place", ["subclass", "property", "partialmethod", "constructor", "instance", "class", "module"]
)
def test_overridden_rescale_receives_real_arrays(place, monkeypatch):
    processor = make_clip_processor()
    seen = set()

    def rescale(image, *args, **kwargs):
        seen.add(type(image))
        return torch.from_numpy(image).div(300).numpy()

    members = {
        "subclass": staticmethod(rescale),
        "property": property(lambda _: rescale),
        "partialmethod": functools.partialmethod(staticmethod(rescale)),
        "constructor": type("Rescale", (), {"__new__": lambda _, *args, **kwargs: rescale(*args, **kwargs)}),
    }
    if place in members:
        processor = type("Own", (type(processor),), {"rescale": members[place]})(**SMALL)
    elif place == "module":
        monkeypatch.setattr(
            sys.modules[processor.rescale.__module__], "np_rescale" if HAS_BACKENDS else "rescale", rescale
        )
    else:
        monkeypatch.setattr(processor if place == "instance" else type(processor), "rescale", staticmethod(rescale))
    assert compare_processing(lambda row: processor(open_image(row), return_tensors="pt")) == [False, False]
    assert seen == {numpy.ndarray}


def test_to_numpy_array_outside_processor_returns_real_array():
    processor = make_clip_processor()

    def process(row):
        processor(open_image(row), return_tensors="pt")
        return {"array": transformers.image_utils.to_numpy_array(open_image(row))}

    compare_processing(process)


def test_mutating_placeholder_array_affects_only_its_views():
    def process(row):
        with processors._with_stand_ins(True):
            array = transformers.image_utils.to_numpy_array(open_image(row))
            view = image_transforms.center_crop(array, (150, 190))
            scaled = image_transforms.rescale(array, 0.5)
            assert (type(scaled) is arrays.StandIn) == (thread.recording is not None)
            array[:20] = 7
            view //= 2
            return arrays.materialize(
                {
                    "all": [
                        array,
                        view,
                        1 - scaled,
                        numpy.flip(scaled, 0),
                        numpy.add(array, view[0, 0]),
                        numpy.array([scaled]),
                    ]
                }
            )

    compare_processing(process)


def test_resize_after_rescale_uses_rescaled_values():
    def process(row):
        with processors._with_stand_ins(True):
            scaled = image_transforms.rescale(transformers.image_utils.to_numpy_array(open_image(row)), 1 / 255)
            return arrays.materialize({"array": image_transforms.resize(scaled, (50, 60))})

    compare_processing(process)


def test_self_check_leaves_user_tensors_pending():
    processor = make_clip_processor()

    def process(row):
        tensor = functional.to_tensor(open_image(row))
        return {"other": tensor, **processor(open_image(row), return_tensors="pt")}

    assert compare_processing(process) == [True, True]


def test_pending_tensor_input_does_not_pause_deferring():
    processor = make_clip_processor(ON_TENSORS)
    handlers._is_pillow_class.cache_clear()
    stats = compare_loaders(
        lambda: Rows(
            lambda row: processor(functional.pil_to_tensor(open_image(row)), return_tensors="pt")["pixel_values"]
        )
    )
    assert (stats["python_samples"], stats["reason"]) == (0, "")


def test_self_check_detects_incorrect_crop(monkeypatch):
    handler = processors.HANDLERS["transformers.image_transforms"]["center_crop"]

    def mirrored(recording, image, *args, **kwargs):
        result = handler(recording, image, *args, **kwargs)
        if result is not NotImplemented:
            result.spec = result.spec.then(processors.ImageOperation("transpose", (0,)))
        return result

    diversion = processors.Diversion(image_transforms.center_crop, mirrored)
    usual = handlers.diversion_to
    monkeypatch.setattr(handlers, "diversion_to", lambda *key: diversion if key[0] is handler else usual(*key))
    processor = make_clip_processor()
    with pytest.warns(UserWarning, match="the transformers image processor"):
        assert compare_processing(lambda row: processor(open_image(row), return_tensors="pt")) == [False, False]


def test_patch_table_lists_all_intercepted_functions():
    declared = {
        f"transformers.{patch.owner}.{patch.name}".replace(":", ".")
        for feature in patches.FOR_DATALOADER
        for patch in feature.patches
    }
    assert {f"{module}.{path}" for module, paths in processors.HANDLERS.items() for path in paths} <= declared
