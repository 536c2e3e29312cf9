"""Random histories of a run on Streams, checked against plain Python over the same files.

A history has several periods. Each has a shape, may begin with a change, and may be killed or skip steps.
A token says which document and position it is, and carries the row's seed, which differs in each pass.
So a token that comes twice is a repeat within a pass, and counting tells what was lost.
Most histories also change their lanes, may keep an image with their documents, and are resumed from one rank's
state instead of all states.

SHARDFEED_TEST_STREAMS=100:400 runs these seeds in place of the usual few.
"""

from __future__ import annotations

import json
import os
import random
import warnings
import zlib
from collections import Counter
from dataclasses import dataclass, field
from functools import lru_cache, partial
from itertools import groupby, islice, product
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pytest
from random_seeds import seeds

import shardfeed
from shardfeed import Loader, Stream, mix

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # few, small files

SEEDS = seeds("SHARDFEED_TEST_STREAMS", "9:11")
SHAPES = list(product((1, 2, 3), repeat=3))  # ranks, batch size, accumulation
LENGTHS = 16, 24, 40  # of packed rows; a document has up to 20 tokens
BALLAST = 40_000  # bytes in each row, so that a default window of 1 MiB has 27 of them
LANE_ROWS = 2**40  # the samples of a lane are consecutive, and begin at a multiple of this


class Scale(NamedTuple):
    """The ranges from which a history draws."""

    files: tuple[int, int]  # of a source
    rows: tuple[int, int]  # of a file
    window: tuple[int, int]
    default_windows: float  # the share of packed sources that have one
    filters: tuple[tuple[int, ...], ...]  # each blocks the multiples of its numbers
    shapes: list[tuple[int, ...]]
    steps: int  # of a period, at most
    ids: int  # between the first documents of two sources
    unrepaired: int  # the line index at which the first file is cut off until its repair
    rounds: int  # how often all documents come after the last change


# Small sources go through many passes. Large ones have many windows in one.
SCALES = {
    "small": Scale(
        files=(1, 5),
        rows=(20, 70),
        window=(4, 30),
        default_windows=0.4,
        filters=((), (7,), (2,), (3, 5), (2, 3, 5)),
        shapes=SHAPES,
        steps=25,
        ids=1000,
        unrepaired=12,
        rounds=1,
    ),
    "large": Scale(
        files=(3, 4),
        rows=(300, 400),
        window=(20, 40),
        default_windows=0,
        filters=((), (11,), (13,)),
        shapes=[shape for shape in SHAPES if np.prod(shape) <= 6],
        steps=8,
        ids=10_000,
        unrepaired=-12,
        rounds=2,
    ),
}

# Small histories with a case that few have, by seed. The checksum of their events shows that a seed still
# gives that history.
RARE = {
    0: 3473403762,  # a stricter filter follows skipped steps, which then pass over more of the files
    6: 3281086923,  # a filter changes while slots are rows ahead of others
    11: 1533455605,  # after a smaller global batch, some slots are two passes ahead of the slowest, which sets passes
    18: 2058400907,  # in a mixture with changed weights, slots are ahead by more than a pass of 7 documents
    27: 3774857343,  # other weights and other global batches add up to a lead of more than a pass
    29: 3173072975,  # 18 slots share a source of 6 documents, so one turn has three passes
    38: 588054551,  # the slots are more windows apart than a state must have bookmarks for a lane
    44: 1340755296,  # global batches of 2 in a mixture of 8 slots leave some of them more than a pass ahead
    54: 599711341,  # a weaker filter follows skipped steps, and some of their documents come
    61: 3290518917,  # another length follows a skipped step that began a window, and one of its documents comes
    63: 3659553975,  # a pass has come whole, but the slowest slot's last turn began before its end
    147: 3849274491,  # two steps lie between a skip and another length, but one lane has no row in them
}


def token(document, position, seed):
    return (seed % 2**32) << 20 | document << 5 | position


def document_of(value):
    return value >> 5 & 2**15 - 1


