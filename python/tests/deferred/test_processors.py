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

from chains import always_recording, failure, outline, pixels  # noqa: F401
from PIL import Image
from test_guarantees import Rows, compare, needs_pending_tensors, photo
from torchvision.transforms import functional
from transformers import image_transforms

from shardfeed._deferred import arrays, handlers, is_pending, processors, tensors
from shardfeed._frameworks import patches
from shardfeed._imaging.interception import thread

HAS_BACKENDS = hasattr(transformers, "CLIPImageProcessorPil")
ON_ARRAYS = "Pil" if HAS_BACKENDS else ""  # the class name suffix of the NumPy-based processors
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


def clip(backend=ON_ARRAYS, **options):
    return getattr(transformers, f"CLIPImageProcessor{backend}")(**{**SMALL, **options})


def described(value):
    """Return a snapshot of `value` that compares equal only if the types, dtypes, strides and data are identical."""
    if hasattr(value, "items") or type(value) in (list, tuple):
        return type(value), [described(item) for item in (value.items() if hasattr(value, "items") else value)]
    return type(value), outline(value), pixels(value) if isinstance(value, torch.Tensor) else None


def run(process, rows=2):
    """Check that process(row) returns the same result under PyTorch's and shardfeed's DataLoader.

    Return a list that indicates, for each row, whether the image stayed deferred through the whole processor.
    """
    deferred = []

    def read(row):
        recording = thread.recording
        try:
            result = process(row)
        except (RuntimeError, TypeError, ValueError) as error:
            result = {"error": failure(error)}
        if recording is not None and tensors._CAN_DEFER:
            deferred.append(is_pending(result.get("pixel_values")) and not recording.forced)
        elif recording is not None:  # this PyTorch version cannot defer tensors, so Go computes them immediately
            deferred.append(set(recording.forced) == {"the conversion to a tensor"})
        return result

    compare(lambda: Rows(read, rows), batch_size=rows, collate_fn=list, loop=described)
    return deferred


def on_square(image):
    canvas = Image.new("RGB", (image.width, image.width), (122, 116, 104))
    canvas.paste(image, (0, (image.width - image.height) // 2))
    return canvas


@pytest.mark.parametrize("backend", BACKENDS)
@pytest.mark.parametrize("model", MODELS)
def test_default_processors(model, backend):
    processor = getattr(transformers, f"{model}ImageProcessor{backend}")()
    calls = [
        lambda: processor(photo(0), return_tensors="pt"),
        lambda: processor.preprocess([on_square(photo(1)), photo(2)], return_tensors="pt"),
    ]
    assert run(lambda row: calls[row]()) == [True, True]


@pytest.mark.parametrize("backend", BACKENDS)
def test_a_detector_that_pads_nothing(backend):
    processor = getattr(transformers, f"DetrImageProcessor{backend}")(size={"shortest_edge": 64, "longest_edge": 99})
    assert run(lambda row: processor([photo(0), photo(40)][: row + 1], return_tensors="pt"))[0]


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
def test_options(name):
    options, stays_deferred = OPTIONS[name]
    processor = clip()
    assert run(lambda row: processor(photo(row), **{"return_tensors": "pt", **options})) == [stays_deferred] * 2


@pytest.mark.parametrize("backend", BACKENDS)
@pytest.mark.parametrize("converts", [False, True])
def test_other_images(backend, converts):
    def image(row):
        picture = photo(row).convert(["L", "RGB", "RGBA", "P", "RGB"][row])
        if row == 1:
            picture.info["transparency"] = photo(row).getpixel((99, 99))
        return numpy.array(picture) if row == 4 else picture

    processor = clip(backend, do_convert_rgb=converts)
    assert run(lambda row: processor(image(row), return_tensors="pt"), rows=5)[0] == converts


@pytest.mark.parametrize(
    "place", ["subclass", "property", "partialmethod", "constructor", "instance", "class", "module"]
)
def test_the_programs_code_gets_real_arrays(place, monkeypatch):
    processor = clip()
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
    assert run(lambda row: processor(photo(row), return_tensors="pt")) == [False, False]
    assert seen == {numpy.ndarray}


def test_the_shared_steps_give_the_program_real_arrays():
    processor = clip()

    def process(row):
        processor(photo(row), return_tensors="pt")
        return {"array": transformers.image_utils.to_numpy_array(photo(row))}

    run(process)


def test_a_change_to_a_stand_in_reaches_only_its_views():
    def process(row):
        with processors._with_stand_ins(True):
            array = transformers.image_utils.to_numpy_array(photo(row))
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

    run(process)


def test_a_resize_after_rescaling_gets_the_rescaled_values():
    def process(row):
        with processors._with_stand_ins(True):
            scaled = image_transforms.rescale(transformers.image_utils.to_numpy_array(photo(row)), 1 / 255)
            return arrays.materialize({"array": image_transforms.resize(scaled, (50, 60))})

    run(process)


@needs_pending_tensors
def test_the_self_check_leaves_the_programs_tensors_pending():
    processor = clip()

    def process(row):
        tensor = functional.to_tensor(photo(row))
        return {"other": tensor, **processor(photo(row), return_tensors="pt")}

    assert run(process) == [True, True]


@needs_pending_tensors
def test_a_pending_tensor_as_the_input_costs_no_search_for_strays():
    processor = clip("")
    handlers._is_pillow_class.cache_clear()
    stats = compare(
        lambda: Rows(lambda row: processor(functional.pil_to_tensor(photo(row)), return_tensors="pt")["pixel_values"])
    )
    assert (stats["python_samples"], stats["reason"]) == (0, "")


def test_the_self_check_notices_another_crop(monkeypatch):
    handler = processors.HANDLERS["transformers.image_transforms"]["center_crop"]

    def mirrored(recording, image, *args, **kwargs):
        result = handler(recording, image, *args, **kwargs)
        if result is not NotImplemented:
            result.spec = result.spec.then(processors.ImageOperation("transpose", (0,)))
        return result

    diversion = processors.Diversion(image_transforms.center_crop, mirrored)
    usual = handlers.diversion_to
    monkeypatch.setattr(handlers, "diversion_to", lambda *key: diversion if key[0] is handler else usual(*key))
    processor = clip()
    with pytest.warns(UserWarning, match="the transformers image processor"):
        assert run(lambda row: processor(photo(row), return_tensors="pt")) == [False, False]


def test_the_table_of_patches_has_the_diverted_steps():
    declared = {
        f"transformers.{patch.owner}.{patch.name}".replace(":", ".")
        for feature in patches.FOR_DATALOADER
        for patch in feature.patches
    }
    assert {f"{module}.{path}" for module, paths in processors.HANDLERS.items() for path in paths} <= declared
