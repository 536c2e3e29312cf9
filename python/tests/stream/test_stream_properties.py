"""Property tests that simulate random training runs on Streams, and check them against the files in plain Python.

A simulated run, called a history, consists of several periods. Each period has a shape (world size, batch size and
accumulation steps). It may start with a configuration change, skip steps, or be killed and resumed.

Each token encodes its document, its position and the row's seed, which differs in each pass. A duplicate token
therefore means a repeat within a pass, and counting tokens reveals lost data. Most histories also change the lane
count, may attach images to their documents, and resume from a single rank's state.

A slot is a position in the global batch. Slots take rows from a lane in round-robin order, and a turn is one
round.

Set SHARDFEED_TEST_STREAMS=100:400 to run that range of seeds instead of the default ones.
"""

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

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # having only a few small files causes warnings

SEEDS = seeds("SHARDFEED_TEST_STREAMS", "9:11")
SHAPES = list(product((1, 2, 3), repeat=3))  # (world size, batch size, accumulation steps)
LENGTHS = 16, 24, 40  # packed row lengths; a document has up to 20 tokens
BALLAST = 40_000  # filler bytes per row, so that the default 1 MiB window holds 27 rows
LANE_ROWS = 2**40  # a lane's sample indices are consecutive, and start at a multiple of this value


class Scale(NamedTuple):
    """The ranges from which a simulated run picks its random parameters."""

    files: tuple[int, int]  # files per source
    rows: tuple[int, int]  # rows per file
    window: tuple[int, int]
    default_windows: float  # the fraction of packed sources that use the default window size
    filters: tuple[tuple[int, ...], ...]  # each filter drops the IDs that are multiples of its numbers
    shapes: list[tuple[int, ...]]
    steps: int  # the maximum number of steps per period
    ids: int  # the size of the document ID range reserved for each source
    unrepaired: int  # the line at which the first file is truncated until it is repaired
    rounds: int  # how many times every document must be delivered after the last change


# Small sources are read for many passes. Large sources have many windows per pass.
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

# Seeds of small histories that reach a rare case. Each maps to a checksum of the history's events, which verifies
# that the seed still generates the same history.
RARE = {
    0: 3473403762,  # the filter becomes stricter after a skip, so the skipped steps cover more of the files
    6: 3281086923,  # the filter changes while the slots are several rows apart
    11: 1533455605,  # the global batch shrinks, and slots get two passes ahead of the slowest, which sets `passes`
    18: 2058400907,  # the mixture weights change, and slots drift apart by more than a pass of 7 documents
    27: 3774857343,  # weight and batch size changes together put a slot more than a pass ahead
    29: 3173072975,  # 18 slots share a source of 6 documents, so one turn spans three passes
    38: 588054551,  # the slots span more windows than the minimum number of bookmarks saved per lane
    44: 1340755296,  # with a global batch size of 2 in a mixture with 8 slots, slots get more than a pass apart
    54: 599711341,  # the filter becomes weaker after a skip, so some skipped documents are delivered
    61: 3290518917,  # the packed length changes after a skip into a new window, so a skipped document is delivered
    63: 3659553975,  # a whole pass has been delivered, but the slowest slot's last turn began before the pass ended
    147: 3849274491,  # one lane delivers no row in the two steps between a skip and a change of the packed length
}


def encode_token(document, position, seed):
    return (seed % 2**32) << 20 | document << 5 | position


def document_of(value):
    return value >> 5 & 2**15 - 1


def first_token(value: int) -> int:
    """Return the first token of the document that contains the token `value`."""
    return value >> 5 << 5


def is_kept(document, blocked):
    return all(document % divisor for divisor in blocked)


def tokenize(blocked, packed, row, keeps=False):
    if not is_kept(row["id"], blocked):
        return None
    seed = shardfeed.sample_seed()
    tokens = np.array([encode_token(row["id"], i, seed) for i in range(len(row["text"]) if packed else 1)])
    return {"input_ids": tokens, "pixels": make_pixels(row["id"], len(tokens))} if keeps else {"input_ids": tokens}


def make_pixels(document, length):
    """Return up to two fake images for a document, or none if it might be too long for a packed row."""
    return np.full((document % 3 * (length <= min(LENGTHS)), 2), document, "float32")