def first_token(value: int) -> int:
    """Return the first token of the document that has a token."""
    return value >> 5 << 5


def is_kept(document, blocked):
    return all(document % divisor for divisor in blocked)


def tokenize(blocked, packed, row, keeps=False):
    if not is_kept(row["id"], blocked):
        return None
    seed = shardfeed.sample_seed()
    tokens = np.array([token(row["id"], i, seed) for i in range(len(row["text"]) if packed else 1)])
    return {"input_ids": tokens, "pixels": pixels_of(row["id"], len(tokens))} if keeps else {"input_ids": tokens}


def pixels_of(document, length):
    """Return up to two images. A document that may be longer than a row has none."""
    return np.full((document % 3 * (length <= min(LENGTHS)), 2), document, "float32")


def rows_of(path):
    return parsed(str(path), os.path.getsize(path))


@lru_cache(16)
def parsed(path, size):
    return [json.loads(line) for line in Path(path).read_text().splitlines()]


@dataclass(repr=False)
class Source:
    folder: Path
    lanes: int
    window: int | None
    blocked: tuple
    weight: int
    tail: str = ""  # the lines that its first file lacks until it is repaired
    skipped_again: int = 0  # the tokens that a skip may leave out in place of its own: see History.cut
    was_repaired: bool = False
    skipped: dict = field(default_factory=dict)  # by sample, the skipped rows after which their lane has given none
    given: list = field(default_factory=list)  # the rows that the loop has got
    always: set = field(default_factory=set)  # the documents that it has had in all periods
    fresh: set = field(default_factory=set)  # those that have come since the last change
    counts: Counter = field(default_factory=Counter)  # what the loop has got

    def documents(self):
        """Return the length of each document that the filter keeps."""
        rows = [row for path in self.folder.iterdir() for row in rows_of(path)]
        return {row["id"]: len(row["text"]) for row in rows if is_kept(row["id"], self.blocked)}

    def follow(self, sample: int, values: tuple[int, ...], is_skipped: bool) -> None:
        """Update skipped for the next row of the run."""
        if is_skipped:
            self.skipped[sample] = values
        else:
            self.skipped = {
                other: row for other, row in self.skipped.items() if not sample - sample % LANE_ROWS <= other < sample
            }


