"""A stateful transform causes a warning, and loses no rows to the trial calls that infer a Stream's columns."""

import atexit
import collections
import functools
import itertools
import json
import logging
import multiprocessing
import os
import random
import re
import select
import socket
import subprocess
import sys
import threading
import types
import uuid
import warnings
import weakref
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import contextmanager, suppress

import numpy
import pytest
from process_handles import pidfd_open

from shardfeed import Dataset, Loader, Stream, mix, sample_seed, write
from shardfeed._transforms.state_checks import stateful, variables
from shardfeed._transforms.streams import trial
from shardfeed._transforms.streams.trial import TrialProcess

ROWS = [{"n": n} for n in range(300)]
SEEN = set()
CALLS = 0


@pytest.fixture(autouse=True)
def forget():
    SEEN.clear()


@pytest.fixture
def path(tmp_path):
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    return tmp_path / "rows.jsonl"


@contextmanager
def capture_warnings():
    """Yield a list that is filled with the messages of all UserWarnings when the with block exits."""
    texts = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        yield texts
    texts += [str(each.message) for each in caught if issubclass(each.category, UserWarning)]


def deduplicate(row):
    key = row["n"] % 200
    return None if key in SEEN else SEEN.add(key) or {"n": key}


def make_deduplicator_with_uuid():
    seen = set()
    return lambda row: None if row["n"] in seen else seen.add(row["n"]) or {"n": row["n"], "id": uuid.uuid4().hex}


class Bloom:
    def __init__(self):
        self.bits = numpy.zeros(1000, bool)

    def __call__(self, row):
        known, self.bits[row["n"]] = self.bits[row["n"]], True
        return None if known else row


class Seen:
    """Drops duplicate rows, using a set that is stored in an instance attribute."""

    __slots__ = ["keys"]

    def __init__(self):
        self.keys = set()

    def filter(self, row):
        return None if row["n"] in self.keys else self.keys.add(row["n"]) or row


class NestedDeduplicator:
    def __init__(self):
        self.parts = {"filters": [Seen()]}

    def __call__(self, row):
        return self.parts["filters"][0].filter(row)


def deduplicate_with(keys, row):
    return None if row["n"] in keys else keys.add(row["n"]) or row


def make_class_attribute_counter():
    class Numbering:
        rows = 0

        def __call__(self, row):
            type(self).rows += 1
            return row

    return Numbering()


def make_mutable_default_transform():
    def number(row, earlier=collections.deque(maxlen=3)):  # noqa: B006
        earlier.append(row["n"])
        return row

    return number


def make_tally_transform(tally, key=lambda n: n % 3):
    def count(row):
        tally[key(row["n"])] += 1
        return row

    return count


def make_late_stateful_transform():
    """Return a transform that modifies its state only from row 290 onward."""
    kept = []
    return lambda row: (row["n"] >= 290 and kept.append(row["n"])) or row


def make_namespace_counter():
    stats = types.SimpleNamespace(total=0.0)
    return lambda row: setattr(stats, "total", stats.total + 0.5) or row


def make_composed_deduplicator():
    return pytest.importorskip("torchvision.transforms").Compose([Seen().filter])


def count_calls(row):
    global CALLS
    CALLS += 1
    return row


def make_numbering_transform():
    numbers = itertools.count()
    return lambda row: {"n": next(numbers)}


def make_nth_row_filter(n, keeps=True):
    """Return a transform that keeps only every nth row, or drops every nth row if `keeps` is false."""
    count = 0

    def thin(row):
        nonlocal count
        count = (count + 1) % n
        return row if (count == 0) == keeps else None

    return thin


def make_buffering_transform():
    buffer = []

    def cut(row):
        buffer.extend([row["n"]] * 3)
        if len(buffer) < 70:
            return None
        tokens, buffer[:] = buffer[:70], buffer[70:]
        return {"n": tokens}

    return cut


def make_function_attribute_counter():
    def number(row):
        number.rows.append(row["n"])
        return {"n": len(number.rows)}

    number.rows = []
    return number


def make_label_encoder():
    ids = {}
    return lambda row: {"n": ids.setdefault(row["n"] % 7, len(ids)), "id": uuid.uuid4().hex}


