"""Generates and runs chains: random sequences of Pillow and torchvision calls.

A chain builds a small program from a seed, and runs each call as soon as it is generated. Its trace records the
source and outcome of each call. The trace includes an image's size and mode but not its pixels, because reading
them would force a deferred image to be computed.
"""

import copy
import ctypes
import functools
import hashlib
import io
import pickle
import random
import re
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import numpy as np
import pytest
import torch
import torchvision
from PIL import Image, ImageChops, ImageDraw, ImageEnhance, ImageFile, ImageFilter, ImageOps, ImageStat
from torch.utils.data._utils import collate
from torchvision import transforms, tv_tensors
from torchvision.transforms import v2

import chain_calls as calls
from chain_files import encode, picture

MAX_PIXELS = 500_000  # later calls do not use larger images; a corrupt header may claim a huge size
CLASSES = {cls: cls.__name__ for cls in (torch.Tensor, torch.nn.Parameter, tv_tensors.Image, tv_tensors.Mask)}


@pytest.fixture(autouse=True)
def always_recording(monkeypatch):
    """Keep deferring image operations, even though the test images are too small to benefit from it."""
    monkeypatch.setattr("shardfeed._deferred.cost._MOST_LOSS", 1 << 60)
    monkeypatch.setattr("shardfeed._deferred.handlers._FEWEST_PIXELS", 1)


def digest(data):
    return hashlib.sha1(data).hexdigest()[:12]


def format_error(error):
    return f"{type(error).__name__}: {re.sub('0x[0-9a-fA-F]{6,}', '0x', str(error))}"


def summarize(value):
    """Return a string that describes `value` for comparison, without reading image or tensor data."""
    if isinstance(value, Image.Image):
        is_file = isinstance(value, ImageFile.ImageFile)
        return f"image({value.mode}, {value.size}, {value.format}, is_file={is_file}, info={summarize(value.info)})"
    if isinstance(value, torch.Tensor):
        return f"tensor({tuple(value.shape)}, {value.dtype}, strides={value.stride()}, {CLASSES.get(type(value))})"
    if isinstance(value, np.ndarray):
        layout = f"{value.shape}, {value.dtype}, {value.strides}"
        return f"array({layout}, writeable={value.flags.writeable}, {digest(value.tobytes())})"
    if isinstance(value, bytes):
        return f"bytes({len(value)}, {digest(value)})"
    if isinstance(value, dict):
        return summarize(list(value.items()))
    if isinstance(value, (list, tuple)):
        text = ", ".join(map(summarize, value))
        return f"[{text}]" if len(value) < 20 else f"list({len(value)}, {digest(text.encode())})"
    return repr(value) if isinstance(value, (int, float, str, type(None), torch.device, torch.layout)) else "an object"


def pixels(value):
    """Return a hash of the pixel data in an image or tensor."""
    if isinstance(value, torch.Tensor):
        return digest(
            torch.empty(value.shape, dtype=value.dtype).copy_(value).view(-1).view(torch.uint8).numpy().tobytes()
        )
    return digest(value.tobytes() + bytes(value.getpalette() or []))


class Unpickler(pickle.Unpickler):
    def find_class(self, module, name):
        assert module.partition(".")[0] in {"PIL", "torch", "torchvision", "collections", "builtins", "copyreg"}, (
            f"{module}.{name}"
        )
        return super().find_class(module, name)


def repickle(value):
    """Pickle and unpickle `value`, checking that it uses only Pillow, torch, torchvision and standard classes."""
    return Unpickler(io.BytesIO(pickle.dumps(value))).load()


def read_memory(tensor):
    """Return the bytes of `tensor` by reading from its data pointer, as a C extension would."""
    tensor = tensor.contiguous()
    return ctypes.string_at(tensor.data_ptr(), tensor.numel() * tensor.element_size())


def in_thread(function):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function).result()


def overwrite(path):
    """Overwrite a file with zeros. Its size is preserved, because Pillow may have memory-mapped it."""
    with open(path, "r+b") as file:
        file.write(bytes(path.stat().st_size))


