"""Tests of which transforms and datasets are recognized as unmodified torchvision. They don't need Go."""

import functools
import json
import os
import subprocess
import sys
import types
from unittest import mock

import numpy
import pytest

torchvision = pytest.importorskip("torchvision")

import torch
from native_cases import PipelineGenerator, Witness, describe_image, ordinary_files, unusual_files, write_folder
from PIL import Image, ImageEnhance, ImageFile, ImageOps, JpegImagePlugin
from torch.utils.data import ConcatDataset, Dataset, Subset
from torchvision import transforms as v1
from torchvision.datasets import DatasetFolder, ImageFolder, ImageNet, folder
from torchvision.transforms import InterpolationMode, v2

from shardfeed._imaging import stock
from shardfeed._native import folders, metadata
from shardfeed._native.transforms import translate

CASES = int(os.environ.get("SHARDFEED_CASES", 100))
MEAN, STD = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
both_versions = pytest.mark.parametrize("module", [v1, v2], ids=["v1", "v2"])


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    return write_folder(tmp_path_factory.mktemp("photos"), {**ordinary_files(), **unusual_files()})


def op_names(steps):
    return [op["Op"] for op in steps.ops]


def wrap_function(function):
    @functools.wraps(function)
    def wrapper(*arguments, **options):
        return function(*arguments, **options)

    return wrapper


PATCHES = pytest.mark.parametrize(
    "patch",
    [wrap_function, lambda function: mock.Mock(wraps=function), functools.partial, torch.no_grad()],
    ids=["wraps", "mock", "partial", "decorator"],
)


def test_imagenet_pipeline_translates_to_native_ops():
    steps = translate(
        v1.Compose([v1.RandomResizedCrop(224), v1.RandomHorizontalFlip(), v1.ToTensor(), v1.Normalize(MEAN, STD)])
    )
    crop = {
        "Height": 224,
        "Width": 224,
        "Scale": [0.08, 1],
        "Ratio": [3 / 4, 4 / 3],
        "Interpolation": "bilinear",
        "V2": False,
    }
    assert steps.ops == [
        {"Op": "RandomResizedCrop", **crop, "WidthFirst": mock.ANY},
        {"Op": "RandomHorizontalFlip", "P": 0.5, "V2": False},
        {"Op": "ToFloats", "Multiply": False},
        {"Op": "Normalize", "Mean": list(MEAN), "Std": list(STD)},
    ]
    assert steps.reason == ""


@both_versions
def test_torchvision_presets_translate_fully_to_native_ops(module):
    bilinear = InterpolationMode.BILINEAR
    to_floats = v2.ToDtype(torch.float, scale=True) if module is v2 else v1.ConvertImageDtype(torch.float)
    end = [module.PILToTensor(), to_floats, module.Normalize(MEAN, STD), module.RandomErasing(0.1)] + [
        v2.ToPureTensor()
    ] * (module is v2)
    crop = [module.RandomResizedCrop(176, interpolation=bilinear, antialias=True), module.RandomHorizontalFlip(0.5)]
    for start in (
        [*crop, module.TrivialAugmentWide(interpolation=bilinear)],
        [*crop, module.RandAugment(interpolation=bilinear, magnitude=9)],
        [module.Resize(232, interpolation=bilinear, antialias=True), module.Resize(224)],
    ):
        steps = translate(module.Compose(start + end))
        assert (len(steps.ops), steps.reason) == (len(start + end), "")


@pytest.mark.parametrize("version, width_first", [("11.3.0.post1", True), ("12.1.0", True), ("13.0.0", False)])
def test_resize_axis_order_depends_on_pillow_version(monkeypatch, version, width_first):
    monkeypatch.setattr("PIL.__version__", version)
    assert translate(v1.Resize(8)).ops[0]["WidthFirst"] is width_first


@pytest.mark.parametrize("version, rounds", [("11.3.0.post1", False), ("13.0.0", False), ("13.1.0", True)])
def test_color_rounding_depends_on_pillow_version(monkeypatch, version: str, rounds: bool) -> None:
    monkeypatch.setattr("PIL.__version__", version)
    for transform in v1.ColorJitter(0.4), v1.RandAugment(), v1.TrivialAugmentWide():
        assert translate(transform).ops[0]["RoundColors"] is rounds