def make_locking_deduplicator():
    lock = multiprocessing.Lock()

    def deduplicate_under_lock(row):
        with lock:
            return deduplicate(row)

    return deduplicate_under_lock


# Each entry is (function that creates the transform, name of the variable that the transform modifies).
STATEFUL_TRANSFORMS = {
    "labels": (make_label_encoder, "ids"),
    "lock": (make_locking_deduplicator, "SEEN"),
    "global": (lambda: deduplicate, "SEEN"),
    "statistics": (lambda: count_calls, "CALLS"),
    "closure": (make_deduplicator_with_uuid, "seen"),
    "array": (Bloom, "Bloom.bits"),
    "large array": (lambda: make_tally_transform(numpy.zeros(10**6), lambda n: 5000 + n), "tally"),
    "large list": (lambda: make_tally_transform([0] * 10**6, lambda n: 5000 + n), "tally"),
    "counter": (lambda: make_tally_transform(collections.Counter()), "tally"),
    "numbers": (make_numbering_transform, "numbers"),
    "third": (lambda: make_nth_row_filter(3), "count"),
    "all but the hundredth": (lambda: make_nth_row_filter(100, keeps=False), "count"),
    "buffer": (make_buffering_transform, "buffer"),
    "attribute": (make_function_attribute_counter, "number.rows"),
    "class attribute": (make_class_attribute_counter, "Numbering.rows"),
    "default": (make_mutable_default_transform, "earlier"),
    "method": (lambda: Seen().filter, "Seen.keys"),
    "nested": (NestedDeduplicator, "Seen.keys"),
    "partial": (lambda: functools.partial(deduplicate_with, set()), "keys"),
    "namespace": (make_namespace_counter, "stats.total"),
    "compose": (make_composed_deduplicator, "Seen.keys"),
    "late": (make_late_stateful_transform, "kept"),
}


def make_memoized_transform():
    square = functools.lru_cache(lambda n: n * n)
    return lambda row: {"n": square(row["n"])}


class LazilyInitializedTransform:
    def __init__(self, first):
        self.first, self.table, self.words, self.loads, self.is_ready = first, None, {}, 0, False

    def __call__(self, row):
        if self.table is None and row["n"] >= self.first:
            self.table = {n: n + 1 for n in range(300)}
            self.words.update(self.table)
            self.loads += 1
            self.is_ready = True
        return row


class ReseedingTransform:
    def __call__(self, row):
        self.generator = numpy.random.default_rng(sample_seed())
        return {"n": int(self.generator.integers(9))}


def make_lookup_transform():
    words, table = {str(n): n for n in range(200_000)}, numpy.full(10**6, numpy.nan)
    return lambda row: {"n": words[str(row["n"])], "x": table[row["n"]]}


def make_torch_module_transform():
    torch = pytest.importorskip("torch")

    class Net(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.norm = torch.nn.BatchNorm1d(1)

        def forward(self, row):
            return {**row, "x": self.norm(torch.rand(2, 1)).sum().item()}

    return Net()


def make_tokenizer_transform():
    tokenizers, transformers = pytest.importorskip("tokenizers"), pytest.importorskip("transformers")
    model = tokenizers.Tokenizer(tokenizers.models.BPE({digit: int(digit) for digit in "0123456789"}, []))
    tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=model)
    return lambda row: {"n": sum(tokenizer(str(row["n"]))["input_ids"])}


def make_logger_subclass_transform():
    class Log(logging.Logger):  # logging.Logger caches the result of isEnabledFor
        def __call__(self, row):
            return {**row, "logs": self.isEnabledFor(row["n"])}

    return Log("rows")


HARMLESS_TRANSFORMS = {
    "cache": make_memoized_transform,
    "lazy": lambda: LazilyInitializedTransform(0),
    "lazy and late": lambda: LazilyInitializedTransform(100),
    "read only": make_lookup_transform,
    "random": lambda: (
        lambda row: {"n": random.randrange(99), "x": numpy.random.random()} if random.random() < 0.7 else None
    ),
    "generator": ReseedingTransform,
    "uuid": lambda: lambda row: {**row, "id": uuid.uuid4().hex},
    "re and logging": lambda: lambda row: logging.getLogger(f"row {row['n']}").debug(re.compile(str(row["n"]))) or row,
    "module": make_torch_module_transform,
    "tokenizer": make_tokenizer_transform,
    "base class": make_logger_subclass_transform,
}


