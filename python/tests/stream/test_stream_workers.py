"""Tests for Stream transforms: worker processes, return values, seeding and errors."""

import gc
import itertools
import json
import multiprocessing
import os
import pickle
import random
import select
import signal
import subprocess
import sys
import threading
import traceback
import warnings
from collections import UserDict

import numpy
import pytest
import torch
from PIL import Image

import shardfeed
from shardfeed import Loader, Stream
from shardfeed._transforms.streams.draws import RandomUseDetector
from shardfeed._transforms.streams.pickled import digest
from shardfeed._transforms.packing.tokens import TokenCollector
from test_loader_bad import left

FILES, ROWS = 4, 100  # the number of files, and the rows per file


@pytest.fixture(scope="module")
def corpus(tmp_path_factory):
    """Return a folder of JSONL files in which row r of file f has the ID 100 * f + r."""
    folder = tmp_path_factory.mktemp("corpus")
    for file in range(FILES):
        rows = [{"id": i, "text": "x" * (1 + i % 7)} for i in range(file * ROWS, (file + 1) * ROWS)]
        (folder / f"part{file}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return str(folder)


def tokenize(row):
    return {"input_ids": [1 + row["id"]] * len(row["text"])}


def take(loader, n):
    """Return the next `n` batches from `loader`, with tensors converted to lists."""
    return [{name: to_list(value) for name, value in batch.items()} for batch in itertools.islice(loader, n)]


def to_list(value):
    return value.tolist() if hasattr(value, "tolist") else value


def make_packed_loader(corpus, transform, workers=0, batched=False, skip_bad=0, **options):
    return Loader(
        Stream(corpus, transform, batched=batched, window=50, skip_bad=skip_bad).pack(16),
        4,
        num_workers=workers,
        **options,
    )


def make_sequential_loader(corpus, transform, workers=0, batched=False, skip_bad=0, **options):
    """Return an unshuffled Loader that yields each batch as a list of 10 rows."""
    stream = Stream(corpus, transform, batched=batched, window=50, skip_bad=skip_bad)
    return Loader(stream, 10, shuffle=False, num_workers=workers, collate_rows=list, **options)


def read_rows(loader, batches):
    return [row for batch in itertools.islice(loader, batches) for row in batch]


def transform_pids(loader):
    return [process.pid for process in loader._feed.workers._pool.processes()]


@pytest.fixture(scope="module")
def expected(corpus):
    return take(make_packed_loader(corpus, tokenize), 40)


def test_packed_rows_contain_whole_documents(expected):
    for batch in expected:
        for tokens in batch["input_ids"]:
            documents = [(token, len(list(run))) for token, run in itertools.groupby(tokens) if token]
            assert documents and all(length == 1 + (token - 1) % 7 for token, length in documents)


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_worker_batches_match_main_process_batches(corpus, expected, tmp_path, monkeypatch, method):
    (tmp_path / "light_tokenizer.py").write_text(
        'def tokenize(row):\n    return {"input_ids": [1 + row["id"]] * len(row["text"])}\n'
    )
    monkeypatch.syspath_prepend(tmp_path)
    from light_tokenizer import tokenize  # a separate module, so that spawned workers need not import torch

    loader = make_packed_loader(corpus, tokenize, 2, multiprocessing_context=method, as_="numpy")
    assert take(loader, 15) + take(loader, 25) == expected
    assert loader.stats()["user_code"] > 0


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_transform_return_type_does_not_affect_batches(corpus, expected):
    buffer, reused = numpy.zeros(8, "int16"), {}

    def reusing(row):
        buffer[:] = 1 + row["id"]
        reused["input_ids"] = buffer[: len(row["text"])]
        return reused

    def generator(row):
        yield None
        yield tokenize(row)

    def mixed(row):
        convert = [tuple, numpy.uint64, numpy.int16, torch.tensor, list][row["id"] % 5]
        return UserDict(input_ids=convert(tokenize(row)["input_ids"]), note="text")

    for transform in reusing, generator, mixed, lambda row: [tokenize(row), None]:
        assert take(make_packed_loader(corpus, transform), 40) == expected
    assert take(make_packed_loader(corpus, lambda rows: map(tokenize, rows), batched=True), 40) == expected


@pytest.mark.parametrize("workers", [0, 2])
def test_collate_rows_receives_packed_rows(corpus, expected, workers):
    loader = make_packed_loader(
        corpus, tokenize, workers, collate_rows=lambda rows: {"input_ids": [list(row["input_ids"]) for row in rows]}
    )
    assert take(loader, 10) == [{"input_ids": batch["input_ids"]} for batch in expected[:10]]


@pytest.mark.parametrize("workers", [0, 2])
def test_transform_may_return_any_number_of_tuple_rows(corpus, workers):
    def transform(row):
        return [(row["id"], torch.full([2], k)) for k in range(row["id"] % 3)]

    rows = read_rows(make_sequential_loader(corpus, transform, workers), 12)
    assert [(i, value.tolist()) for i, value in rows] == [(i, [k, k]) for i in range(120) for k in range(i % 3)]


def test_transformed_stream_can_be_mixed_with_dataset(corpus):
    stream = Stream(corpus, lambda row: {"id": -1 - row["id"], "text": row["text"]})
    batches = take(Loader(shardfeed.mix([stream, shardfeed.Dataset(corpus)], [1, 1]), 8, num_workers=2), 10)
    rows = [(i, text) for batch in batches for i, text in zip(batch["id"], batch["text"])]
    assert all(len(text) == 1 + max(i, -1 - i) % 7 for i, text in rows)
    assert sum(i < 0 for i, _ in rows) == 40 and len(set(rows)) == 80


def test_transform_receives_resized_images(tmp_path):
    shardfeed.write(tmp_path / "data", [{"image": Image.new("RGB", (9, 6), (i, 0, 0)), "id": i} for i in range(10)])
    stream = Stream(
        tmp_path / "data", lambda row: (row["id"], row["image"].size, row["image"].getpixel((0, 0))[0]), image_size=4
    )
    rows = read_rows(Loader(stream, 10, num_workers=0, collate_rows=list), 1)
    assert sorted(rows) == [(i, (4, 4), i) for i in range(10)]


def test_token_values_are_preserved_across_integer_dtypes():
    generator = random.Random(0)
    limits = {"int8": 2**7, "uint16": 2**16, "int32": 2**31, "uint32": 2**32, "int64": 2**63, "uint64": 2**63}
    for _ in range(300):
        tokens, rows = TokenCollector(["x"], "", set()), []
        for name in generator.choices(list(limits), k=generator.randrange(1, 4)):
            low = 0 if name[0] == "u" else -limits[name]
            rows.append(generator.choices([low, 0, 1, limits[name] - 1], k=generator.randrange(3)))
            tokens.add(
                {
                    "x": generator.choice(
                        [rows[-1], numpy.array(rows[-1], name), numpy.array(rows[-1][::-1], name)[::-1]]
                    )
                }
            )
        values = [value for row in rows for value in row]
        columns = tokens.columns()
        assert bool(columns) == bool(values)
        for column in columns:
            assert column.values.tolist() == values and numpy.diff(column.offsets).tolist() == list(map(len, rows))
            assert (
                column.type
                == column.values.dtype
                == ("int32" if all(-(2**31) <= value < 2**31 for value in values) else "int64")
            )


def test_per_token_columns_are_packed_with_tokens(corpus):
    def transform(row):
        n = len(row["text"])
        return {
            **tokenize(row),
            "weight": [row["id"] / 2] * n,
            "mask": numpy.ones(n, bool),
            "id": row["id"],
            "text": row["text"],
        }

    for batch in take(make_packed_loader(corpus, transform), 3):
        tokens = numpy.array(batch["input_ids"])
        assert numpy.array_equal(batch["weight"], numpy.maximum(tokens - 1, 0) / 2) and numpy.array_equal(
            batch["mask"], tokens > 0
        )


def test_packing_handles_columns_whose_type_varies_by_row(corpus):
    def transform(row):
        i = row["id"]
        n = 0 if i == 0 else 2
        return {
            "input_ids": [1 + i] * n,
            "weight": [0.5 if i < 100 else 3] * n,
            "tags": ["a"] * (i % 3 == 2),
            "spans": [1] if i % 2 else None,
        }

    batches = take(make_packed_loader(corpus, transform, shuffle=False), 8)
    assert "tags" not in batches[0] and "spans" not in batches[0]
    pairs = {
        pair
        for batch in batches
        for pair in zip(numpy.ravel(batch["input_ids"]), numpy.ravel(batch["weight"]))
        if pair[0]
    }
    assert {weight for _, weight in pairs} == {0.5, 3} and all(
        weight == (0.5 if token <= 100 else 3) for token, weight in pairs
    )


@pytest.mark.parametrize(
    "transform, batched, kind, message",
    [
        (lambda row: [1, 2], False, TypeError, "list of integers"),
        (lambda row: ([1, 2], 3), False, TypeError, "a row of type tuple"),
        (lambda row: row, False, TypeError, r"a row with 'id' \(int\), 'text' \(str\)"),
        (lambda row: {"input_ids": row["text"]}, False, TypeError, "'input_ids', because it contains strings"),
        (lambda row: {"input_ids": list(row["text"])}, False, TypeError, "'input_ids', because it contains strings"),
        (lambda row: {"input_ids": [1, 2.5]}, False, TypeError, "must be integers.*float64"),
        (lambda row: {"input_ids": torch.ones(1, 3, dtype=int)}, False, ValueError, r"shape \[1, 3\].*return_tensors"),
        (lambda row: {"input_ids": [1, 2**63]}, False, ValueError, "out of range for int64"),
        (lambda row: {"input_ids": [-1, 2**64]}, False, ValueError, "out of range for int64"),
        (lambda row: {"input_ids": None}, False, TypeError, "'input_ids'.*but got None"),
        (
            lambda row: {"input_ids": [1], **({"labels": [1]} if row["id"] % 2 else {})},
            False,
            ValueError,
            "rows with different keys",
        ),
        (lambda rows: {"input_ids": [[1]] * len(rows)}, True, TypeError, "one dict per row"),
        (lambda rows: None, True, TypeError, "but got NoneType"),
        (lambda rows: [[1]] * len(rows), True, TypeError, "a row of type list"),
    ],
)
def test_unpackable_transform_output_raises(corpus, transform, batched, kind, message):
    with pytest.raises(kind, match=message) as caught:
        take(make_packed_loader(corpus, transform, batched=batched, skip_bad=1000), 1)
    assert "the transform <lambda>" in str(caught.value) and ".jsonl" in str(caught.value)


def test_unpicklable_row_raises(corpus):
    with pytest.raises(TypeError, match="(?s)cannot be pickled.*row 0 of"):
        read_rows(make_sequential_loader(corpus, lambda row: threading.Lock()), 1)


def test_digest():
    def row(**changes):
        image = numpy.zeros((2, 2, 3), "uint8")
        return {
            "text": "é",
            "ids": [1, 2],
            "array": numpy.arange(3),
            "x": [0.5],
            "image": image,
            "pair": (b"a", 2**70),
            "other": object(),
            **changes,
        }

    assert digest(row()) == 4197370349  # saved bookmarks depend on this value
    assert digest(dict(reversed(row().items()))) == digest(row())
    for same in (
        {"x": [0.25]},
        {"image": numpy.ones((2, 2, 3), "uint8")},
        {"array": torch.arange(3, dtype=torch.int32)},
        {"ids": numpy.array([1, 2])},
    ):
        assert digest(row(**same)) == digest(row()), same
    for other in (
        {"text": "e"},
        {"ids": [2, 1]},
        {"array": numpy.arange(1, 4)},
        {"x": [0.5] * 2},
        {"pair": (b"b", 2**70)},
        {"other": None},
        {"new": 0},
    ):
        assert digest(row(**other)) != digest(row()), other


DRAWS = {
    "random": random.random,
    "numpy": numpy.random.normal,
    "torch": lambda: torch.rand(1).item(),
    "sample_seed": shardfeed.sample_seed,
}


@pytest.mark.parametrize("name", DRAWS)
def test_lazy_seeding_matches_seeding_every_row(corpus, monkeypatch, name):
    def transform(row):
        return row["id"], DRAWS[name]() if row["id"] % 50 >= 45 else None

    before = random.getstate(), torch.get_rng_state().tolist()
    rows = read_rows(make_sequential_loader(corpus, transform), 10)
    assert before == (random.getstate(), torch.get_rng_state().tolist())
    assert len({value for _, value in rows}) == 11
    monkeypatch.setattr(RandomUseDetector, "can_skip_seeding", lambda self: False)
    assert rows == read_rows(make_sequential_loader(corpus, transform, 2 if name == "torch" else 0), 10)
    assert name != "random" or rows != read_rows(make_sequential_loader(corpus, transform, seed=1), 10)


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_transform_without_randomness_runs_once_per_row(corpus):
    calls = []
    read_rows(make_sequential_loader(corpus, lambda row: calls.append(row["id"]) or row), 10)
    assert [calls.count(i) for i in range(100)] == [1] * 100


def test_transform_using_fork_rng_is_seeded_per_row(corpus):
    def transform(row):
        with torch.random.fork_rng([]):
            return torch.rand(1).item()

    assert len(set(read_rows(make_sequential_loader(corpus, transform), 10))) == 100


def test_batched_and_loader_transform_seeds_are_reproducible(corpus):
    def run(rank, world, workers):
        stream = Stream(corpus, lambda rows: [{"id": row["id"], "a": random.random()} for row in rows], batched=True)
        loader = Loader(
            stream,
            8 // world,
            rank=rank,
            world_size=world,
            num_workers=workers,
            transform=lambda row: {**row, "b": random.random()},
        )
        return {row for batch in take(loader, 5) for row in zip(*batch.values())}

    whole = run(0, 1, 0)
    assert whole == run(0, 2, 2) | run(1, 2, 0) and len({value for _, *values in whole for value in values}) == 80


def test_transform_with_private_rng_warns(corpus):
    generator = numpy.random.default_rng(0)
    with pytest.warns(UserWarning, match="its own random number generator"):
        take(make_packed_loader(corpus, lambda row: tokenize(row) if generator.random() < 2 else None, 1), 2)


def test_worker_sets_tokenizers_parallelism_and_worker_info(corpus, monkeypatch):
    def transform(row):
        return os.environ["TOKENIZERS_PARALLELISM"], os.environ["NUMBER"] == str(torch.utils.data.get_worker_info().id)

    def run():
        return set(
            read_rows(
                make_sequential_loader(
                    corpus, transform, 2, worker_init_fn=lambda number: os.environ.update(NUMBER=str(number))
                ),
                3,
            )
        )

    monkeypatch.delenv("TOKENIZERS_PARALLELISM", raising=False)
    assert run() == {("false", True)}
    monkeypatch.setenv("TOKENIZERS_PARALLELISM", "true")
    assert run() == {("true", True)}


def make_failing_transform(ids, batched, then=lambda row: row["id"]):
    def picky(row):
        if row["id"] in ids:
            raise KeyError("odd " + "long " * 5000)
        return then(row)

    def picky_batch(rows):
        return [picky(row) for row in rows]

    return picky_batch if batched else picky


@pytest.mark.parametrize("batched", [False, True])
@pytest.mark.parametrize("workers", [0, 2])
def test_exception_is_raised_at_batch_that_needs_failed_row(corpus, workers, batched):
    loader, rows = make_sequential_loader(corpus, make_failing_transform({152}, batched), workers, batched), []
    for _ in range(2):
        with pytest.raises(KeyError, match=r"(?s)odd.*the transform picky\w* on row 52 of \S*part1.jsonl") as caught:
            for batch in loader:
                rows += batch
        assert rows == list(range(150))
        assert "in picky\n" in "".join(traceback.format_exception(caught.type, caught.value, caught.tb))
    assert any(entry.name == "picky" for entry in caught.traceback) == (workers == 0)


@pytest.mark.parametrize("workers", [0, 2])
def test_exception_in_packed_stream_names_row_and_file(corpus, workers):
    with pytest.raises(KeyError, match=r"(?s)odd.*row 99 of \S*part3.jsonl"):
        take(make_packed_loader(corpus, make_failing_transform({399}, False, tokenize), workers), 1000)


def test_skip_bad_does_not_hide_whole_batch_failure(corpus):
    with pytest.raises(ValueError, match=r"(?s)too many values.*row 0 of \S*part0.jsonl and \d+ other rows"):
        read_rows(make_sequential_loader(corpus, lambda rows: [row for [row] in [rows]], batched=True, skip_bad=5), 1)


@pytest.mark.parametrize("workers, batched", [(0, False), (0, True), (2, False)])
def test_skip_bad_skips_failed_rows_up_to_limit(corpus, workers, batched):
    bad = {3, 4, 120}
    with pytest.warns(UserWarning) as warned:
        rows = read_rows(
            make_sequential_loader(corpus, make_failing_transform(bad, batched), workers, batched, skip_bad=3), 50
        )
    assert rows == [i % 400 for i in range(600) if i % 400 not in bad][:500]
    assert sum("skipping" in str(each.message) and "KeyError" in str(each.message) for each in warned) == 3
    with warnings.catch_warnings(), pytest.raises(KeyError, match="number of bad rows exceeds skip_bad"):
        warnings.simplefilter("ignore")
        read_rows(
            make_sequential_loader(corpus, make_failing_transform(bad, batched), workers, batched, skip_bad=2), 50
        )


@pytest.mark.parametrize("own, passes, where", [(None, 3, r"part0.jsonl"), (lambda row: row, 1, "row")])
def test_skip_bad_applies_to_loader_transform(corpus, own, passes, where):
    loader = Loader(
        Stream(corpus, own, skip_bad=1),
        50,
        shuffle=False,
        num_workers=0,
        transform=make_failing_transform({99}, False),
        collate_rows=list,
    )
    with pytest.warns(UserWarning, match=f"Skipping .*{where}"):
        assert read_rows(loader, 8 * passes) == [*range(99), 100, *range(100, 400)] * passes


@pytest.mark.parametrize("make", [make_packed_loader, make_sequential_loader])
def test_filter_that_drops_every_row_raises(corpus, make):
    with pytest.raises(ValueError, match="<lambda>.*check (its filter|whether the transform filters)"):
        take(make(corpus, lambda row: None), 1)


@pytest.mark.parametrize("make", [make_packed_loader, make_sequential_loader])
def test_long_replay_warns_before_starting(corpus, make):
    calls = []
    loader = make(corpus, lambda row: calls.append(row) or tokenize(row))
    loader.load_state_dict({**loader.state_dict(), "batch": 1000})
    with warnings.catch_warnings(), pytest.raises(UserWarning, match="replay"):
        warnings.simplefilter("error", UserWarning)
        next(iter(loader))
    assert not calls


def test_many_warnings_do_not_block_iteration(corpus):
    def transform(row):
        return tokenize(row) if row["id"] % 20 == 0 else 1 / 0

    with pytest.warns(UserWarning, match="ZeroDivisionError") as warned:
        take(make_packed_loader(corpus, transform, skip_bad=400), 10)
    assert len(warned) > 300


@pytest.mark.parametrize("collate", [False, True])
def test_worker_killed_in_transform_raises_and_loses_no_rows(corpus, expected, tmp_path, collate):
    def transform(row):
        if row["id"] == 399 and not (tmp_path / "died").exists():
            (tmp_path / "died").touch()
            if os.fork() == 0:  # a surviving child process must not hide the worker's death
                signal.pause()
            os.kill(os.getpid(), signal.SIGKILL)
        return tokenize(row)

    collate_rows = (lambda rows: {"input_ids": numpy.array([row["input_ids"] for row in rows])}) if collate else None
    loader, tokens = make_packed_loader(corpus, transform, 2, collate_rows=collate_rows), []
    with pytest.raises(
        RuntimeError, match=r"killed by signal 9 .* the transform transform on row \d+ of \S*part3.jsonl"
    ):
        for batch in loader:
            tokens.append(batch["input_ids"].tolist())
    tokens += [batch["input_ids"] for batch in take(loader, 40)]
    assert tokens[:40] == [batch["input_ids"] for batch in expected]


def test_worker_killed_between_iterations_loses_no_rows(corpus, expected):
    loader = make_packed_loader(corpus, tokenize, 2)
    batches = take(loader, 5)
    os.kill(transform_pids(loader)[1], signal.SIGKILL)
    with pytest.raises(RuntimeError, match="Worker 1 .* killed by signal 9"):
        for batch in loader:
            batches += take([batch], 1)
    assert (batches + take(loader, 40))[:40] == expected


@pytest.mark.parametrize(
    "init, kind, message",
    [
        (lambda _: os._exit(3), RuntimeError, "with exit code 3"),
        (lambda _: 1 / 0, ZeroDivisionError, "worker_init_fn of worker"),
    ],
)
def test_worker_startup_failure_raises(corpus, init, kind, message):
    loader = make_packed_loader(corpus, tokenize, 2, worker_init_fn=init)
    for _ in range(2):
        with pytest.raises(kind, match=message):
            take(loader, 1)


def test_timeout_names_the_transform(corpus, expected, tmp_path):
    started = multiprocessing.Event()

    def stuck(row):
        while not (tmp_path / "go").exists():
            started.set()
            signal.pause()
        return tokenize(row)

    loader = make_packed_loader(corpus, stuck, 1, timeout=60)
    waiting = loader._feed.waiting
    # Wait until the transform has started, because a busy machine could otherwise time out before the first job.
    loader._feed.waiting = lambda: started.wait(60) and waiting()
    loader._feed.timeout = 0.2  # set only now, because opening the Stream may take longer on a busy machine
    loader._feed.calls().socket.close()  # the next connection uses the new timeout
    with pytest.raises(RuntimeError, match="timed out after 0.2 s.* the transform stuck"):
        take(loader, 1)
    (tmp_path / "go").touch()
    loader._feed.close()
    assert take(loader, 5) == expected[:5]


@pytest.mark.parametrize("workers", [0, 2])
def test_iteration_continues_after_keyboard_interrupt(corpus, expected, tmp_path, workers):
    loop = os.getpid()

    def transform(row):
        if row["id"] == 399 and not (tmp_path / "pressed").exists():
            (tmp_path / "pressed").touch()
            os.kill(loop, signal.SIGINT)
        return tokenize(row)

    gc.collect()  # otherwise, the finalizer of an earlier test's Loader may swallow the interrupt
    loader = make_packed_loader(corpus, transform, workers)
    with pytest.raises(KeyboardInterrupt):
        take(loader, 1000)
    done = loader.state_dict()["batch"]
    assert take(loader, 5) == expected[done : done + 5]


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_breaking_out_of_loop_does_not_rerun_transform(corpus):
    calls = []

    def transform(row):
        calls.append(shardfeed.sample_seed())
        return tokenize(row)

    loader = make_packed_loader(corpus, transform)
    take(loader, 1)
    calls.clear()  # discard the calls made to discover the columns
    for _ in range(30):
        take(loader, 5)
    assert len(calls) > 400 and len(set(calls)) == len(calls)


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_bookmarks_survive_killed_reader_process(corpus):
    seeds = []

    def transform(row):
        seeds.append(shardfeed.sample_seed())
        return row["id"]

    loader = make_sequential_loader(corpus, transform)
    read_rows(loader, 30)
    early, state = set(seeds[50:200]), loader.state_dict()
    loader._feed.process.kill()
    loader._feed.process.wait()
    assert state["bookmarks"] and loader.state_dict() == state
    seeds.clear()
    assert read_rows(loader, 2) == list(range(300, 320)) and early.isdisjoint(seeds)


def test_pickled_loader_continues_from_same_position(corpus, expected):
    loader = make_packed_loader(corpus, tokenize, 1)
    assert take(loader, 7) + take(pickle.loads(pickle.dumps(loader)), 7) == expected[:14]


def test_non_persistent_workers_restart_each_iteration(corpus, expected):
    loader = make_packed_loader(corpus, tokenize, 2, persistent_workers=False)
    batches, first = take(loader, 5), transform_pids(loader)
    assert batches + take(loader, 5) == expected[:10]
    assert set(first).isdisjoint(transform_pids(loader)) and not any(os.path.exists(f"/proc/{pid}") for pid in first)


def test_unpicklable_transform_raises_or_runs_without_workers(corpus, expected, monkeypatch):
    with pytest.raises(TypeError, match="requires picklable code"):
        take(make_packed_loader(corpus, lambda row: tokenize(row), 1, multiprocessing_context="spawn"), 1)
    monkeypatch.setattr(multiprocessing, "get_start_method", lambda allow_none: "spawn")
    assert take(make_packed_loader(corpus, lambda row: tokenize(row), None), 3) == expected[:3]


@pytest.mark.parametrize("workers", [0, 2])
def test_garbage_collected_loader_leaks_no_resources(corpus, workers):
    class Module:
        def tokenize(self, row):
            return tokenize(row)

    kept = Stream(corpus)  # noqa: F841  # the process that opens Streams is shared
    before = left()
    module = Module()
    module.loader = make_packed_loader(corpus, module.tokenize, workers)
    take(module.loader, 2)
    del module
    gc.collect()
    assert left() == before


@pytest.mark.parametrize("end", ["os.kill(os.getpid(), 9)", "pass"])
def test_workers_exit_with_main_process(corpus, end):
    program = f"""
import os, shardfeed
stream = shardfeed.Stream({corpus!r}, lambda row: {{"input_ids": [1]}}).pack(8)
loader = shardfeed.Loader(stream, 2, num_workers=2, as_="numpy", multiprocessing_context="fork")
next(iter(loader))
print("read", flush=True)
{end}
"""
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        assert process.stdout.readline() == b"read\n"
        assert (
            select.select([process.stdout], [], [], 60)[0] and process.stdout.read() == b""
        )  # the workers inherit the pipe, so EOF means that they have exited too