class History:
    def __init__(self, seed, scale, folder, is_rare):
        self.more = None if is_rare else random.Random(-seed)  # draws what the rare histories lack
        self.draw = draw = random.Random(seed)
        self.seed = seed
        self.scale = scale
        self.shape = draw.choice(scale.shapes)
        self.length = draw.choice((None, *LENGTHS))
        self.strategy = draw.choice(({}, {}, {"strategy": "concat"}))
        self.names = draw.choice(([0], ["web"], ["web", "code"], ["web", "code"]))
        self.sources = {name: self.write(folder / str(name), 1 + scale.ids * i) for i, name in enumerate(self.names)}
        self.keeps = bool(self.more and self.length and not self.strategy and self.more.random() < 0.7)
        self.states = None
        self.seen = set()  # all tokens of the run, also those that it has skipped
        self.may_return = set()  # see cut
        self.slots = self.global_batch()  # which take the rows of a lane in turn
        self.turns = 0  # how many turns one slot may be ahead of another in a source
        self.stage = None, None  # the global batch and the weights
        self.events = [f"length {self.length} {self.strategy}"]
        for name, source in self.sources.items():
            self.events.append(
                f"{name}: {source.lanes} lanes, window {source.window}, "
                f"blocked {source.blocked}, weight {source.weight}"
            )
            source.always = set(source.documents())

    def write(self, folder, first):
        draw, scale = self.draw, self.scale
        folder.mkdir()
        files = draw.randint(*scale.files)
        window = None if self.length and draw.random() < scale.default_windows else draw.randint(*scale.window)
        ballast = "" if window else "." * BALLAST
        source = Source(
            folder,
            draw.randint(1, min(files, self.global_batch())),
            window,
            draw.choice(scale.filters),
            draw.randint(1, 3),
        )
        for file in range(files):
            count = draw.randint(*scale.rows)
            lines = [
                json.dumps({"id": first + i, "text": "x" * draw.randint(1, 20), "notes": ballast}) + "\n"
                for i in range(count)
            ]
            first += count
            if file == 0:
                lines, source.tail = lines[: scale.unrepaired], "".join(lines[scale.unrepaired :])
            (folder / f"{file}.jsonl").write_text("".join(lines))
        return source

    def global_batch(self):
        return int(np.prod(self.shape))

    def name_of(self, value: int) -> str | int:
        """Return the name of the source that has a token."""
        return self.names[document_of(value) // self.scale.ids]

    def loader(self, shape, rank, states, allow_changes):
        streams = {}
        for name, source in self.sources.items():
            transform = partial(tokenize, source.blocked, bool(self.length), keeps=self.keeps)
            stream = Stream(str(source.folder), transform, lanes=source.lanes, window=source.window)
            packing = {"keep": ["pixels"]} if self.keeps else self.strategy
            streams[name] = stream.pack(self.length, **packing) if self.length else stream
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
            source.blocked = draw.choice([other for other in self.scale.filters if other != source.blocked])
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
            source.was_repaired = True
            cut = [source]
        for each in cut:
            self.cut(each)
        if self.more and kind != "nothing" and self.more.random() < 0.5:
            self.change_lanes(source)
        self.events.append(
            f"change {kind} in {source.folder.name}: length {self.length}, "
            f"blocked {source.blocked}, weight {source.weight}"
        )
        return kind != "nothing"

    def change_lanes(self, source: Source) -> None:
        lanes = self.more.randint(1, len(list(source.folder.iterdir())))
        if lanes == source.lanes:
            return
        self.cut(source)
        source.lanes = lanes
        source.skipped.clear()
        self.slots = max(self.slots, self.global_batch())
        self.turns += 1
        self.events.append(f"{lanes} lanes in {source.folder.name}")

    def cut(self, source: Source) -> None:
        """Note what a change may do to a source.

        A lane that has given no row since a skip goes back to its last row, and skips as many again. These may have
        other documents, and only then may a skipped token come after all.
        """
        source.skipped_again += len(source.skipped) * (max(LENGTHS) if self.length else 1)
        self.may_return.update(*source.skipped.values())
        source.always &= set(source.documents())
        source.fresh.clear()

    def reshape(self):
        alike = [shape for shape in self.scale.shapes if np.prod(shape) == self.global_batch()]
        self.shape = self.draw.choice(self.draw.choice((alike, self.scale.shapes)))

    def drift(self) -> None:
        """Add a turn if the slots begin to mix sources anew, and one if they begin to share a step unequally."""
        stage = self.global_batch(), [source.weight for source in self.sources.values()]
        if len(self.sources) > 1 and stage[1] != self.stage[1]:
            self.turns += 1
        if self.global_batch() % self.slots and stage != self.stage:
            self.turns += 1
        self.stage = stage

    def rows(self, batch):
        """Return the source and the tokens of each row, and check its origins against the files."""
        found = []
        for values, origins in zip(batch["input_ids"].tolist(), batch.origins):
            documents = [document for document, _ in groupby(document_of(value) for value in values if value)]
            assert documents, "a row has only padding"
            name = self.name_of(values[0])
            assert [(source, rows_of(file)[row]["id"]) for source, file, row in origins] == [
                (name, document) for document in documents
            ]
            assert len(values) == (self.length or 1)
            found.append((name, tuple(values)))
        assert len(found) == len(batch["input_ids"])
        if self.keeps:
            documents = [rows_of(file)[row] for origins in batch.origins for _, file, row in origins]
            pixels = np.concatenate([pixels_of(row["id"], len(row["text"])) for row in documents])
            assert np.array_equal(batch.get("pixels", pixels[:0]).reshape(-1, 2), pixels)
        return found

    def note(self, rows):
        """Check rows that the run has given or skipped."""
        for name, values in rows:
            for value in filter(None, values):
                assert is_kept(document_of(value), self.sources[name].blocked), (
                    f"the blocked document {document_of(value)} has come"
                )
                assert value not in self.seen or value in self.may_return, (
                    f"document {document_of(value)} has come twice in one pass"
                )
                self.may_return.discard(value)
                self.seen.add(value)
                self.sources[name].fresh.add(document_of(value))

    def count(self, rows):
        for name, values in rows:
            self.sources[name].counts.update(rows=1, tokens=len(values) - values.count(0), padding=values.count(0))
            self.sources[name].given.append(values)

    def save(self, loaders):
        texts = [json.dumps(loader.state_dict()) for loader in loaders]
        assert max(map(len, texts)) <= 64_000
        self.states = [json.loads(text) for text in texts]
        consumed = shardfeed.consumed(self.states)
        keys = ("rows", "tokens", "padding") if self.length else ("rows",)
        for name, source in self.sources.items():
            assert {key: consumed[name][key] for key in keys} == {key: source.counts[key] for key in keys}
        return consumed

    def period(self, allow_changes):
        """Take some steps on the current shape, and compare them with those of one rank that is left alone."""
        draw = self.draw
        self.drift()
        ranks, _, accumulation = self.shape
        steps = draw.choice((1, 2, draw.randint(3, self.scale.steps), draw.randint(3, self.scale.steps)))
        first = draw.randint(1, steps)
        skipped = range(first, draw.choice((first, draw.randint(first, steps))))
        batches = [i for i in range(steps * accumulation) if i // accumulation not in skipped]
        kill = draw.choice((None, draw.choice(batches)))  # after this batch
        self.events.append(
            f"shape {self.shape}, {steps} steps, skips {skipped}, killed after batch {kill}, "
            f"allow_changes={allow_changes}"
        )

        with self.loader((1, self.global_batch(), 1), 0, self.states, allow_changes) as alone:
            expected, samples = zip(*[(self.rows(batch), list(alone.samples)) for batch in islice(alone, steps)])
        self.note([row for rows in expected for row in rows])
        for step in range(steps):
            for (name, values), sample in zip(expected[step], samples[step]):
                self.sources[name].follow(sample, values, step in skipped)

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

    def try_one_state(self):
        """Resume from one rank's state, and expect either the same rows as from all states or a warning."""
        shape = 1, self.global_batch(), 1
        with self.loader(shape, 0, self.states, False) as exact:
            expected = [self.rows(batch) for batch in islice(exact, 3)]
        for allow_changes in False, True:
            with warnings.catch_warnings(record=True) as caught:
                warnings.simplefilter("always")
                try:
                    with self.loader(shape, 0, self.more.choice(self.states), allow_changes) as loader:
                        got = [self.rows(batch) for batch in islice(loader, 3)]
                except ValueError as error:
                    assert not allow_changes and "allow_changes" in str(error)
                    continue
            has_warned = any("may be repeated or skipped" in str(each.message) for each in caught)
            assert got == expected or has_warned

    def finish(self):
        """Go on until all documents have come since the last change, and return what the run has consumed."""
        self.events.append("finish")
        self.shape = 1, 16, 1
        self.drift()
        wanted = {name: source.documents().keys() for name, source in self.sources.items()}
        with self.loader(self.shape, 0, self.states, False) as loader:
            batches = islice(loader, 3000)
            for _ in range(self.scale.rounds):
                for batch in batches:
                    rows = self.rows(batch)
                    self.note(rows)
                    self.count(rows)
                    if all(source.fresh >= wanted[name] for name, source in self.sources.items()):
                        break
                else:
                    pytest.fail("some documents never come")
                for source in self.sources.values():
                    source.fresh.clear()
            return self.save([loader])

    def passes_of(self, name: str | int) -> dict[int, int]:
        """Return the pass of each document that a source has given, by its first token.

        A run in the stored order gives one pass after another. It has the same seeds if the source has the same
        place in the mixture.
        """
        streams = {
            each: Stream(str(source.folder), partial(tokenize, (), False)) for each, source in self.sources.items()
        }
        data = streams[0] if 0 in streams else mix(streams, [1 if each == name else 1e-12 for each in streams])
        missing = {first_token(value) for value in self.seen if self.name_of(value) == name}
        passes, times = {}, Counter()
        with Loader(data, 256, shuffle=False, seed=self.seed, as_="numpy", num_workers=0) as loader:
            for batch in islice(loader, 100):
                for (value,) in batch["input_ids"].tolist():
                    passes[value] = times[document_of(value)]
                    times[document_of(value)] += 1
                    missing.discard(value)
                if not missing:
                    return passes
        pytest.fail(f"{len(missing)} documents of {name} have come with a seed that they have in no pass")

    def pass_begun(self, source: Source, pass_of: dict[int, int]) -> int:
        """Return a pass that all slots of a source have reached. A few rows may have come ahead of the slowest slot."""
        ahead = (self.slots - 1) * self.turns
        file_of = {row["id"]: path for path in source.folder.iterdir() for row in rows_of(path)}
        given = [(pass_of[first_token(row[0])], file_of[document_of(row[0])]) for row in source.given]
        if source.lanes == 1:
            return max((number for number, _ in sorted(given)[: max(0, len(given) - ahead)]), default=0)
        # The lanes of the files aren't known. But once each file has given a row in a pass, all lanes have begun it.
        files = Counter(number for number, _ in set(given[: max(0, len(given) - 2 * ahead)]))
        return max((number for number in files if files[number] == len(set(file_of.values()))), default=0)

    def check_passes(self, name: str | int, counts: dict) -> None:
        """Check a source's number of finished passes: they lack nothing, and no later one is finished.

        A repair may lose the rest of documents that have come in part, which are counted.
        """
        passes = counts["passes"]
        source, pass_of = self.sources[name], self.passes_of(name)
        lengths = {document: length if self.length else 1 for document, length in source.documents().items()}
        whole = Counter(
            {(document, number): lengths[document] for document in source.always for number in range(passes)}
        )
        came = Counter(
            (document_of(value), pass_of[first_token(value)]) for value in self.seen if self.name_of(value) == name
        )
        lost = whole - came
        left_out = counts.get("left_out", 0)
        if not source.was_repaired:  # then only the rest of a document that a new filter blocks is left out
            assert left_out <= sum(document not in source.always for document, _ in came)
            left_out = 0
        for document in sorted((each for each in lost if came[each]), key=lost.get, reverse=True)[:left_out]:
            del lost[document]
        assert sum(lost.values()) <= source.skipped_again, f"{passes} passes of {name} lack {len(lost)} documents"

        begun = self.pass_begun(source, pass_of)
        assert passes >= begun, f"all lanes of {name} have begun pass {begun}"
        if self.scale is SCALES["large"]:
            assert begun > 0 and sum(whole.values()) > source.skipped_again, (
                "the source is too small for these checks to fail"
            )


def run(seed: int, scale: str, folder: Path, is_rare: bool = False) -> History:
    history = History(seed, SCALES[scale], folder, is_rare)
    try:
        history.period(False)
        for _ in range(3):
            history.reshape()
            history.period(history.change())
        if history.more:
            history.try_one_state()
        for name, counts in history.finish().items():
            history.check_passes(name, counts)
    finally:
        print(*history.events, sep="\n")  # which pytest shows if the test fails
    return history


@pytest.mark.parametrize("scale", SCALES)
@pytest.mark.parametrize("seed", SEEDS)
def test_history(seed, scale, tmp_path):
    run(seed, scale, tmp_path)


@pytest.mark.parametrize("seed", RARE)
def test_rare_history(seed: int, tmp_path: Path) -> None:
    events = "\n".join(run(seed, "small", tmp_path, is_rare=True).events)
    assert zlib.crc32(events.encode()) == RARE[seed], (
        "the seed gives another history now: keep the order and ranges of the draws"
    )