def make_batched(transform):
    return lambda rows: [transform(row) for row in rows]


def record_worker_id(number):
    os.environ["WORKER"] = str(number)


def assert_stateful_warning(variable, warned):
    [text] = warned
    assert f"is stateful: calling it modifies the variable {variable!r}." in text
    assert "This is only a problem if the output depends on that variable" in text


def read_stream(path, transform, count, workers=0, batched=False, **options):
    """Read `count` rows from a Stream with the given transform, and return their "n" values."""
    function = make_batched(transform) if batched else transform
    stream = Stream(path, function, batched=batched, window=20, **options)
    with Loader(
        stream, 1, shuffle=False, num_workers=workers, collate_rows=list, worker_init_fn=record_worker_id
    ) as loader:
        return [row["n"] for [row] in itertools.islice(loader, count)]


def read_packed_stream(path, transform, count, workers=0, **options):
    """Read `count` rows from a packed Stream, and return their "n" values, sorted since packing reorders rows."""

    def tokens(row):
        row = transform(row)
        return row and {"input_ids": [row["n"] + 1] * 4}

    with Loader(Stream(path, tokens, window=20, **options).pack(4), 1, shuffle=False, num_workers=workers) as loader:
        return sorted(int(batch["input_ids"][0, 0]) - 1 for batch in itertools.islice(loader, count))


@pytest.mark.parametrize("kind", STATEFUL_TRANSFORMS)
@pytest.mark.parametrize("workers, batched", [(0, False), (0, True), (2, False)])
def test_stateful_stream_transform_warns(path, kind, workers, batched):
    make, variable = STATEFUL_TRANSFORMS[kind]
    with capture_warnings() as warned:
        read_stream(path, make(), {"late": 610, "buffer": 10}.get(kind, 100), workers, batched)
    assert_stateful_warning(variable, warned)


def test_warns_once_if_workers_modify_different_variables(path):
    first, second = [], []
    with capture_warnings() as warned:
        read_stream(path, lambda row: (first if os.environ["WORKER"] == "0" else second).append(1) or row, 600, 2)
    assert len(warned) == 1


@pytest.mark.filterwarnings("ignore:.*is stateful")
@pytest.mark.parametrize("kind", ["global", "closure", "array", "method", "partial", "numbers", "lock"])
@pytest.mark.parametrize("workers", [0, 1])
def test_column_inference_loses_no_rows(path, kind, workers):
    make = STATEFUL_TRANSFORMS[kind][0]
    for read in read_stream, read_packed_stream, functools.partial(read_stream, batched=True):
        SEEN.clear()
        assert read(path, make(), 60, workers) == list(range(60))


@pytest.mark.filterwarnings("ignore:.*is stateful", "ignore:skipping")
def test_bad_row_during_column_inference_loses_no_good_rows(path):
    assert read_packed_stream(path, lambda row: 1 / (row["n"] - 3) and deduplicate(row), 19, skip_bad=1) == [
        0,
        1,
        2,
        *range(4, 20),
    ]


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_column_inference_past_filtered_rows_loses_no_rows(tmp_path):
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps({"n": n}) + "\n" for n in range(4000)))
    assert read_packed_stream(tmp_path, lambda row: deduplicate(row) if row["n"] >= 3000 else None, 20) == list(
        range(20)
    )


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_late_rng_use_in_stateful_transform_loses_no_rows(path):
    assert read_stream(path, lambda row: (row["n"] != 70 or random.random() < 1) and deduplicate(row), 100) == list(
        range(100)
    )


def test_column_inference_loses_no_rows_of_packed_mixture(path):
    def tokens(row):
        return deduplicate(row) and {"input_ids": [row["n"] + 1] * 4}

    data = mix(
        [Stream(path, tokens, window=20).pack(4), Stream(path, lambda row: {"input_ids": [999] * 4}).pack(4)], [1, 1]
    )
    with (
        pytest.warns(UserWarning, match="The transform tokens is stateful"),
        Loader(data, 2, shuffle=False, num_workers=0) as loader,
    ):
        firsts = {first for batch in itertools.islice(loader, 20) for first in batch["input_ids"][:, 0].tolist()}
    assert firsts == {*range(1, 21), 999}


