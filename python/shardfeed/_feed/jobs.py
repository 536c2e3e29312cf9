"""Get the jobs of a Stream's transform from Go, and send their results: see cmd/shardfeed/internal/feed/jobs."""

from __future__ import annotations

import json
import struct
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from .calls import Calls

LOOP = -1  # the worker number of the training loop's process, if that runs the transform itself

_SIZE = struct.Struct("=q")


class Job(NamedTuple):
    """Some rows that Go asks a worker to transform."""

    transform: int  # the index of the transform to run
    packed: bool  # whether Go will pack the results
    per_token: list[str] | None  # the columns with a value for each token that pack takes, if they are known
    keep: list[str]  # the option keep of pack
    tokens: str  # the column that pack was given, or ""
    seeds: list[int]  # the random seed of each row
    payload: memoryview | bytearray  # the encoded rows, which rows.decode reads
    is_trial: bool = False  # whether the result only shows Go the columns
    origins: bool = False  # whether a wrong __input__ is an error
    optional: Sequence[str] = ()  # the token columns that a document may lack


class Column(NamedTuple):
    """A column of a result, whose rows differ in length."""

    name: str
    type: str
    offsets: Any  # an array of int32
    values: Any  # an array, or bytes
    shape: tuple[int, ...] = ()  # the shape of one item of a row


def encode(description: Mapping[str, object], columns: Sequence[Column]) -> list[bytes | memoryview]:
    """Encode the result of a job as buffers for send. description has the fields of Go's jobs.Result, without Columns.

    The first part is JSON, and each column adds its offsets and its values. Each part follows its size, and is padded
    to a multiple of 8 bytes.
    """
    fields = [{"name": column.name, "type": column.type, "shape": column.shape} for column in columns]
    text = json.dumps({**description, "Columns": fields})
    pieces: list[bytes | memoryview] = []
    for part in text.encode(), *(part for column in columns for part in (column.offsets, column.values)):
        data = memoryview(part).cast("B") if len(part) else b""
        pieces += _SIZE.pack(len(data)), data, bytes(-len(data) % 8)
    return pieces


def send(calls: Calls, result: Sequence[bytes | memoryview]) -> None:
    """Send the result of the last job, which also asks for the next job. Before the first job, result is empty."""
    size = sum(map(len, result))
    calls.send([_SIZE.pack(size), *result])


def receive(calls: Calls) -> Job:
    """Wait for the job that send has asked for."""
    answer = memoryview(calls.receive())
    text, rest = _split_first(answer)
    seeds, payload = _split_first(rest)
    job = json.loads(bytes(text))
    packing = job["Packed"], job["PerToken"], job["Keep"] or [], job["Tokens"]
    return Job(
        job["Transform"],
        *packing,
        seeds.cast("Q").tolist(),
        payload,
        job["Trial"],
        job["Origins"],
        job["Optional"] or (),
    )


def _split_first(message: memoryview) -> tuple[memoryview, memoryview]:
    """Return the first part of a message, and what follows it."""
    end = 8 + _SIZE.unpack_from(message)[0]
    return message[8:end], message[end + -end % 8 :]