@functools.cache
def script(code):
    """Compile a module or function with TorchScript, if available. PyTorch 2.16 does not include TorchScript."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        return torch.jit.script(code) if hasattr(torch.jit, "script") else code


PADDING = torch.nn.Sequential(torch.nn.Identity(), torch.nn.ZeroPad2d(1))


def add_axis(tensor):
    tensor.unsqueeze_(0)
    return tensor + tensor.size(0)


def scripted(tensor, code=PADDING):
    # Disable optimization, which would make the first calls differ from later ones.
    with getattr(torch.jit, "optimized_execution", nullcontext)(False):
        return script(code)(tensor)


def in_pool(function, values):
    with ThreadPoolExecutor(2) as pool:
        return list(pool.map(function, values))


def collate_by_type(values):
    """Collate as object detection programs do: keep images in a list, and stack all other tensors."""
    functions = dict(collate.default_collate_fn_map)
    functions[tv_tensors.Image] = lambda batch, collate_fn_map: list(batch)
    functions[torch.Tensor] = lambda batch, collate_fn_map: torch.stack(
        batch
    )  # PyTorch's default function raises different errors inside a worker
    return collate.collate(values, collate_fn_map=functions)


@functools.singledispatch
def kind_of(value):
    return "other"


kind_of.register(torch.Tensor, lambda value: "tensor")
kind_of.register(tv_tensors.Image, lambda value: "image")

MODULES = [copy, io, random, torch, torchvision, tv_tensors, v2]
MODULES += [Image, ImageChops, ImageDraw, ImageEnhance, ImageFile, ImageFilter, ImageOps, ImageStat]
FUNCTIONS = [
    add_axis,
    collate_by_type,
    encode,
    in_pool,
    in_thread,
    kind_of,
    overwrite,
    picture,
    pixels,
    read_memory,
    repickle,
    scripted,
]
GLOBALS = {each.__name__.rpartition(".")[2]: each for each in MODULES + FUNCTIONS}
GLOBALS.update(np=np, T=transforms, F=transforms.functional)


class Chain:
    """A random program of image and tensor operations, generated from a seed."""

    def __init__(self, seed, files):
        self.seed, self.files = seed, files
        self.rng = random.Random(seed)
        self.oddity = self.rng.choice([0, 0, 0.03, 0.15])
        self.unknown_call_probability = self.rng.choice(
            [0, 0, 0.1, 0.35]
        )  # the probability of a call that cannot be deferred
        self.scope = {**GLOBALS, "path": files.folder.joinpath, "duplicate": self.duplicate}
        self.names = []  # the variable names of live images and tensors, newest last
        self.trace = []

    def duplicate(self, name):
        """Copy the image file `name` so that the generated program can modify it, and return the copy's path."""
        path = self.files.folder / f"copy-{self.seed}-{len(self.trace)}"
        path.unlink(missing_ok=True)
        path.write_bytes((self.files.folder / name).read_bytes())
        return path

    def call(self, source):
        """Execute `source` and log its outcome. Return the name of the result variable, or None if it raised."""
        name = f"x{len(self.trace)}"
        *statements, expression = source.split("\n")
        source = "\n".join([*statements, f"{name} = {expression}"])
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            warnings.simplefilter("ignore", ResourceWarning)  # its timing depends on the garbage collector
            warnings.simplefilter("ignore", SyntaxWarning)
            try:
                exec(source, self.scope)
                outcome = summarize(self.scope[name])
            except Exception as error:
                outcome, name = format_error(error), None
        if name:
            outcome += "".join(f", is {other}" for other in self.names if self.scope[other] is self.scope[name])
            self.register_result(name)
        for temporary in "image", "tensor":
            self.scope.pop(temporary, None)
        self.trace.append([source, outcome + "".join(f", warns {format_error(each.message)}" for each in caught)])
        return name

    def register_result(self, name):
        """Make the image or tensor in the variable `name` available as an input to later calls.

        The items of a short list or tuple are registered separately, under names such as x3_0.
        """
        value = self.scope[name]
        if isinstance(value, (list, tuple)) and len(value) <= 5:
            for k, part in enumerate(value):
                self.scope[f"{name}_{k}"] = part
                self.register_result(f"{name}_{k}")
        elif isinstance(value, Image.Image) and value.width * value.height <= MAX_PIXELS:
            self.names.append(name)
        elif isinstance(value, torch.Tensor) and value.numel() <= MAX_PIXELS:
            self.names.append(name)

    def variables_of_type(self, kind):
        return [name for name in self.names if isinstance(self.scope[name], kind)]

    def run_random_call(self, templates, x=""):
        """Run a randomly chosen call from `templates`, using the variable named `x` as its input."""
        value = self.scope.get(x)
        if isinstance(value, Image.Image):
            about = x, self.rng.choice(self.variables_of_type(Image.Image)), value.size, len(value.getbands())
        elif isinstance(value, torch.Tensor):
            bands, height, width = (1, 1, 1, *value.shape)[-3:]
            about = x, self.rng.choice(self.variables_of_type(torch.Tensor)), (width, height), bands
        else:
            about = ()
        return self.call(
            self.rng.choice(templates).format_map(calls.Arguments(self.rng, self.files, self.oddity, *about))
        )

    def delete_variable(self, name):
        self.names.remove(name)
        self.call(f"del {name}\nNone")

    def step(self):
        rng = self.rng
        if not self.names or rng.random() < 0.03:
            self.run_random_call(calls.FILE_SOURCES if rng.random() < 0.8 else calls.MEMORY_SOURCES)
            return
        changes = [call for name in calls.SOURCE_CHANGES if name in self.scope for call in calls.SOURCE_CHANGES[name]]
        if changes and rng.random() < 0.2:
            self.run_random_call(changes)
            return
        x = self.names[-1] if rng.random() < 0.75 else rng.choice(self.names)
        is_image = isinstance(self.scope[x], Image.Image)
        if rng.random() < self.unknown_call_probability:
            x = rng.choice([x, rng.choice(self.variables_of_type(Image.Image if is_image else torch.Tensor))])
            self.run_random_call(calls.UNKNOWN_ON_IMAGES if is_image else calls.UNKNOWN_ON_TENSORS, x)
        elif is_image:
            self.run_random_call(
                rng.choices([calls.PILLOW, calls.TORCHVISION, calls.TO_TENSOR, calls.IN_POOL], [6, 2, 2, 0.2])[0], x
            )
        else:
            self.run_random_call(rng.choices([calls.ARITHMETIC, calls.MOVING, calls.BY_TYPE], [3, 4, 2])[0], x)
        if x != self.names[-1] and rng.random() < 0.3:
            self.delete_variable(x)

    def select_results(self):
        """Return the newest image or tensor and a random subset of the older ones, keyed by variable name.

        Images are loaded first, so that they can be pickled.
        """
        chosen = [name for name in self.names if name == self.names[-1] or self.rng.random() < 0.4]
        if self.rng.random() < self.unknown_call_probability:
            for name in chosen:
                self.call(f"pixels({name})")
        images = self.variables_of_type(Image.Image)
        return {name: self.scope[name] for name in chosen if name not in images or self.call(f"{name}.load()\nNone")}

    def make_fixed_size_tensor(self, ending):
        """Resize the newest image and convert it to a 3×56×72 tensor with the code template `ending`."""
        for x in self.variables_of_type(Image.Image)[-1:]:
            if name := self.call(ending.format(f"{x}.convert('RGB').resize((72, 56), {self.rng.randrange(6)})")):
                return self.scope[name]
        return self.scope[self.call(ending.format("Image.new('RGB', (72, 56))"))]

    def run(self, ending=None):
        """Generate and run the program, and return a dict of its results.

        If the code template `ending` is given, return the fixed-size tensor that it produces instead.
        """
        try:
            self.call(f"random.seed({self.seed})\ntorch.default_generator.manual_seed({self.seed})\nNone")
            if self.rng.random() < 0.15:
                self.call("ImageFile.LOAD_TRUNCATED_IMAGES = True\nNone")
            for _ in range(self.rng.randint(3, 14)):
                self.step()
                if self.rng.random() < 0.01:
                    self.call("ImageFile.LOAD_TRUNCATED_IMAGES ^= True\nNone")
            self.call("(random.random(), torch.rand(1).item())")
            return self.make_fixed_size_tensor(ending) if ending else self.select_results()
        finally:
            ImageFile.LOAD_TRUNCATED_IMAGES = False
            if "file" in self.scope:
                self.scope["file"].close()
            self.scope.clear()