@pytest.mark.parametrize("read", [read_stream, read_packed_stream])
@pytest.mark.parametrize("swallows", [False, True])
def test_fork_unsafe_transform_works_without_workers(tmp_path, read, swallows):
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps({"n": n}) + "\n" for n in range(3000)))
    process = os.getpid()

    def fail_in_fork(row):
        with suppress(*[RuntimeError] * swallows):
            if os.getpid() != process:
                raise RuntimeError("the GPU belongs to another process")
            return row

    with capture_warnings() as warned:
        assert read(tmp_path, fail_in_fork, 20, skip_bad=2) == list(range(20))
    assert warned == []


@pytest.mark.parametrize("read", [read_stream, read_packed_stream])
@pytest.mark.parametrize("workers", [0, 2])
def test_transform_exception_is_propagated(path, read, workers):
    with pytest.raises(KeyError, match="text"):
        read(path, lambda row: row["text"], 1, workers)


@pytest.mark.parametrize("kind", HARMLESS_TRANSFORMS)
def test_harmless_transforms_do_not_warn(path, tmp_path, kind):
    make = HARMLESS_TRANSFORMS[kind]
    with capture_warnings() as warned:
        read_stream(path, make(), 200)
        read_stream(path, make(), 200, batched=True)
        write(tmp_path / "out", ROWS, transform=make(), num_workers=2)
        write(tmp_path / "batched", ROWS, transform=make_batched(make()), batched=True, num_workers=2)
    assert warned == []


def test_variable_modified_only_by_the_caller_does_not_warn(path):
    settings = {"step": 0}
    stream = Stream(path, lambda row: {"n": row["n"] + settings["step"]}, window=20)
    with (
        capture_warnings() as warned,
        Loader(stream, 4, transform=lambda row: {"n": settings["step"]}, shuffle=False, num_workers=0) as loader,
    ):
        for _ in itertools.islice(loader, 100):
            settings["step"] += 1
    assert warned == []


def test_state_watch_cost_is_bounded_for_large_containers(monkeypatch):
    words = dict.fromkeys(range(300_000), [])
    read, contents = [], variables._summarize_contents
    monkeypatch.setattr(
        variables,
        "_summarize_contents",
        lambda value, most: read.append(most if value is words else 0) or contents(value, most),
    )
    watch = stateful.StateDetector(lambda row: words[row], in_main_process=True)
    for _ in range(2000):
        watch.begin_batch(64)
        for _ in range(64):
            watch.after_call()
        assert not watch.end_batch().variable
    assert 0 < sum(read) < 4 * 2000 * 64


@pytest.mark.parametrize("kind", STATEFUL_TRANSFORMS)
def test_parallel_write_warns_about_stateful_transform(tmp_path, kind):
    make, variable = STATEFUL_TRANSFORMS[kind]
    with capture_warnings() as warned:
        write(tmp_path / "out", ROWS, transform=make(), num_workers=2)
    assert_stateful_warning(variable, warned)
    assert "num_workers=0" in warned[0]


def test_write_warns_if_each_worker_has_one_batched_call(tmp_path):
    with capture_warnings() as warned:
        write(tmp_path / "out", ROWS[:128], transform=make_batched(count_calls), batched=True, num_workers=2)
    assert_stateful_warning("CALLS", warned)


@pytest.mark.parametrize(
    "options, rows", [({"num_workers": 0}, 300), ({"num_workers": 1, "resume": True}, 300), ({"num_workers": 2}, 60)]
)
def test_no_warning_if_one_process_transforms_all_rows(tmp_path, options, rows):
    with capture_warnings() as warned:
        write(tmp_path / "out", ROWS[:rows], transform=deduplicate, **options)
    assert warned == []
    assert Dataset(tmp_path / "out").column("n").tolist() == list(range(min(rows, 200)))


def test_partitioned_write_warns_about_stateful_transform(tmp_path):
    with pytest.warns(UserWarning, match="is stateful: calling it modifies"):
        assert write(tmp_path / "out", ROWS, transform=deduplicate, num_workers=0, part=(0, 2)) == 150


def make_process_pool(workers):
    return ProcessPoolExecutor(workers, multiprocessing.get_context("fork"))


