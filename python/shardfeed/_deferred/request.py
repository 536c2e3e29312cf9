"""Build the request that tells Go which images to compute and where to write them."""

from base64 import b64encode
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple

import numpy

from .._base.hints import Array, Json
from .._imaging.engine import Buffer, resizes_width_first, rounds_colors
from .._imaging.runner import NativeRunner
from .specs import (
    BYTES_PER_PIXEL,
    ENHANCERS,
    Core,
    ImageOperation,
    ImageSpec,
    SourceImage,
    copy_to_core,
    copy_from_core,
)

if TYPE_CHECKING:
    from PIL.Image import Image

PIXEL_STRIDE = 4  # the distance between adjacent pixels, in the units of Axis.source


class Axis(NamedTuple):
    """One loop of a strided copy: its length, and its strides in the source and target. See Go's deferred.Axis."""

    length: int
    source: int
    target: int

    @staticmethod
    def copy(target: Array, source: Array, origin: int, axes: Sequence[Axis]) -> None:
        """Perform the strided copy described by axes between two flat arrays.

        Reading starts at source[origin], and writing starts at target[0].
        """
        shape = [axis.length for axis in axes]
        values = numpy.ndarray(
            shape, source.dtype, source, origin * source.itemsize, [axis.source * source.itemsize for axis in axes]
        )
        numpy.ndarray(shape, target.dtype, target, 0, [axis.target * target.itemsize for axis in axes])[...] = values


class Output:
    """An image for Go to compute, and the buffer to write it to.

    form, table, origin and axes describe the output format. See the Go type deferred.Result.
    """

    def __init__(
        self, spec: ImageSpec, form: str, table: bytes, buffer: Buffer, origin: int = 0, axes: Sequence[Axis] = ()
    ) -> None:
        self.spec = spec
        self.form = form
        self.table = table
        self.buffer = buffer
        self.origin = origin
        self.axes = axes
        self._replayed: Core = None

    @classmethod
    def from_spec(cls, spec: ImageSpec, allocate: Callable[[int], Buffer]) -> Output:
        """Return an Output that stores the image in Pillow's pixel layout, in a buffer from allocate(size)."""
        width, height = spec.size
        return cls(spec, "image", b"", allocate(BYTES_PER_PIXEL[spec.mode] * width * height))

    def store(self, image: Image) -> None:
        """Store an image computed by Pillow, applying the same layout and lookup table as Go would."""
        if self.form == "image":
            self._replayed = image.im
            return
        bands = len(self.spec.mode)
        pixels = numpy.asarray(image).reshape(image.height, image.width, bands)
        content = self.table or bytes(range(256)) * bands
        table = numpy.frombuffer(content, f"u{len(content) // (256 * bands)}").reshape(bands, 256)
        values = self.buffer.array.view(table.dtype)
        if self.form == "strided":
            looked_up = numpy.empty((image.height, image.width, PIXEL_STRIDE), table.dtype)
        elif self.form == "planes":
            looked_up = values.reshape(bands, image.height, image.width).transpose(1, 2, 0)
        else:
            looked_up = values.reshape(pixels.shape)
        for band in range(bands):
            looked_up[..., band] = table[band][pixels[..., band]]
        if self.form == "strided":
            Axis.copy(values, looked_up.reshape(-1), self.origin, self.axes)

    def core(self) -> Core:
        """Return the computed pixels as Pillow's C image object."""
        return (
            copy_to_core(self.buffer.array, self.spec.mode, self.spec.size)
            if self._replayed is None
            else self._replayed
        )

    def as_source(self) -> SourceImage:
        """Return the computed image as a SourceImage, so that further operations can start from it."""
        if self._replayed is not None:
            copy_from_core(self._replayed, self.buffer.array)
        return SourceImage(self.buffer, self.spec.mode, self.spec.size)


class Request:
    """A request for Go to compute deferred images.

    fields is the JSON form of the Go type feed.DeferredImages, and buffers lists the shared memory that it refers
    to.
    """

    def __init__(self, runner: NativeRunner, by_source: dict[SourceImage, list[Output]]) -> None:
        files = {source: source.data for source in by_source if isinstance(source.data, bytes)}
        tables = list({output.table: None for outputs in by_source.values() for output in outputs if output.table})
        packed = runner.engine.pack([*files.values(), *tables])
        self.buffers = packed[:1]
        self._files = dict(zip(files, packed))
        self._tables = dict(zip(tables, packed[len(files) :]))
        self._rounds_colors = rounds_colors()
        sources = [self._encode_source(source, outputs) for source, outputs in by_source.items()]
        self.fields = {"WidthFirst": resizes_width_first(), "Sources": sources}

    def _encode_source(self, source: SourceImage, outputs: list[Output]) -> Json:
        data, depth = (
            (source.data, BYTES_PER_PIXEL[source.mode]) if isinstance(source.data, Buffer) else (self._files[source], 0)
        )
        self.buffers.append(data)
        width, height = source.size
        return {
            "Data": data.describe(),
            "Depth": depth,
            "Width": width,
            "Height": height,
            "Results": list(map(self._result, outputs)),
        }

    def _result(self, output: Output) -> Json:
        buffer = output.buffer
        self.buffers.append(buffer)
        operations = [self._operation(operation) for operation in output.spec.operations if operation.op != "rgb"]
        result = {
            "Steps": operations,
            "Channels": len(output.spec.mode),
            "Form": output.form,
            "Output": buffer.describe(),
            "Fresh": buffer.is_fresh(),
        }
        if output.table:
            result["Table"] = self._tables[output.table].describe()
        if output.form == "strided":
            result["Origin"] = output.origin
            result["Axes"] = [
                {"Length": length, "Source": source, "Target": target} for length, source, target in output.axes
            ]
        return result

    def _operation(self, operation: ImageOperation) -> Json:
        op, args, table = operation
        if table:
            return {"Op": op, "Table": b64encode(table).decode()}
        if op in ENHANCERS or op == "autocontrast":
            return {"Op": op, "Args": args, "RoundColors": self._rounds_colors}
        return {"Op": op, "Args": args}
