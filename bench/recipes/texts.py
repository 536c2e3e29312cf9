"""Raw text files, two tokenizers and a validator of packed batches, for the streaming recipes.

A document's first line contains a GOOD or BAD marker, the document number, and a checksum of the body. Decoding a
batch therefore reveals whether its documents are filtered, shuffled and intact.
"""

import functools
import json
import os
import re
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from .recipe import Job, require
from .runner import Failure
from .store import cached_on_disk
from .tokens import LENGTH, check_layout

MODEL = "distilbert/distilgpt2"  # a model that uses GPT-2's tokenizer
MEDIAN_WORDS = 89  # equivalent to 150 GPT-2 tokens, including the first line
MIN_SCORE = 0.1  # the filter drops a tenth of the documents
GOOD, BAD = "#", "@"
FIRST_LINE = re.compile(rf"([{GOOD}{BAD}])(\d+) (\d+)\n".encode())
MANY = 20_000  # a document count large enough to include about 10 documents that are longer than a row


def vocabulary() -> Any:
    """Return the words of Python's help texts, including duplicates.

    No word contains "!", which is GPT-2's token 0 and would look like padding.
    """
    from pydoc_data.topics import topics

    words = re.findall(r"\S+(?:\n\n)?", " ".join(topics.values()))
    return np.array([word for word in words if re.search("[a-z]", word) and "!" not in word], object)


def document(rng: np.random.Generator, words: Any, number: int) -> dict[str, Any]:
    count = 1 + int(rng.lognormal(np.log(MEDIAN_WORDS), 1))
    body = " ".join(words[rng.integers(len(words), size=count)]).encode()
    score = round(rng.random(), 3)
    first = f"{GOOD if score >= MIN_SCORE else BAD}{number} {zlib.crc32(body.strip()) % 10_000}\n".encode()
    spaces = b" " * (-len(first + body) % 4)  # TrivialTokenizer requires a multiple of 4 bytes
    return {"id": number, "score": score, "text": (first + body + spaces).decode()}


@cached_on_disk
def raw_text(job: Job, folder: Path) -> None:
    import pyarrow as pa

    rng, words, rows_per_file = np.random.default_rng(0), vocabulary(), job.size(4096, 128)
    for i in range(32):
        lines = (
            json.dumps(document(rng, words, i * rows_per_file + row), ensure_ascii=False) + "\n"
            for row in range(rows_per_file)
        )
        (folder / f"{i:02}.jsonl.zst").write_bytes(pa.Codec("zstd", 3).compress("".join(lines).encode(), asbytes=True))


def files(job: Job) -> list[str]:
    return sorted(map(str, raw_text(job).iterdir()))


def read(file: str) -> Any:
    """Read a JSON lines file into an Arrow table."""
    from pyarrow.json import read_json

    return read_json(file)


class TrivialTokenizer:
    """A tokenizer with negligible cost, which treats every 4 bytes of UTF-8 as one token."""

    def prepare(self) -> None:
        pass

    def encode(self, texts: list[str]) -> list[Any]:
        return [np.frombuffer(text.encode(), np.int32) for text in texts]

    def decode(self, ids: Any) -> bytes:
        return bytes(ids.astype(np.int32))


@functools.cache
def load_gpt2(file: str) -> Any:
    from tokenizers import Tokenizer

    return Tokenizer.from_file(file)


class GPT2:
    """GPT-2's tokenizer, which each process loads from the Hugging Face cache on first use."""

    file = ""

    def prepare(self) -> None:
        from huggingface_hub import try_to_load_from_cache

        file = try_to_load_from_cache(MODEL, "tokenizer.json")
        if not isinstance(file, str):
            raise Failure(f"the tokenizer of {MODEL} is not in Hugging Face's cache; run bench/peers/setup")
        self.file = file

    def encode(self, texts: list[str]) -> list[Any]:
        return [np.array(one.ids, np.int32) for one in load_gpt2(self.file).encode_batch_fast(texts)]

    def decode(self, ids: Any) -> bytes:
        return str(load_gpt2(self.file).decode(ids.tolist())).encode()


@functools.cache
def open_for_append(file: Path) -> int:
    return os.open(file, os.O_WRONLY | os.O_APPEND)


class CountingTokenizer:
    """Wraps a tokenizer and counts the tokens that it produces, in a file shared by all processes."""

    def __init__(self, tokenizer: TrivialTokenizer | GPT2, file: Path) -> None:
        self.tokenizer, self.file = tokenizer, file
        file.write_bytes(b"")

    def __call__(self, texts: list[str]) -> list[Any]:
        documents = self.tokenizer.encode(texts)
        os.write(open_for_append(self.file), np.int64(sum(map(len, documents))).tobytes())
        return documents

    def total(self) -> int:
        return int(np.fromfile(self.file, np.int64).sum())


class PackingStats(NamedTuple):
    """Statistics about packed batches, returned by check."""

    tokens: int
    split: float  # fraction of documents that are split across rows


def iter_fragments(batch: Any) -> Iterator[tuple[Any, bool]]:
    """Yield (tokens, reaches_row_end) for each document or document fragment in a packed batch."""
    for ids, positions in zip(np.asarray(batch["input_ids"]), np.asarray(batch["position_ids"])):
        size = np.count_nonzero(ids)
        starts = np.flatnonzero(positions[:size] == 0).tolist()
        for start, end in zip(starts, [*starts[1:], size]):
            yield ids[start:end], end == LENGTH


def check(tokenizer: TrivialTokenizer | GPT2, batches: Iterable[Any], distinct: bool = True) -> PackingStats:
    """Check that the documents in batches are filtered, shuffled and intact, and return packing statistics.

    If distinct is true, also check that no document is duplicated and that long documents are not dropped.
    """
    numbers: list[int] = []
    tokens = split = continuations = 0
    for batch in batches:
        tokens += int(np.count_nonzero(check_layout(batch)))
        for piece, last in iter_fragments(batch):
            text = tokenizer.decode(piece)
            first = FIRST_LINE.match(text)
            if not first:
                continuations += 1
                continue
            require(first[1] == GOOD.encode(), "the documents are not filtered")
            whole = zlib.crc32(text[first.end() :].strip()) % 10_000 == int(first[3])
            require(whole or last, "documents are corrupt")
            split += not whole
            numbers.append(int(first[2]))
    require(len(numbers) > 4 * continuations, "documents are corrupt")
    require(not distinct or len(set(numbers)) == len(numbers), "documents are duplicated")
    require(np.mean(np.diff(numbers) == 1) < 0.2, "the documents are not shuffled")
    require(not distinct or len(numbers) < MANY or (split and continuations), "long documents are dropped or truncated")
    return PackingStats(tokens, split / len(numbers))