@pytest.mark.parametrize("make_executor", [make_process_pool, ThreadPoolExecutor])
def test_write_with_executor_warns_once(tmp_path, make_executor):
    with make_executor(2) as executor, capture_warnings() as warned:
        write(tmp_path / "out", ROWS, transform=Seen().filter, executor=executor, tasks=3)
    assert_stateful_warning("Seen.keys", [text for text in warned if "workers do not all have the same" not in text])


def test_call_counter_does_not_hide_mismatch_between_parts(tmp_path, monkeypatch):
    def add_shift(row):
        return count_calls({"n": row["n"] + int(os.environ["SHIFT"]) * (row["n"] >= 100)})

    def write_part(number, shift):
        monkeypatch.setenv("SHIFT", shift)
        write(tmp_path / "out", ROWS, transform=add_shift, num_workers=0, part=(number, 3))

    with capture_warnings():
        write_part(0, "0")
        write_part(1, "1")
        with pytest.raises(ValueError, match="rows 100 to .* have different values than in another part"):
            write_part(2, "0")


def test_resumed_write_detects_hidden_transform_state(tmp_path):
    def run():
        numbers = itertools.cycle(range(1000))

        def number(row):
            return fail_unless_marker_exists(tmp_path / "mended", row) or {"n": next(numbers)}

        write(tmp_path / "out", ROWS, transform=number, resume=True, num_workers=2)

    with pytest.raises(OSError, match="went away"):
        run()
    (tmp_path / "mended").touch()
    with pytest.warns(UserWarning, match="returned different rows when called again"):
        run()


def fail_unless_marker_exists(marker, row):
    if row["n"] == 140 and not marker.exists():
        raise OSError("the disk went away")


def fail_or_deduplicate(marker, row):
    return fail_unless_marker_exists(marker, row) or deduplicate(row)


@pytest.mark.parametrize("tasks", [1, 2])
def test_resumed_write_on_one_worker_warns_and_loses_no_rows(tmp_path, tasks):
    def run():
        with make_process_pool(1) as executor, capture_warnings() as warned:
            transform = functools.partial(fail_or_deduplicate, tmp_path / "mended")
            write(tmp_path / "out", ROWS, transform=transform, executor=executor, tasks=tasks, resume=True)
        return warned

    with pytest.raises(OSError, match="went away"):
        run()
    (tmp_path / "mended").touch()
    assert any("is stateful: calling it modifies" in text for text in run())
    assert set(Dataset(tmp_path / "out").column("n").tolist()) == set(range(200))


def call_in_trial_process(function, argument=None):
    fork = TrialProcess(function)
    try:
        return fork.call(argument)
    finally:
        fork.close()


def test_trial_process_does_not_affect_open_files_or_sockets(tmp_path):
    (tmp_path / "input").write_bytes(b"abc")
    near, far = socket.socketpair()
    with near, far, open(tmp_path / "input", "rb", 0) as source, open(tmp_path / "log", "wb") as log:
        source.read(1)
        log.write(b"buffered")
        assert call_in_trial_process(lambda _: (source.read(1), log.write(b"x"), log.flush())) == (b"b", 1, None)
        assert call_in_trial_process(near.send, b"x") is None
        near.close()
        assert (source.read(), far.recv(1)) == (b"bc", b"")
    assert (tmp_path / "log").read_bytes() == b"buffered"


def test_trial_process_skips_exit_handlers_and_finalizers(tmp_path):
    owner, touch = Bloom(), (tmp_path / "ran").touch
    finalizer = weakref.finalize(owner, touch)
    atexit.register(touch)
    try:
        assert call_in_trial_process(sys.exit) is None
    finally:
        atexit.unregister(touch)
        finalizer.detach()
    assert not (tmp_path / "ran").exists()