def read_rows(path):
    return parse_jsonl_cached(str(path), os.path.getsize(path))


@lru_cache(16)
def parse_jsonl_cached(path, size):
    return [json.loads(line) for line in Path(path).read_text().splitlines()]


@dataclass(repr=False)
class Source:
    folder: Path
    lanes: int
    window: int | None
    blocked: tuple
    weight: int
    tail: str = ""  # the lines missing from the first file until it is repaired
    skipped_again: int = 0  # how many tokens may be lost when a skip is redone; see History.record_change
    was_repaired: bool = False
    # Skipped rows whose lane has not delivered a row since, keyed by sample index.
    skipped: dict = field(default_factory=dict)
    delivered: list = field(default_factory=list)  # the rows delivered to the training loop
    always: set = field(default_factory=set)  # the documents that were present in every period
    fresh: set = field(default_factory=set)  # the documents seen since the last change
    counts: Counter = field(default_factory=Counter)  # the numbers of rows, tokens and padding tokens delivered

    def documents(self):
        """Return a dict from document ID to length, for the documents that pass the filter."""
        rows = [row for path in self.folder.iterdir() for row in read_rows(path)]
        return {row["id"]: len(row["text"]) for row in rows if is_kept(row["id"], self.blocked)}

    def update_skipped(self, sample: int, values: tuple[int, ...], is_skipped: bool) -> None:
        """Record a skipped row in `self.skipped`. A delivered row instead clears the earlier skips in its lane."""
        if is_skipped:
            self.skipped[sample] = values
        else:
            self.skipped = {
                other: row for other, row in self.skipped.items() if not sample - sample % LANE_ROWS <= other < sample
            }


