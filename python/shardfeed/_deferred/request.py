"""Describe the images that Go should compute, and the memory for them."""

from __future__ import annotations

from base64 import b64encode
from typing import Any

import numpy

from .._native.engine import Buffer
from .._native.operations import resizes_width_first
from .._native.runner import Runner
from .recipes import DEPTHS, Recipe, Source, Step, copy_in


class Output:
    """An image for Go to compute, and the memory for it. form and table are as in Go's deferred.Result."""

    def __init__(self, recipe: Recipe, form: str, table: bytes, buffer: Buffer) -> None:
        self.recipe = recipe
        self.form = form
        self.table = table
        self.buffer = buffer
        self._replayed: Any = None

    def store(self, image: Any) -> None:
        """Do Go's work with an image from Pillow."""
        if self.form == "image":
            self._replayed = image.im
            return
        bands = len(self.recipe.mode)
        pixels = numpy.asarray(image).reshape(image.height, image.width, bands)
        content = self.table or bytes(range(256)) * bands
        table = numpy.frombuffer(content, f"u{len(content) // (256 * bands)}").reshape(bands, 256)
        values = self.buffer.array.view(table.dtype)
        planes = values.reshape(bands, *pixels.shape[:2]) if self.form == "planes" else values.reshape(pixels.shape).transpose(2, 0, 1)
        for band in range(bands):
            planes[band] = table[band][pixels[..., band]]

    def core(self) -> Any:
        """Return the core of a computed image."""
        return copy_in(self.buffer.array, self.recipe.mode, self.recipe.size) if self._replayed is None else self._replayed


class Request:
    """The fields of Go's feed.DeferredImages, and the shared memory that they name."""

    def __init__(self, runner: Runner, by_source: dict[Source, list[Output]]) -> None:
        files = {source: source.data for source in by_source if isinstance(source.data, bytes)}
        tables = list({output.table: None for outputs in by_source.values() for output in outputs if output.table})
        packed = runner.pack([*files.values(), *tables])
        self.buffers = packed[:1]
        self._files = dict(zip(files, packed))
        self._tables = dict(zip(tables, packed[len(files) :]))
        sources = [self._source(source, outputs) for source, outputs in by_source.items()]
        self.fields = {"WidthFirst": resizes_width_first(), "Sources": sources}

    def _source(self, source: Source, outputs: list[Output]) -> dict[str, Any]:
        data, depth = (source.data, DEPTHS[source.mode]) if isinstance(source.data, Buffer) else (self._files[source], 0)
        self.buffers.append(data)
        width, height = source.size
        return {"Data": data.block(), "Depth": depth, "Width": width, "Height": height, "Results": list(map(self._result, outputs))}

    def _result(self, output: Output) -> dict[str, Any]:
        buffer = output.buffer
        assert buffer.place is not None
        self.buffers.append(buffer)
        steps = [_step(step) for step in output.recipe.steps if step.op != "rgb"]
        result = {"Steps": steps, "Channels": len(output.recipe.mode), "Form": output.form, "Output": buffer.block(), "Fresh": buffer.place.is_cold}
        if output.table:
            result["Table"] = self._tables[output.table].block()
        return result


def _step(step: Step) -> dict[str, Any]:
    return {"Op": step.op, "Table": b64encode(step.table).decode()} if step.table else {"Op": step.op, "Args": step.args}