def test_closing_trial_process_kills_its_children():
    fork = TrialProcess(lambda _: subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"]).pid)
    child = fork.call(None)
    ended = pidfd_open(child)
    fork.close()
    assert select.select([ended], [], [], 20)[0]
    os.close(ended)


def test_trial_process_exits_after_column_inference(path, tmp_path):
    def record_pid(row):
        (tmp_path / f"{os.getpid()}.pid").touch()
        return {"input_ids": [1]}

    with Loader(Stream(path, record_pid).pack(4), 1, num_workers=0) as loader:
        next(iter(loader))
        pids = {int(file.stem) for file in tmp_path.glob("*.pid")}
        assert len(pids) == 2 and {pid for pid in pids if os.path.exists(f"/proc/{pid}")} == {os.getpid()}


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_blocked_trial_process_exits_and_releases_locks(path, monkeypatch):
    monkeypatch.setattr(trial, "_CALL_SECONDS", 3600)
    monkeypatch.setattr(trial, "_BLOCKED_SECONDS", 0.2)
    monkeypatch.setattr(trial, "_GRACE_SECONDS", 20)
    lock = multiprocessing.Lock()
    with ThreadPoolExecutor(1) as executor:
        executor.submit(int).result()  # starts the pool's thread, which a forked child doesn't inherit

        def in_thread(function, row):
            with lock:
                return executor.submit(function, row).result()

        assert read_packed_stream(path, functools.partial(in_thread, dict), 20) == list(range(20))
        assert read_stream(path, functools.partial(in_thread, deduplicate), 3) == [0, 1, 2]


def test_spinning_trial_process_times_out(path, monkeypatch):
    monkeypatch.setattr(trial, "_CALL_SECONDS", 1)
    process = os.getpid()

    def spin_in_fork(row):
        while os.getpid() != process:
            pass
        return row

    assert read_packed_stream(path, spin_in_fork, 20) == list(range(20))


def test_trial_process_does_not_fill_shared_queue(path):
    progress = multiprocessing.Queue(1)
    reader = threading.Thread(target=lambda: list(iter(progress.get, None)), daemon=True)
    reader.start()
    assert read_packed_stream(path, lambda row: progress.put(1, timeout=20) or row, 20) == list(range(20))
    progress.put(None)
    reader.join()


def test_unpacked_stream_updates_shared_counter_once_per_row(path):
    total = multiprocessing.Value("q", 0)

    def assign_number(row):
        total.value += 1
        return {"n": total.value}

    assert read_stream(path, assign_number, 5) == [1, 2, 3, 4, 5]


def test_write_updates_shared_counter_once_per_row(tmp_path):
    total = multiprocessing.Value("q", 0)
    histogram = numpy.memmap(tmp_path / "histogram", "int64", "w+", shape=300)

    def assign_number_under_lock(row):
        with total.get_lock():
            total.value += 1
            return {"n": total.value}

    with capture_warnings() as warned:
        write(tmp_path / "numbered", ROWS, transform=assign_number_under_lock, num_workers=2)
        write(tmp_path / "tallied", ROWS, transform=make_tally_transform(histogram, int), num_workers=2)
    assert (warned, total.value, histogram.tolist()) == ([], 300, [1] * 300)


def collect_loader_warnings(path, transform, workers=0):
    with (
        capture_warnings() as warned,
        Loader(Stream(path), 16, transform=transform, shuffle=False, num_workers=workers) as loader,
    ):
        assert len(list(itertools.islice(loader, 4))) == 4
    return warned


@pytest.mark.parametrize("kind, workers", [("numbers", 0), ("numbers", 2), ("labels", 2), ("class attribute", 0)])
def test_stateful_loader_transform_over_a_stream_warns(path, kind, workers):
    make, variable = STATEFUL_TRANSFORMS[kind]
    warned = collect_loader_warnings(path, make(), workers)
    assert_stateful_warning(variable, warned)
    assert warned[0].startswith("The Loader's transform")


def test_state_detection_keeps_native_image_processing(path, tmp_path):
    transforms, pillow = pytest.importorskip("torchvision.transforms"), pytest.importorskip("PIL.Image")
    pillow.effect_noise((640, 480), 50).convert("RGB").save(tmp_path / "photo.jpg")
    recipe = transforms.Compose([transforms.RandomResizedCrop(224), transforms.ToTensor()])

    def load(row):
        return count_calls({"image": recipe(pillow.open(tmp_path / "photo.jpg").convert("RGB"))})

    with capture_warnings() as warned, Loader(Stream(path, length=8), 8, transform=load, num_workers=0) as loader:
        assert len(list(loader)) == 1
        native = loader.stats()["native"]
    assert (native["samples"], native["python_samples"], native["reason"]) == (8, 0, "")
    assert_stateful_warning("CALLS", warned)