class History:
    def __init__(self, seed, scale, folder, is_rare):
        # A separate generator makes the choices that the RARE histories omit, so that their seeds remain valid.
        self.extra_rng = None if is_rare else random.Random(-seed)
        self.rng = rng = random.Random(seed)
        self.seed = seed
        self.scale = scale
        self.shape = rng.choice(scale.shapes)
        self.length = rng.choice((None, *LENGTHS))
        self.strategy = rng.choice(({}, {}, {"strategy": "concat"}))
        self.names = rng.choice(([0], ["web"], ["web", "code"], ["web", "code"]))
        self.sources = {name: self.write(folder / str(name), 1 + scale.ids * i) for i, name in enumerate(self.names)}
        self.keeps = bool(self.extra_rng and self.length and not self.strategy and self.extra_rng.random() < 0.7)
        self.states = None
        self.seen = set()  # all tokens so far, including skipped ones
        self.may_return = set()  # skipped tokens that may still be delivered; see record_change
        self.slots = self.global_batch()  # the number of slots that take rows from a lane in turn
        self.turns = 0  # the maximum lead of one slot over another within a source, in turns
        self.stage = None, None  # the most recent global batch size and mixture weights
        self.events = [f"length {self.length} {self.strategy}"]
        for name, source in self.sources.items():
            self.events.append(
                f"{name}: {source.lanes} lanes, window {source.window}, "
                f"blocked {source.blocked}, weight {source.weight}"
            )
            source.always = set(source.documents())

    def write(self, folder, first):
        rng, scale = self.rng, self.scale
        folder.mkdir()
        files = rng.randint(*scale.files)
        window = None if self.length and rng.random() < scale.default_windows else rng.randint(*scale.window)
        ballast = "" if window else "." * BALLAST
        source = Source(
            folder,
            rng.randint(1, min(files, self.global_batch())),
            window,
            rng.choice(scale.filters),
            rng.randint(1, 3),
        )
        for file in range(files):
            count = rng.randint(*scale.rows)
            lines = [
                json.dumps({"id": first + i, "text": "x" * rng.randint(1, 20), "notes": ballast}) + "\n"
                for i in range(count)
            ]
            first += count
            if file == 0:
                lines, source.tail = lines[: scale.unrepaired], "".join(lines[scale.unrepaired :])
            (folder / f"{file}.jsonl").write_text("".join(lines))
        return source

    def global_batch(self):
        return int(np.prod(self.shape))

    def source_name_of(self, value: int) -> str | int:
        """Return the name of the source that the token `value` came from."""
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

    def apply_random_change(self):
        """Randomly change the data configuration or leave it as is. Return whether to resume with allow_changes."""
        rng = self.rng
        source = self.sources[rng.choice(self.names)]
        kind = rng.choice(("nothing", "nothing", "allowed", "filter", "length", "weight", "repair"))
        changed = []
        if kind == "filter":
            source.blocked = rng.choice([other for other in self.scale.filters if other != source.blocked])
            changed = [source]
        elif kind == "length" and self.length:
            self.length = rng.choice([other for other in LENGTHS if other != self.length])
            changed = list(self.sources.values())
        elif kind == "weight":
            source.weight = source.weight % 3 + 1
        elif kind == "repair" and source.tail:
            with open(source.folder / "0.jsonl", "a") as file:
                file.write(source.tail)
            source.tail = ""
            source.was_repaired = True
            changed = [source]
        for each in changed:
            self.record_change(each)
        if self.extra_rng and kind != "nothing" and self.extra_rng.random() < 0.5:
            self.change_lanes(source)
        self.events.append(
            f"change {kind} in {source.folder.name}: length {self.length}, "
            f"blocked {source.blocked}, weight {source.weight}"
        )
        return kind != "nothing"

    def change_lanes(self, source: Source) -> None:
        lanes = self.extra_rng.randint(1, len(list(source.folder.iterdir())))
        if lanes == source.lanes:
            return
        self.record_change(source)
        source.lanes = lanes
        source.skipped.clear()
        self.slots = max(self.slots, self.global_batch())
        self.turns += 1
        self.events.append(f"{lanes} lanes in {source.folder.name}")

    def record_change(self, source: Source) -> None:
        """Update the expected results for `source` after its configuration has changed.

        A lane that has delivered no row since a skip rewinds to its last delivered row, and redoes the skip. The
        newly skipped rows may contain different documents. This is the only case in which a skipped token may
        still be delivered.
        """
        source.skipped_again += len(source.skipped) * (max(LENGTHS) if self.length else 1)
        self.may_return.update(*source.skipped.values())
        source.always &= set(source.documents())
        source.fresh.clear()

    def choose_new_shape(self):
        alike = [shape for shape in self.scale.shapes if np.prod(shape) == self.global_batch()]
        self.shape = self.rng.choice(self.rng.choice((alike, self.scale.shapes)))

    def update_drift_bound(self) -> None:
        """Raise the bound on how far the slots may drift apart.

        The bound grows by one turn when the mixture weights change, and by one when a new configuration's global
        batch does not divide evenly among the slots.
        """
        stage = self.global_batch(), [source.weight for source in self.sources.values()]
        if len(self.sources) > 1 and stage[1] != self.stage[1]:
            self.turns += 1
        if self.global_batch() % self.slots and stage != self.stage:
            self.turns += 1
        self.stage = stage

    def rows(self, batch):
        """Return (source name, tokens) for each row of `batch`, and check the batch against the input files."""
        found = []
        for values, origins in zip(batch["input_ids"].tolist(), batch.origins):
            documents = [document for document, _ in groupby(document_of(value) for value in values if value)]
            assert documents, "a row has only padding"
            name = self.source_name_of(values[0])
            assert [(source, read_rows(file)[row]["id"]) for source, file, row in origins] == [
                (name, document) for document in documents
            ]
            assert len(values) == (self.length or 1)
            found.append((name, tuple(values)))
        assert len(found) == len(batch["input_ids"])
        if self.keeps:
            documents = [read_rows(file)[row] for origins in batch.origins for _, file, row in origins]
            pixels = np.concatenate([make_pixels(row["id"], len(row["text"])) for row in documents])
            assert np.array_equal(batch.get("pixels", pixels[:0]).reshape(-1, 2), pixels)
        return found

    def mark_seen(self, rows):
        """Mark the tokens in `rows` as seen, and check that none is filtered out or unexpectedly repeated."""
        for name, values in rows:
            for value in filter(None, values):
                assert is_kept(document_of(value), self.sources[name].blocked), (
                    f"document {document_of(value)} was delivered although the filter drops it"
                )
                assert value not in self.seen or value in self.may_return, (
                    f"document {document_of(value)} was delivered twice in one pass"
                )
                self.may_return.discard(value)
                self.seen.add(value)
                self.sources[name].fresh.add(document_of(value))

    def count(self, rows):
        for name, values in rows:
            self.sources[name].counts.update(rows=1, tokens=len(values) - values.count(0), padding=values.count(0))
            self.sources[name].delivered.append(values)

    def save_and_check_states(self, loaders):
        texts = [json.dumps(loader.state_dict()) for loader in loaders]
        assert max(map(len, texts)) <= 64_000
        self.states = [json.loads(text) for text in texts]
        consumed = shardfeed.consumed(self.states)
        keys = ("rows", "tokens", "padding") if self.length else ("rows",)
        for name, source in self.sources.items():
            assert {key: consumed[name][key] for key in keys} == {key: source.counts[key] for key in keys}
        return consumed

    def run_period(self, allow_changes):
        """Run a random number of steps on all ranks, and compare them with an uninterrupted single-rank run."""
        rng = self.rng
        self.update_drift_bound()
        ranks, _, accumulation = self.shape
        steps = rng.choice((1, 2, rng.randint(3, self.scale.steps), rng.randint(3, self.scale.steps)))
        first = rng.randint(1, steps)
        skipped = range(first, rng.choice((first, rng.randint(first, steps))))
        batches = [i for i in range(steps * accumulation) if i // accumulation not in skipped]
        kill = rng.choice((None, rng.choice(batches)))  # the batch after which the loaders are restarted
        self.events.append(
            f"shape {self.shape}, {steps} steps, skips {skipped}, killed after batch {kill}, "
            f"allow_changes={allow_changes}"
        )

        with self.loader((1, self.global_batch(), 1), 0, self.states, allow_changes) as alone:
            expected, samples = zip(*[(self.rows(batch), list(alone.samples)) for batch in islice(alone, steps)])
        self.mark_seen([row for rows in expected for row in rows])
        for step in range(steps):
            for (name, values), sample in zip(expected[step], samples[step]):
                self.sources[name].update_skipped(sample, values, step in skipped)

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
                    self.save_and_check_states(loaders)
                    allow_changes = False
                    while loaders:
                        loaders.pop().close()
        finally:
            for loader in loaders:
                loader.close()
        for step, rows in got.items():
            assert sorted(rows, key=str) == sorted(expected[step], key=str), (
                f"step {step} differs from a single-rank run"
            )

    def check_resume_from_one_state(self):
        """Check that resuming from a single rank's state is exact, or else warns or raises an error."""
        shape = 1, self.global_batch(), 1
        with self.loader(shape, 0, self.states, False) as exact:
            expected = [self.rows(batch) for batch in islice(exact, 3)]
        for allow_changes in False, True:
            with warnings.catch_warnings(record=True) as caught:
                warnings.simplefilter("always")
                try:
                    with self.loader(shape, 0, self.extra_rng.choice(self.states), allow_changes) as loader:
                        got = [self.rows(batch) for batch in islice(loader, 3)]
                except ValueError as error:
                    assert not allow_changes and "allow_changes" in str(error)
                    continue
            has_warned = any("may be repeated or skipped" in str(each.message) for each in caught)
            assert got == expected or has_warned

    def read_remaining_documents(self):
        """Read until every document has been seen since the last configuration change, and return consumed()."""
        self.events.append("finish")
        self.shape = 1, 16, 1
        self.update_drift_bound()
        wanted = {name: source.documents().keys() for name, source in self.sources.items()}
        with self.loader(self.shape, 0, self.states, False) as loader:
            batches = islice(loader, 3000)
            for _ in range(self.scale.rounds):
                for batch in batches:
                    rows = self.rows(batch)
                    self.mark_seen(rows)
                    self.count(rows)
                    if all(source.fresh >= wanted[name] for name, source in self.sources.items()):
                        break
                else:
                    pytest.fail("some documents were not delivered within 3000 batches")
                for source in self.sources.values():
                    source.fresh.clear()
            return self.save_and_check_states([loader])

    def map_tokens_to_passes(self, name: str | int) -> dict[int, int]:
        """Return a dict from the first token of each document in source `name` to the pass that produced it.

        The reference is an unshuffled run, which reads one pass after another. It uses the same seeds as long as
        the source keeps its position in the mixture.
        """
        streams = {
            each: Stream(str(source.folder), partial(tokenize, (), False)) for each, source in self.sources.items()
        }
        data = streams[0] if 0 in streams else mix(streams, [1 if each == name else 1e-8 for each in streams])
        missing = {first_token(value) for value in self.seen if self.source_name_of(value) == name}
        passes, times = {}, Counter()
        with Loader(data, 256, shuffle=False, seed=self.seed, as_="numpy", num_workers=0) as loader:
            for batch in islice(loader, 100):
                for (value,) in batch["input_ids"].tolist():
                    passes[value] = times[document_of(value)]
                    times[document_of(value)] += 1
                    missing.discard(value)
                if not missing:
                    return passes
        pytest.fail(f"{len(missing)} documents of {name} were delivered with a seed that matches no pass")

    def min_started_pass(self, source: Source, pass_of: dict[int, int]) -> int:
        """Return a lower bound on the pass that every slot of `source` has started.

        The most recent rows are ignored, because they may have been delivered ahead of the slowest slot.
        """
        ahead = (self.slots - 1) * self.turns
        file_of = {row["id"]: path for path in source.folder.iterdir() for row in read_rows(path)}
        delivered = [(pass_of[first_token(row[0])], file_of[document_of(row[0])]) for row in source.delivered]
        if source.lanes == 1:
            return max((number for number, _ in sorted(delivered)[: max(0, len(delivered) - ahead)]), default=0)
        # The assignment of files to lanes is unknown. But once every file has delivered a row in a pass, all lanes
        # have started that pass.
        files = Counter(number for number, _ in set(delivered[: max(0, len(delivered) - 2 * ahead)]))
        return max((number for number in files if files[number] == len(set(file_of.values()))), default=0)

    def check_passes(self, name: str | int, counts: dict) -> None:
        """Check that the passes reported in `counts` are complete, and that no later pass has finished.

        Repairing a file may lose the remainder of partly delivered documents, which are counted in "left_out".
        """
        passes = counts["passes"]
        source, pass_of = self.sources[name], self.map_tokens_to_passes(name)
        lengths = {document: length if self.length else 1 for document, length in source.documents().items()}
        whole = Counter(
            {(document, number): lengths[document] for document in source.always for number in range(passes)}
        )
        came = Counter(
            (document_of(value), pass_of[first_token(value)])
            for value in self.seen
            if self.source_name_of(value) == name
        )
        lost = whole - came
        left_out = counts.get("left_out", 0)
        # Without a repair, only the remainder of a document that a new filter drops can be left out.
        if not source.was_repaired:
            assert left_out <= sum(document not in source.always for document, _ in came)
            left_out = 0
        for document in sorted((each for each in lost if came[each]), key=lost.get, reverse=True)[:left_out]:
            del lost[document]
        assert sum(lost.values()) <= source.skipped_again, f"{passes} passes of {name} lack {len(lost)} documents"

        begun = self.min_started_pass(source, pass_of)
        assert passes >= begun, f"consumed() reports {passes} passes of {name}, but all lanes started pass {begun}"
        if self.scale is SCALES["large"]:
            assert begun > 0 and sum(whole.values()) > source.skipped_again, (
                "the source is too small for these checks to fail"
            )


def run_history(seed: int, scale: str, folder: Path, is_rare: bool = False) -> History:
    history = History(seed, SCALES[scale], folder, is_rare)
    try:
        history.run_period(False)
        for _ in range(3):
            history.choose_new_shape()
            history.run_period(history.apply_random_change())
        if history.extra_rng:
            history.check_resume_from_one_state()
        for name, counts in history.read_remaining_documents().items():
            history.check_passes(name, counts)
    finally:
        print(*history.events, sep="\n")  # pytest shows this output if the test fails
    return history


@pytest.mark.parametrize("scale", SCALES)
@pytest.mark.parametrize("seed", SEEDS)
def test_random_run_neither_repeats_nor_loses_tokens(seed, scale, tmp_path):
    run_history(seed, scale, tmp_path)


@pytest.mark.parametrize("seed", RARE)
def test_rare_case_neither_repeats_nor_loses_tokens(seed: int, tmp_path: Path) -> None:
    events = "\n".join(run_history(seed, "small", tmp_path, is_rare=True).events)
    assert zlib.crc32(events.encode()) == RARE[seed], (
        "this seed now generates a different history; do not change the order or ranges of the random choices"
    )
