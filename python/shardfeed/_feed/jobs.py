"""The worker's side of the protocol for running a Stream's transform.

The reader process (the Go child process) sends a worker a job, which is a group of rows to transform. The worker sends
back the result, which also requests the next job. The Go counterpart is cmd/shardfeed/internal/feed/jobs.
"""

import json
import struct
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from .calls import Calls

LOOP = -1  # The worker ID of the main process, when it runs the transform itself.

_SIZE = struct.Struct("=q")


class Job(NamedTuple):
    """A group of rows that the reader process sends to a worker to be transformed."""

    transform: int  # the index of the transform to run
    packed: bool  # whether Go will pack the tokens of the output rows (documents) into sequences
    per_token: list[str] | None  # the per-token columns to pack, or None if they are not known yet
    keep: list[str]  # the columns listed in pack(keep=...)
    tokens: str  # the token column from pack(column=...), or "" for the default
    seeds: list[int]  # the random seed of each row
    payload: memoryview | bytearray  # the encoded rows, which rows.decode reads
    is_trial: bool = False  # whether the job only serves to discover the output columns
    # Whether to raise an error for an invalid __input__, the key that links an output row to its input row.
    origins: bool = False
    optional: Sequence[str] = ()  # the token columns that a document may lack


class Column(NamedTuple):
    """A column of a job's result. Its variable-length rows are concatenated in values."""

    name: str
    type: str
    offsets: Any  # an int32 array with the row boundaries in values
    values: Any  # an array, or bytes
    shape: tuple[int, ...] = ()  # the shape of one item of a row


def encode(description: Mapping[str, object], columns: Sequence[Column]) -> list[bytes | memoryview]:
    """Encode the result of a job as buffers for send. description has the fields of Go's jobs.Result, without Columns.

    The message consists of parts: a JSON header, then the offsets and the values of each column. Each part is prefixed
    with its size, and padded to a multiple of 8 bytes.
    """
    fields = [{"name": column.name, "type": column.type, "shape": column.shape} for column in columns]
    text = json.dumps({**description, "Columns": fields})
    parts: list[Any] = [text.encode()]
    for column in columns:
        parts += column.offsets, column.values
    pieces: list[bytes | memoryview] = []
    for part in parts:
        data = memoryview(part).cast("B") if len(part) else b""
        padding = bytes(-len(data) % 8)
        pieces += _SIZE.pack(len(data)), data, padding
    return pieces


def send(calls: Calls, result: Sequence[bytes | memoryview]) -> None:
    """Send the previous job's result to the reader process, which also requests the next job.

    To request the first job, pass an empty result.
    """
    size = sum(map(len, result))
    calls.send([_SIZE.pack(size), *result])


def receive(calls: Calls) -> Job:
    """Wait for the next job from the reader process. It must first be requested with send()."""
    response = memoryview(calls.receive())
    text, rest = _split_first_section(response)
    seeds, payload = _split_first_section(rest)
    job = json.loads(bytes(text))
    return Job(
        job["Transform"],
        job["Packed"],
        job["PerToken"],
        job["Keep"] or [],
        job["Tokens"],
        seeds.cast("Q").tolist(),
        payload,
        job["Trial"],
        job["Origins"],
        job["Optional"] or (),
    )


def _split_first_section(message: memoryview) -> tuple[memoryview, memoryview]:
    """Split off the first length-prefixed section of message. Return it and the rest, skipping padding."""
    end = 8 + _SIZE.unpack_from(message)[0]  # the size itself takes 8 bytes
    padding = -end % 8
    return message[8:end], message[end + padding :]