def test_translate_stops_at_timm_specific_transforms():
    timm = pytest.importorskip("timm")
    evaluation, training = (translate(timm.data.create_transform(224, is_training=each)) for each in (False, True))
    assert op_names(evaluation) == ["Resize", "CenterCrop"]
    assert evaluation.reason == "timm.data.transforms.MaybeToTensor: the transform is a subclass of ToTensor"
    assert training.ops == []
    assert "RandomResizedCropAndInterpolation" in training.reason


def test_translate_stops_at_custom_function_and_reports_it():
    def to_rgb(image):  # open_clip uses a function like this
        return image.convert("RGB")

    steps = translate(v1.Compose([v1.Resize(224, 3), v1.CenterCrop(224), to_rgb, v1.ToTensor()]))
    assert op_names(steps) == ["Resize", "CenterCrop"]
    assert "to_rgb: the transform is not from torchvision" in steps.reason
    assert len(steps.transforms) == 4


@both_versions
def test_nested_compose_and_sequential_are_flattened(module):
    flip, crop, blur = module.RandomHorizontalFlip(), module.Resize(8), module.GaussianBlur(3)
    apply = module.RandomApply([module.Compose([blur, flip])], 0.25)
    steps = translate(
        module.Compose([v1.Compose([crop, torch.nn.Sequential(flip, torch.nn.Identity())]), v1.Compose([]), apply])
    )
    assert op_names(steps)[:4] == ["Resize", "RandomHorizontalFlip", "Identity", "Identity"]
    assert [op["Op"] for op in translate(v1.Compose([apply, v1.ToTensor()])).ops[0]["Then"]] == [
        "GaussianBlur",
        "RandomHorizontalFlip",
    ]
    assert translate(None).transforms == []


@both_versions
def test_translate_detects_modified_transform_attributes(module):
    crop = module.RandomResizedCrop(64)
    recipe = module.Compose([crop])
    translate(recipe)
    crop.size, crop.scale = (96, 80), (0.5, 0.6)
    recipe.transforms.append(module.PILToTensor())
    first, second = translate(recipe).ops
    assert (first["Height"], first["Width"], first["Scale"], second["Op"]) == (96, 80, [0.5, 0.6], "ToBytes")
    crop.ratio = (1.0, 1.0)
    if module is v1:
        assert translate(recipe).ops[0]["Ratio"] == [1, 1]
    else:
        assert "ratio attribute was modified" in translate(recipe).reason


@pytest.mark.parametrize(
    "mean", [0.5, [0.5], numpy.full(3, 0.5), torch.full((3,), 0.5), list(torch.full((3,), 0.5))], ids=repr
)
def test_normalize_mean_may_be_scalar_list_array_or_tensor(mean):
    assert translate(v1.Compose([v1.ToTensor(), v1.Normalize(mean, STD)])).ops[1]["Mean"] == [0.5] * 3


