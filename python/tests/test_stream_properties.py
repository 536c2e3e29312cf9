"""Random histories of a run on Streams, checked against plain Python over the same files.

A history has several periods. Each has a shape, may begin with a change, and may be killed or skip steps.
A token says which document and position it is, and carries the row's seed, which differs in each pass.
So a token that comes twice is a repeat within a pass, and counting tells what was lost.

SHARDFEED_TEST_HISTORIES=100:400 runs these seeds in place of the usual few.
"""

from __future__ import annotations

import json
import os
import random
from collections import Counter
from dataclasses import dataclass, field
from functools import lru_cache, partial
from itertools import groupby, islice, product
from pathlib import Path

import numpy as np
import pytest

import shardfeed
from shardfeed import Loader, Stream, mix

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # few, small files

SEEDS = range(*map(int, os.environ.get("SHARDFEED_TEST_HISTORIES", "1:5").split(":")))
SHAPES = list(product((1, 2, 3), repeat=3))  # ranks, batch size, accumulation
LENGTHS = 16, 24, 40  # of packed rows; a document has up to 20 tokens
BALLAST = 40_000  # bytes in each row, so that a default window of 1 MiB has 27 of them
FULL_WINDOW = 100  # packed rows, up to which a default window takes in the next ones
FILTERS = (), (7,), (2,), (3, 5), (2, 3, 5)  # each blocks the multiples of these


def token(document, position, seed):
    return (seed % 2**32) << 20 | document << 5 | position


def document_of(value):
    return value >> 5 & 2**15 - 1


def is_kept(document, blocked):
    return all(document % divisor for divisor in blocked)


def tokenize(blocked, packed, row):
    if not is_kept(row["id"], blocked):
        return None
    seed = shardfeed.sample_seed()
    return {"input_ids": np.array([token(row["id"], i, seed) for i in range(len(row["text"]) if packed else 1)])}


def rows_of(path):
    return parsed(str(path), os.path.getsize(path))


@lru_cache(16)
def parsed(path, size):
    return [json.loads(line) for line in Path(path).read_text().splitlines()]


@dataclass
class Source:
    folder: Path
    lanes: int
    window: int | None
    blocked: tuple
    weight: int
    tail: str = field(default="", repr=False)  # the lines that its first file lacks until it is repaired
    cuts: int = 0  # changes that may leave out a window of each lane
    always: set = field(default_factory=set)  # the documents that it has had in all periods
    fresh: set = field(default_factory=set)  # those that have come since the last change
    counts: Counter = field(default_factory=Counter)  # what the loop has got

    def documents(self):
        """Return the length of each document that the filter keeps."""
        rows = [row for path in self.folder.iterdir() for row in rows_of(path)]
        return {row["id"]: len(row["text"]) for row in rows if is_kept(row["id"], self.blocked)}