@pytest.mark.parametrize(
    "recipe, reason",
    [
        ([v1.Resize(8, InterpolationMode.LANCZOS)], "Resize: interpolation="),
        ([v1.Resize(8, "bilinear")], "Resize: interpolation="),
        ([v1.Resize(8, max_size=8)], "Resize: max_size=8"),
        ([v2.Resize(None, max_size=8)], "Resize: size=None"),
        ([v2.ToImage(), v2.Resize(8, antialias=False)], "Resize: antialias=False"),
        ([v2.ToImage(), v2.Resize(8, antialias=None)], "Resize: antialias=None"),
        ([v1.RandomCrop(8, padding=-1)], "RandomCrop: padding=-1"),
        ([v1.RandomCrop(8, 2, fill=(1, 2))], "RandomCrop: fill="),
        ([v1.RandomCrop(8, 2, fill=300)], "RandomCrop: fill="),
        ([v2.ToImage(), v2.RandomCrop(8, 2, fill=(1, 2, 3), padding_mode="edge")], "RandomCrop: fill="),
        ([v1.RandAugment(magnitude=31)], "RandAugment: magnitude=31"),
        ([v1.RandomHorizontalFlip(float("nan"))], "RandomHorizontalFlip: p=nan"),
        ([v1.RandomResizedCrop(8, ratio=(numpy.float64(0.5), 2))], "RandomResizedCrop: ratio="),
        ([v1.Normalize(MEAN, STD)], "Normalize: the native transform does not support a Pillow image as input"),
        ([v1.ToTensor(), v1.Normalize(MEAN, (1, 0, 1))], "Normalize: std="),
        ([v1.Grayscale(), v1.ToTensor(), v2.Normalize(MEAN, STD)], "Normalize: mean="),
        ([v2.ToImage(), v2.ToDtype(torch.float16, scale=True)], "ToDtype: dtype=torch.float16"),
        ([v2.ToImage(), v2.ToDtype(torch.float32)], "ToDtype: scale=False"),
        (
            [v2.ToImage(), v1.RandomHorizontalFlip()],
            "RandomHorizontalFlip: torchvision v1 transforms are not supported natively on a tv_tensors.Image, "
            "because their output type can vary",
        ),
        (
            [v1.RandomApply([v1.Grayscale()])],
            "RandomApply: a randomly applied transform that changes the image's type or channels "
            "is not supported natively",
        ),
        (
            [v1.RandomApply([v1.RandomRotation(5)])],
            "RandomApply: RandomRotation: the transform has no native implementation",
        ),
        ([v1.Lambda(abs)], "Lambda: the transform has no native implementation"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_unsupported_transform_arguments_fall_back_to_python(recipe, reason):
    steps = translate(v1.Compose(recipe))
    assert len(steps.ops) == len(recipe) - 1
    assert steps.reason.startswith(reason)


def to_native_array(image):
    """Convert a Pillow image or a tensor to the array layout that the native code returns."""
    if isinstance(image, Image.Image):
        return numpy.array(image).reshape(image.height, image.width, -1)
    return numpy.ascontiguousarray(image.numpy())


def test_custom_transform_gets_same_input_after_native_ops(root):
    paths = sorted(root.glob("*/*"))
    (keyed,) = root.glob("*/keyed.png")
    with_info = 0
    for seed in range(CASES):
        recipe = PipelineGenerator(seed).recipe()
        steps = translate(v1.Compose([*recipe[: seed % 4 + 1], Witness()]))
        json.dumps(steps.ops, allow_nan=False)
        for path in (keyed, paths[seed % len(paths)]):
            if not steps.admits(len(steps.ops), path):
                continue
            torch.manual_seed(seed)
            try:
                want = v1.Compose(steps.transforms[: len(steps.ops)])(folder.default_loader(path))
            except RuntimeError, ValueError:  # the image is too small
                continue
            got = steps.value(len(steps.ops), to_native_array(want), path)
            assert describe_image(got) == describe_image(want), (seed, path.name, recipe)
            assert numpy.array_equal(to_native_array(got), to_native_array(want))
            with_info += bool(getattr(got, "info", None))
    assert with_info > CASES // 10


def test_extracted_metadata_matches_pillow_image_info(root):
    for path in root.glob("*/*"):
        assert metadata.info_of(path) == metadata.info_of(path.read_bytes()) == folder.default_loader(path).info, (
            path.name
        )


def test_randomly_dropped_metadata_forces_python_fallback(root):
    """Files with metadata run in Python if random choices decide whether a custom transform sees Image.info."""
    paths = {path.name: path for path in root.glob("*/*")}
    start = [v1.RandomResizedCrop(8), v1.RandAugment(), v1.RandomHorizontalFlip()]
    steps = translate(v1.Compose([*start, Witness()]))
    assert len(steps.ops) == 3
    refused = {name for name, path in paths.items() if not steps.admits(3, path)}
    assert refused == {
        "rotated.jpg",
        "tall.jpg",
        "cmyk.jpg",
        "color.png",
        "keyed.png",
        "late-text.png",
        "transparent.png",
        "animated.webp",
        "bitmap.bmp",
    }
    assert not steps.admits(3, root / "missing.jpg")
    for certain in (start[:1], [*start, v1.GaussianBlur(3)], [*start, v1.RandomRotation(5), v1.ToTensor()]):
        steps = translate(v1.Compose([*certain, Witness()]))
        assert steps.admits(len(steps.ops), paths["rotated.jpg"])


def test_native_resize_preserves_all_image_metadata(root):
    info = translate(v1.Resize(1)).value(1, numpy.zeros((1, 1, 3), "u1"), root / "b/tall.jpg").info
    assert info == folder.default_loader(root / "b/tall.jpg").info
    assert info["dpi"] == (72, 72)


def test_output_tensor_is_writable_and_pil_image_is_a_copy():
    array = numpy.zeros((1, 2, 1), "u1")
    image = translate(v1.Compose([v1.Grayscale(), v1.ToTensor()])).value(1, array, None)
    array += 1
    array.flags.writeable = False
    translate(v2.ToImage()).value(1, array, None).add_(1)
    assert (image.getpixel((0, 0)), array.max()) == (0, 1)


@both_versions
def test_transform_subclass_falls_back_to_python(module):
    class Crop(module.Resize):
        pass

    class Compose(module.Compose):
        pass

    disguised = type("Resize", (module.Resize,), {"__module__": module.Resize.__module__})
    for transform in (Crop(8), disguised(8), Compose([module.Resize(8)])):
        steps = translate(transform)
        assert (steps.ops, steps.transforms) == ([], [transform])
        assert "subclass" in steps.reason


@PATCHES
@pytest.mark.parametrize(
    "module, owner, method",
    [
        (v1, v1.RandomResizedCrop, "forward"),
        (v1, v1.RandomResizedCrop, "get_params"),
        (v1, v1.RandomResizedCrop, "__call__"),
        (v1, v1.Compose, "__call__"),
        (v1, torch.nn.Module, "__call__"),
        (v1, torch.nn.Module, "_call_impl"),
        (v2, v2.RandomResizedCrop, "make_params"),
        (v2, v2.RandomResizedCrop, "forward"),
        (v2, v2.Transform, "_call_kernel"),
        (v2, v2.Compose, "forward"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_monkeypatched_transform_class_falls_back_to_python(module, owner, method, patch):
    recipe = module.Compose([module.RandomResizedCrop(8)])
    assert len(translate(recipe).ops) == 1
    with mock.patch.object(owner, method, patch(getattr(owner, method))):
        steps = translate(recipe)
    assert steps.ops == []
    assert f"{owner.__name__}.{method} is patched" in steps.reason
    assert len(translate(recipe).ops) == 1


def test_method_copied_from_another_transform_counts_as_patch(monkeypatch):
    monkeypatch.setattr(v1.RandomHorizontalFlip, "forward", v1.RandomVerticalFlip.forward)
    assert translate(v1.RandomHorizontalFlip()).ops == []


def test_replaced_code_object_is_detected_on_next_patch_scan(monkeypatch):
    flip = v1.RandomHorizontalFlip()
    assert translate(flip).ops
    with monkeypatch.context() as patches:
        patches.setattr(type(flip).forward, "__code__", v1.RandomVerticalFlip.forward.__code__)
        stock.changed()
        assert translate(flip).ops == []
    stock.changed()


@both_versions
def test_monkeypatched_instance_falls_back_to_python(module):
    crop = module.Resize(8)
    crop.forward = types.MethodType(wrap_function(module.Resize.forward), crop)
    assert translate(crop).reason == "Resize: attribute forward is patched"
    assert translate(module.Resize(8)).reason == ""


def test_modified_v2_randaugment_tables_are_detected(monkeypatch):
    recipe = v2.Compose([v2.RandAugment(), v2.ToImage()])
    space = v2.RandAugment._AUGMENTATION_SPACE
    for change in ({"Rotate": space["ShearX"]}, {"Rotate": (space["Rotate"][0], False)}, {"Invert": space["Identity"]}):
        with mock.patch.dict(space, change):
            assert "modified list of augmentations (_AUGMENTATION_SPACE)" in translate(recipe).reason
    assert translate(recipe).reason == ""
    monkeypatch.setattr(v2.RandAugment, "_transformed_types", (torch.Tensor,))
    assert "modified list of input types (_transformed_types)" in translate(recipe).reason


@both_versions
def test_transform_with_forward_hook_falls_back_to_python(module):
    crop, hooks = module.Resize(8), torch.nn.modules.module
    for register in (
        crop.register_forward_hook,
        crop.register_forward_pre_hook,
        hooks.register_module_forward_hook,
        hooks.register_module_forward_pre_hook,
    ):
        with register(lambda *arguments: None):
            assert "hook" in translate(crop).reason
        assert translate(crop).reason == ""


@PATCHES
@pytest.mark.parametrize(
    "owner, name",
    [
        (v1.functional, "resize"),
        (v1._functional_pil, "hflip"),
        (v1.autoaugment, "_apply_op"),
        (v2.functional, "resized_crop"),
        (v2.functional._geometry, "_resize_image_pil"),
        (v2.functional._geometry, "_crop_image_pil"),
        (folder, "pil_loader"),
        (Image, "open"),
        (Image.Image, "convert"),
        (ImageFile.ImageFile, "load"),
        (ImageOps, "equalize"),
        (ImageEnhance.Color, "enhance"),
        (JpegImagePlugin.JpegImageFile, "resize"),
        (torch, "rand"),
        (torch, "randint"),
        (torch.Tensor, "uniform_"),
        (sys.modules["builtins"], "open"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_monkeypatched_function_is_reported_by_name(owner, name, patch):
    with mock.patch.object(owner, name, patch(getattr(owner, name))):
        reason = stock.changed()
    assert reason.endswith(f"{name} is patched")


class ModuleProxy:
    """A proxy that forwards attribute access to a module, and so could override any of its functions."""

    def __init__(self, module):
        self._module = module

    def __getattr__(self, name):
        return getattr(self._module, name)


def copy_module(module):
    copy = types.ModuleType(module.__name__)
    vars(copy).update(vars(module))
    return copy


@pytest.mark.parametrize("replace", [ModuleProxy, copy_module, lambda module: json], ids=["object", "copy", "other"])
@pytest.mark.parametrize(
    "owner, name",
    [
        (v1.transforms, "F"),
        (v1.transforms, "torch"),
        (v1.transforms, "math"),
        (v1.autoaugment, "F"),
        (v1.functional, "F_pil"),
        (v1.functional, "F_t"),
        (v1.functional, "np"),
        (v1._functional_pil, "ImageOps"),
        (v2._geometry, "F"),
        (v2._auto_augment, "_FT"),
        (v2.functional._geometry, "_FP"),
        (v2.functional._geometry, "PIL"),
        (v2.functional._type_conversion, "_F"),
        (folder, "Image"),
        (Image, "core"),
        (ImageEnhance, "Image"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_replaced_module_is_reported_by_name(owner, name, replace):
    with mock.patch.object(owner, name, replace(getattr(owner, name))):
        assert stock.changed() == f"{owner.__name__}.{name} is patched"
    assert stock.changed() == ""


def test_replaced_submodule_is_reported_as_patched():
    with mock.patch("PIL.Image", ModuleProxy(Image)):
        assert stock.changed().endswith(".PIL is patched")


def test_swapped_library_function_is_reported_as_patched():
    for owner, name, other in (
        (v2.functional, "resize", v1.functional.resize),
        (v1._functional_tensor, "conv2d", torch.conv1d),
    ):
        with mock.patch.object(owner, name, other):
            assert stock.changed() == f"{owner.__name__}.{name} is patched"


def test_custom_kernels_plugins_and_defaults_are_detected():
    class Brightness(ImageEnhance.Brightness):
        pass

    kernels = v2.functional._utils._KERNEL_REGISTRY[v2.functional.resize]
    for change, reason in (
        (
            mock.patch.object(v2.functional, "horizontal_flip", v2.functional.vertical_flip),
            "horizontal_flip is patched",
        ),
        (mock.patch.object(ImageEnhance, "Brightness", Brightness), "Brightness is patched"),
        (mock.patch.object(folder, "open", wrap_function(open), create=True), "folder.open is patched"),
        (
            mock.patch.dict(kernels, {Image.Image: wrap_function(kernels[Image.Image])}),
            "a custom kernel is registered for resize",
        ),
        (mock.patch.dict(Image.OPEN, JPEG=(lambda file, name: None, JpegImagePlugin._accept)), "plugin JPEG"),
        (
            mock.patch.dict(Image.OPEN, FAST=(lambda file, name: None, lambda prefix: prefix.startswith(b"\x89PNG"))),
            "plugin FAST",
        ),
        (mock.patch.dict(Image.OPEN, ANY=(lambda file, name: None, None)), "plugin ANY"),
        (mock.patch.dict(Image.DECODERS, jpeg=ImageFile.PyDecoder), "decoder jpeg"),
        (mock.patch.object(torchvision, "_image_backend", "accimage"), "backend is accimage"),
        (torch.device("meta"), "default device is meta"),
    ):
        with change:
            assert reason in stock.changed()
    with torchvision.tv_tensors.set_return_type("TVTensor"):
        assert "TVTensor" in stock.changed()
    torch.set_default_dtype(torch.float64)
    try:
        assert stock.changed() == "the default dtype is torch.float64"
    finally:
        torch.set_default_dtype(torch.float32)


def test_common_global_settings_keep_native_path_enabled(monkeypatch):
    Image.init()
    monkeypatch.setattr(ImageFile, "LOAD_TRUNCATED_IMAGES", True)
    monkeypatch.setattr(Image, "MAX_IMAGE_PIXELS", None)
    monkeypatch.setattr(Image, "ANTIALIAS", Image.Resampling.LANCZOS, raising=False)
    monkeypatch.setitem(Image.OPEN, "HEIF", (lambda file, name: None, lambda prefix: prefix[4:8] == b"ftyp"))
    monkeypatch.setattr(torch.nn.Module, "__init__", wrap_function(torch.nn.Module.__init__))  # as torch.compile does
    monkeypatch.setattr(
        torch.nn.functional, "interpolate", wrap_function(torch.nn.functional.interpolate)
    )  # torchvision has already imported the original
    monkeypatch.setitem(
        sys.modules, "torchvision.transforms.functional_tensor", v1.functional
    )  # a common shim for packages that import this removed module
    with torch.device("cpu"):
        assert stock.changed() == ""
    assert translate(v2.Resize(8)).reason == ""


def test_monkeypatch_applied_before_import_is_detected():
    """A Pillow patch applied before shardfeed is imported is detected, and the check doesn't import torch."""
    program = """
import functools, sys
from PIL import Image
original = Image.open
Image.open = functools.wraps(original)(lambda *arguments: original(*arguments))
from shardfeed._imaging import stock
from shardfeed._native import folders, transforms
print(stock.changed(), transforms.translate(abs).reason, folders.refusal([1]), folders.locate([1], 0), sep="\\n")
print("torch" in sys.modules)
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True).splitlines() == [
        "PIL.Image.open is patched",
        "builtins.abs: the transform is not from torchvision",
        "builtins.list is not an ImageFolder",
        "None",
        "False",
    ]


@pytest.fixture
def paths(root, monkeypatch):
    """Return a factory for ImageFolders that yield (dataset, file path) in place of each image."""
    monkeypatch.setattr(folder, "pil_loader", lambda path: path)

    def make():
        dataset = ImageFolder(root, transform=lambda path: (dataset, path))
        return dataset

    return make


def test_locate_resolves_nested_subset_and_concat_indices(paths):
    first, second, other = paths(), paths(), [((None, ""), 0)] * 3
    inner = ConcatDataset(
        [
            Subset(first, numpy.array([4, -2, 0])),
            other,
            Subset(second, torch.tensor([-1, 7])),
            Subset(first, ()),
            second,
        ]
    )
    dataset = Subset(
        ConcatDataset([Subset(inner, range(-1, -len(inner) - 1, -1)), inner]), list(torch.arange(-2 * len(inner), 12))
    )
    for index in range(-len(dataset), len(dataset)):
        (leaf, path), _ = dataset[index]
        want = None if leaf is None else (leaf, [each for each, _ in leaf.samples].index(path))
        assert [folders.locate(dataset, row) for row in (index, numpy.int64(index), torch.tensor(index))] == [want] * 3
    assert folders.refusal(dataset) == "builtins.list is not an ImageFolder"
    assert folders.refusal(Subset(first + second, [0])) == ""


def test_locate_returns_none_for_invalid_indices(paths):
    leaf = paths()
    for dataset in (leaf, Subset(leaf, numpy.arange(len(leaf))), ConcatDataset([leaf])):
        for row in (len(leaf), -len(leaf) - 1, 1.0, "1", None, [1], slice(2), True, torch.tensor(1, dtype=torch.uint8)):
            assert folders.locate(dataset, row) is None


def test_imagenet_is_read_as_an_image_folder(paths):
    dataset = ImageNet.__new__(ImageNet)
    vars(dataset).update(vars(paths()))
    assert folders.locate(dataset, 1) == (dataset, 1)


def test_unsupported_datasets_fall_back_to_python(root):
    class Mine(ImageFolder):
        pass

    class Indices(list):
        pass

    together = ImageFolder(root)
    together.__getitems__ = lambda rows: rows
    for dataset, reason in (
        (Mine(root), "Mine is a subclass of ImageFolder"),
        (ImageFolder(root, loader=Image.open), "uses a custom loader"),
        (DatasetFolder(root, folder.default_loader, (".jpg",)), "is not an ImageFolder"),
        (Subset(ImageFolder(root), Indices([0])), "Subset.indices has unsupported type Indices"),
        (Subset(together, [0]), "ImageFolder is patched"),
    ):
        assert folders.locate(dataset, 0) is None
        assert reason in folders.refusal(dataset)


@pytest.mark.parametrize(
    "owner, method",
    [
        (ImageFolder, "__getitem__"),
        (DatasetFolder, "__getitem__"),
        (Subset, "__getitem__"),
        (Subset, "__getitems__"),
        (ConcatDataset, "__getitem__"),
        (Dataset, "__getitems__"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_monkeypatched_dataset_falls_back_to_python(root, owner, method):
    dataset = Subset(ConcatDataset([ImageFolder(root)]), [0])
    assert folders.locate(dataset, 0)
    with mock.patch.object(owner, method, wrap_function(getattr(owner, method, Subset.__getitems__)), create=True):
        assert folders.locate(dataset, 0) is None
        assert "is patched" in folders.refusal(dataset)
    assert folders.locate(dataset, 0)


class Preset:
    """A wrapper class that only calls a Compose, like the presets in torchvision's reference scripts."""

    def __init__(self, *steps):
        self.steps = v1.Compose(list(steps))

    def __call__(self, picture):
        """Apply the pipeline. This docstring and the choice of names must not prevent native translation."""
        return self.steps(picture)


def test_translate_unwraps_trivial_wrapper_class():
    steps = translate(v1.Compose([Preset(v1.Resize(8), v1.CenterCrop(4)), v1.ToTensor()]))
    assert (op_names(steps), steps.reason) == (["Resize", "CenterCrop", "ToFloats"], "")


@pytest.mark.parametrize(
    "members",
    [
        {"__call__": lambda self, picture: [self.steps(picture), self.steps(picture)]},
        {"__call__": lambda self, picture: self.steps(picture) * 2},
        {"__call__": lambda self, picture: self.steps(picture.rotate(90))},
        {"__call__": lambda self, picture: self.steps(self)},
        {"__call__": lambda self, picture, *, other: self.steps(picture)},
        {"__call__": staticmethod(Preset.__call__)},
        {"steps": property(lambda self: abs, lambda self, value: vars(self).update(steps=value))},
        {"__getattribute__": lambda self, name: abs if name == "steps" else object.__getattribute__(self, name)},
    ],
)
def test_wrapper_class_with_extra_logic_falls_back_to_python(members):
    assert translate(type("Other", (Preset,), members)(v1.ToTensor())).ops == []