class History:
    def __init__(self, seed, folder):
        self.draw = draw = random.Random(seed)
        self.seed = seed
        self.shape = draw.choice(SHAPES)
        self.length = draw.choice((None, *LENGTHS))
        self.strategy = draw.choice(({}, {}, {"strategy": "concat"}))
        self.names = draw.choice(([0], ["web"], ["web", "code"], ["web", "code"]))
        self.sources = {name: self.write(folder / str(name), 1 + 1000 * i) for i, name in enumerate(self.names)}
        self.states = None
        self.seen = set()  # all tokens of the run, also those that it has skipped
        self.skipped = set()
        self.may_return = set()  # skipped tokens: after a change, a lane may skip as many rows, but other ones
        self.slots = self.global_batch()  # at most. They take a lane's rows in turn, and may be a few turns apart.
        self.events = [f"length {self.length} {self.strategy}", *map(repr, self.sources.values())]
        for source in self.sources.values():
            source.always = set(source.documents())

    def write(self, folder, first):
        draw = self.draw
        folder.mkdir()
        files = draw.randint(1, 5)
        window = None if self.length and draw.random() < 0.4 else draw.randint(4, 30)
        ballast = "" if window else "." * BALLAST
        source = Source(folder, draw.randint(1, min(files, self.global_batch())), window, draw.choice(FILTERS), draw.randint(1, 3))
        for file in range(files):
            count = draw.randint(20, 70)
            lines = [json.dumps({"id": first + i, "text": "x" * draw.randint(1, 20), "notes": ballast}) + "\n" for i in range(count)]
            first += count
            if file == 0:
                lines, source.tail = lines[:12], "".join(lines[12:])
            (folder / f"{file}.jsonl").write_text("".join(lines))
        return source

    def global_batch(self):
        return int(np.prod(self.shape))

    def loader(self, shape, rank, states, allow_changes):
        streams = {}
        for name, source in self.sources.items():
            stream = Stream(
                str(source.folder), partial(tokenize, source.blocked, bool(self.length)), lanes=source.lanes, window=source.window
            )
            streams[name] = stream.pack(self.length, **self.strategy) if self.length else stream
        data = streams[0] if 0 in streams else mix(streams, [source.weight for source in self.sources.values()])
        ranks, size, accumulation = shape
        options = {"accumulation": accumulation, "origins": True, "allow_changes": allow_changes}
        loader = Loader(data, size, rank=rank, world_size=ranks, seed=self.seed, as_="numpy", num_workers=0, **options)
        if states is not None:
            loader.load_state_dict(states)
        return loader

    def change(self):
        """Change the run, or don't. Report whether it needs allow_changes."""
        draw = self.draw
        source = self.sources[draw.choice(self.names)]
        kind = draw.choice(("nothing", "nothing", "allowed", "filter", "length", "weight", "repair"))
        cut = []
        if kind == "filter":
            source.blocked = draw.choice([other for other in FILTERS if other != source.blocked])
            cut = [source]
        elif kind == "length" and self.length:
            self.length = draw.choice([other for other in LENGTHS if other != self.length])
            cut = list(self.sources.values())
        elif kind == "weight":
            source.weight = source.weight % 3 + 1
        elif kind == "repair" and source.tail:
            with open(source.folder / "0.jsonl", "a") as file:
                file.write(source.tail)
            source.tail = ""
            cut = [source]
        if cut:
            self.may_return |= self.skipped
        for each in cut:
            each.cuts += 1
            each.always &= set(each.documents())
            each.fresh.clear()
        self.events.append(f"change {kind} in {source.folder.name}: length {self.length}, blocked {source.blocked}, weight {source.weight}")
        return kind != "nothing"

    def reshape(self):
        alike = [shape for shape in SHAPES if np.prod(shape) == self.global_batch()]
        self.shape = self.draw.choice(self.draw.choice((alike, SHAPES)))

    def rows(self, batch):
        """Return the source and the tokens of each row, and check its origins against the files."""
        found = []
        for values, origins in zip(batch["input_ids"].tolist(), batch.origins):
            documents = [document for document, _ in groupby(document_of(value) for value in values if value)]
            assert documents, "a row has only padding"
            name = self.names[documents[0] // 1000]
            assert [(source, rows_of(file)[row]["id"]) for source, file, row in origins] == [(name, document) for document in documents]
            assert len(values) == (self.length or 1)
            found.append((name, tuple(values)))
        assert len(found) == len(batch["input_ids"])
        return found

    def note(self, rows):
        """Check rows that the run has given or skipped."""
        kept = {name: source.documents() for name, source in self.sources.items()}
        for name, values in rows:
            for value in filter(None, values):
                assert document_of(value) in kept[name], f"the blocked document {document_of(value)} has come"
                assert value not in self.seen or value in self.may_return, f"document {document_of(value)} has come twice in one pass"
                self.may_return.discard(value)
                self.skipped.discard(value)
                self.seen.add(value)
                self.sources[name].fresh.add(document_of(value))

    def count(self, rows):
        for name, values in rows:
            self.sources[name].counts.update(rows=1, tokens=len(values) - values.count(0), padding=values.count(0))

    def save(self, loaders):
        texts = [json.dumps(loader.state_dict()) for loader in loaders]
        assert max(map(len, texts)) <= 16_000
        self.states = [json.loads(text) for text in texts]
        consumed = shardfeed.consumed(self.states)
        keys = ("rows", "tokens", "padding") if self.length else ("rows",)
        for name, source in self.sources.items():
            assert {key: consumed[name][key] for key in keys} == {key: source.counts[key] for key in keys}
        return consumed

    def period(self, allow_changes):
        """Take some steps on the current shape, and compare them with those of one rank that is left alone."""
        draw = self.draw
        ranks, _, accumulation = self.shape
        steps = draw.choice((1, 2, draw.randint(3, 25), draw.randint(3, 25)))
        first = draw.randint(1, steps)
        skipped = range(first, draw.choice((first, draw.randint(first, steps))))
        batches = [i for i in range(steps * accumulation) if i // accumulation not in skipped]
        kill = draw.choice((None, draw.choice(batches)))  # after this batch
        self.events.append(f"shape {self.shape}, {steps} steps, skips {skipped}, killed after batch {kill}, allow_changes={allow_changes}")

        with self.loader((1, self.global_batch(), 1), 0, self.states, allow_changes) as alone:
            expected = [self.rows(batch) for batch in islice(alone, steps)]
        self.note([row for rows in expected for row in rows])
        self.skipped.update(value for step in skipped for _, values in expected[step] for value in values)

        got = {i // accumulation: [] for i in batches}
        loaders = []
        try:
            for i in batches:
                if not loaders:
                    loaders = [self.loader(self.shape, rank, self.states, allow_changes) for rank in range(ranks)]
                    loops = [iter(loader) for loader in loaders]
                rows = [row for loop in loops for row in self.rows(next(loop))]
                got[i // accumulation] += rows
                self.count(rows)
                if skipped and i + 1 == skipped.start * accumulation:
                    for loader in loaders:
                        loader.skip(len(skipped) * accumulation)
                if i in (kill, batches[-1]):
                    self.save(loaders)
                    allow_changes = False
                    while loaders:
                        loaders.pop().close()
        finally:
            for loader in loaders:
                loader.close()
        for step, rows in got.items():
            assert sorted(rows, key=str) == sorted(expected[step], key=str), f"step {step} depends on the shape"

    def finish(self):
        """Go on until all documents have come since the last change, and count what the finished passes lack."""
        self.events.append("finish")
        wanted = {name: source.documents() for name, source in self.sources.items()}
        with self.loader((1, 16, 1), 0, self.states, False) as loader:
            for batch in islice(loader, 1000):
                rows = self.rows(batch)
                self.note(rows)
                self.count(rows)
                if all(source.fresh >= wanted[name].keys() for name, source in self.sources.items()):
                    break
            else:
                pytest.fail("some documents never come")
            consumed = self.save([loader])

        pieces = Counter(value >> 5 for value in self.seen)  # by pass and document
        for name, source in self.sources.items():
            lengths = {document: wanted[name][document] if self.length else 1 for document in source.always}
            times = Counter(key % 2**15 for key, count in pieces.items() if count == lengths.get(key % 2**15))
            passes = consumed[name]["passes"]
            lost = sum(max(0, passes - times[document]) for document in source.always)
            window = source.window or FULL_WINDOW * max(LENGTHS) // 8  # a document has 10 tokens on average
            apart = 4 * self.slots  # rows
            assert lost <= source.cuts * (source.lanes * window + apart), f"{passes} passes of {name} lack {lost} documents"
            if source.lanes == 1 and not source.cuts:
                lag = 1 + apart * (passes + 1) // source.counts["rows"]  # passes
                assert passes >= min(times[document] for document in source.always) - lag
                assert max(times.values()) <= passes + 1 + lag


@pytest.mark.parametrize("seed", SEEDS)
def test_history(seed, tmp_path):
    history = History(seed, tmp_path)
    try:
        history.period(False)
        for _ in range(3):
            history.reshape()
            history.period(history.change())
        history.finish()
    finally:
        print(*history.events, sep="\n")  # which pytest shows if the test fails
