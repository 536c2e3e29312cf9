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

from shardfeed import Dataset, Loader, Stream, mix, sample_seed, write
from shardfeed._transforms import stateful, trial, variables
from shardfeed._transforms.trial import TrialProcess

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
def messages():
    """Yield a list that is filled with the messages of all UserWarnings when the with block exits."""
    texts = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        yield texts
    texts += [str(each.message) for each in caught if issubclass(each.category, UserWarning)]


def unseen(row):
    key = row["n"] % 200
    return None if key in SEEN else SEEN.add(key) or {"n": key}


def unseen_with_uuid():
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


class Nested:
    def __init__(self):
        self.parts = {"filters": [Seen()]}

    def __call__(self, row):
        return self.parts["filters"][0].filter(row)


def unseen_in(keys, row):
    return None if row["n"] in keys else keys.add(row["n"]) or row


def with_class_attribute():
    class Numbering:
        rows = 0

        def __call__(self, row):
            type(self).rows += 1
            return row

    return Numbering()


def with_default():
    def number(row, earlier=collections.deque(maxlen=3)):  # noqa: B006
        earlier.append(row["n"])
        return row

    return number


def tallied(tally, key=lambda n: n % 3):
    def count(row):
        tally[key(row["n"])] += 1
        return row

    return count


def late():
    """Return a transform that modifies its state only from row 290 onward."""
    kept = []
    return lambda row: (row["n"] >= 290 and kept.append(row["n"])) or row


def in_a_namespace():
    stats = types.SimpleNamespace(total=0.0)
    return lambda row: setattr(stats, "total", stats.total + 0.5) or row


def in_a_compose():
    return pytest.importorskip("torchvision.transforms").Compose([Seen().filter])


def counted(row):
    global CALLS
    CALLS += 1
    return row


def make_numbering_transform():
    numbers = itertools.count()
    return lambda row: {"n": next(numbers)}


def every(n, keeps=True):
    """Return a transform that keeps only every nth row, or drops every nth row if `keeps` is false."""
    count = 0

    def thin(row):
        nonlocal count
        count = (count + 1) % n
        return row if (count == 0) == keeps else None

    return thin


def buffered():
    buffer = []

    def cut(row):
        buffer.extend([row["n"]] * 3)
        if len(buffer) < 70:
            return None
        tokens, buffer[:] = buffer[:70], buffer[70:]
        return {"n": tokens}

    return cut


def with_attribute():
    def number(row):
        number.rows.append(row["n"])
        return {"n": len(number.rows)}

    number.rows = []
    return number


def labelled():
    ids = {}
    return lambda row: {"n": ids.setdefault(row["n"] % 7, len(ids)), "id": uuid.uuid4().hex}


def under_a_lock():
    lock = multiprocessing.Lock()

    def locked(row):
        with lock:
            return unseen(row)

    return locked


# Each entry is (function that creates the transform, name of the variable that the transform modifies).
REMEMBERING = {
    "labels": (labelled, "ids"),
    "lock": (under_a_lock, "SEEN"),
    "global": (lambda: unseen, "SEEN"),
    "statistics": (lambda: counted, "CALLS"),
    "closure": (unseen_with_uuid, "seen"),
    "array": (Bloom, "Bloom.bits"),
    "large array": (lambda: tallied(numpy.zeros(10**6), lambda n: 5000 + n), "tally"),
    "large list": (lambda: tallied([0] * 10**6, lambda n: 5000 + n), "tally"),
    "counter": (lambda: tallied(collections.Counter()), "tally"),
    "numbers": (make_numbering_transform, "numbers"),
    "third": (lambda: every(3), "count"),
    "all but the hundredth": (lambda: every(100, keeps=False), "count"),
    "buffer": (buffered, "buffer"),
    "attribute": (with_attribute, "number.rows"),
    "class attribute": (with_class_attribute, "Numbering.rows"),
    "default": (with_default, "earlier"),
    "method": (lambda: Seen().filter, "Seen.keys"),
    "nested": (Nested, "Seen.keys"),
    "partial": (lambda: functools.partial(unseen_in, set()), "keys"),
    "namespace": (in_a_namespace, "stats.total"),
    "compose": (in_a_compose, "Seen.keys"),
    "late": (late, "kept"),
}


def cached():
    square = functools.lru_cache(lambda n: n * n)
    return lambda row: {"n": square(row["n"])}


class Lazy:
    def __init__(self, first):
        self.first, self.table, self.words, self.loads, self.is_ready = first, None, {}, 0, False

    def __call__(self, row):
        if self.table is None and row["n"] >= self.first:
            self.table = {n: n + 1 for n in range(300)}
            self.words.update(self.table)
            self.loads += 1
            self.is_ready = True
        return row


class Reseeded:
    def __call__(self, row):
        self.generator = numpy.random.default_rng(sample_seed())
        return {"n": int(self.generator.integers(9))}


def reading():
    words, table = {str(n): n for n in range(200_000)}, numpy.full(10**6, numpy.nan)
    return lambda row: {"n": words[str(row["n"])], "x": table[row["n"]]}


def with_a_module():
    torch = pytest.importorskip("torch")

    class Net(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.norm = torch.nn.BatchNorm1d(1)

        def forward(self, row):
            return {**row, "x": self.norm(torch.rand(2, 1)).sum().item()}

    return Net()


def with_a_tokenizer():
    tokenizers, transformers = pytest.importorskip("tokenizers"), pytest.importorskip("transformers")
    model = tokenizers.Tokenizer(tokenizers.models.BPE({digit: int(digit) for digit in "0123456789"}, []))
    tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=model)
    return lambda row: {"n": sum(tokenizer(str(row["n"]))["input_ids"])}


def with_a_librarys_base():
    class Log(logging.Logger):  # logging.Logger caches the result of isEnabledFor
        def __call__(self, row):
            return {**row, "logs": self.isEnabledFor(row["n"])}

    return Log("rows")


CORRECT = {
    "cache": cached,
    "lazy": lambda: Lazy(0),
    "lazy and late": lambda: Lazy(100),
    "read only": reading,
    "random": lambda: (
        lambda row: {"n": random.randrange(99), "x": numpy.random.random()} if random.random() < 0.7 else None
    ),
    "generator": Reseeded,
    "uuid": lambda: lambda row: {**row, "id": uuid.uuid4().hex},
    "re and logging": lambda: lambda row: logging.getLogger(f"row {row['n']}").debug(re.compile(str(row["n"]))) or row,
    "module": with_a_module,
    "tokenizer": with_a_tokenizer,
    "base class": with_a_librarys_base,
}


def in_batches(transform):
    return lambda rows: [transform(row) for row in rows]


def note_worker(number):
    os.environ["WORKER"] = str(number)


def assert_warns_of(variable, said):
    [text] = said
    assert f"is stateful: calling it modifies the variable {variable!r}." in text
    assert "remembers earlier rows" in text  # earlier manuals recommend filtering the warning by this phrase
    assert "This is only a problem if the output depends on that variable" in text


def streamed(path, transform, count, workers=0, batched=False, **options):
    """Read `count` rows from a Stream with the given transform, and return their "n" values."""
    function = in_batches(transform) if batched else transform
    stream = Stream(path, function, batched=batched, window=20, **options)
    with Loader(stream, 1, shuffle=False, num_workers=workers, collate_rows=list, worker_init_fn=note_worker) as loader:
        return [row["n"] for [row] in itertools.islice(loader, count)]


def packed(path, transform, count, workers=0, **options):
    """Read `count` rows from a packed Stream, and return their "n" values, sorted since packing reorders rows."""

    def tokens(row):
        row = transform(row)
        return row and {"input_ids": [row["n"] + 1] * 4}

    with Loader(Stream(path, tokens, window=20, **options).pack(4), 1, shuffle=False, num_workers=workers) as loader:
        return sorted(int(batch["input_ids"][0, 0]) - 1 for batch in itertools.islice(loader, count))


@pytest.mark.parametrize("kind", REMEMBERING)
@pytest.mark.parametrize("workers, batched", [(0, False), (0, True), (2, False)])
def test_a_stream_warns(path, kind, workers, batched):
    make, variable = REMEMBERING[kind]
    with messages() as said:
        streamed(path, make(), {"late": 610, "buffer": 10}.get(kind, 100), workers, batched)
    assert_warns_of(variable, said)


def test_workers_that_change_different_variables_give_one_warning(path):
    first, second = [], []
    with messages() as said:
        streamed(path, lambda row: (first if os.environ["WORKER"] == "0" else second).append(1) or row, 600, 2)
    assert len(said) == 1


@pytest.mark.filterwarnings("ignore:.*is stateful")
@pytest.mark.parametrize("kind", ["global", "closure", "array", "method", "partial", "numbers", "lock"])
@pytest.mark.parametrize("workers", [0, 1])
def test_finding_the_columns_costs_no_row(path, kind, workers):
    make = REMEMBERING[kind][0]
    for read in streamed, packed, functools.partial(streamed, batched=True):
        SEEN.clear()
        assert read(path, make(), 60, workers) == list(range(60))


@pytest.mark.filterwarnings("ignore:.*is stateful", "ignore:skipping")
def test_a_bad_row_among_the_first_costs_no_other(path):
    assert packed(path, lambda row: 1 / (row["n"] - 3) and unseen(row), 19, skip_bad=1) == [0, 1, 2, *range(4, 20)]


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_a_long_search_costs_no_row(tmp_path):
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps({"n": n}) + "\n" for n in range(4000)))
    assert packed(tmp_path, lambda row: unseen(row) if row["n"] >= 3000 else None, 20) == list(range(20))


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_a_late_draw_costs_no_row(path):
    assert streamed(path, lambda row: (row["n"] != 70 or random.random() < 1) and unseen(row), 100) == list(range(100))


def test_the_trial_takes_no_documents_from_a_packed_mixture(path):
    def tokens(row):
        return unseen(row) and {"input_ids": [row["n"] + 1] * 4}

    data = mix(
        [Stream(path, tokens, window=20).pack(4), Stream(path, lambda row: {"input_ids": [999] * 4}).pack(4)], [1, 1]
    )
    with (
        pytest.warns(UserWarning, match="The transform tokens is stateful"),
        Loader(data, 2, shuffle=False, num_workers=0) as loader,
    ):
        firsts = {first for batch in itertools.islice(loader, 20) for first in batch["input_ids"][:, 0].tolist()}
    assert firsts == {*range(1, 21), 999}


@pytest.mark.parametrize("read", [streamed, packed])
@pytest.mark.parametrize("swallows", [False, True])
def test_a_transform_that_fails_in_a_fork(tmp_path, read, swallows):
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps({"n": n}) + "\n" for n in range(3000)))
    process = os.getpid()

    def only_here(row):
        with suppress(*[RuntimeError] * swallows):
            if os.getpid() != process:
                raise RuntimeError("the GPU belongs to another process")
            return row

    with messages() as said:
        assert read(tmp_path, only_here, 20, skip_bad=2) == list(range(20))
    assert said == []


@pytest.mark.parametrize("read", [streamed, packed])
@pytest.mark.parametrize("workers", [0, 2])
def test_the_transforms_own_error_reaches_the_user(path, read, workers):
    with pytest.raises(KeyError, match="text"):
        read(path, lambda row: row["text"], 1, workers)


@pytest.mark.parametrize("kind", CORRECT)
def test_correct_transforms_get_no_warning(path, tmp_path, kind):
    make = CORRECT[kind]
    with messages() as said:
        streamed(path, make(), 200)
        streamed(path, make(), 200, batched=True)
        write(tmp_path / "out", ROWS, transform=make(), num_workers=2)
        write(tmp_path / "batched", ROWS, transform=in_batches(make()), batched=True, num_workers=2)
    assert said == []


def test_what_the_loop_changes_is_no_memory_of_the_transform(path):
    settings = {"step": 0}
    stream = Stream(path, lambda row: {"n": row["n"] + settings["step"]}, window=20)
    with (
        messages() as said,
        Loader(stream, 4, transform=lambda row: {"n": settings["step"]}, shuffle=False, num_workers=0) as loader,
    ):
        for _ in itertools.islice(loader, 100):
            settings["step"] += 1
    assert said == []


def test_a_watch_reads_little_of_large_containers(monkeypatch):
    words = dict.fromkeys(range(300_000), [])
    read, contents = [], variables._contents
    monkeypatch.setattr(
        variables, "_contents", lambda value, most: read.append(most if value is words else 0) or contents(value, most)
    )
    watch = stateful.StateWatch(lambda row: words[row], in_loop=True)
    for _ in range(2000):
        watch.begin_batch(64)
        for _ in range(64):
            watch.after_call()
        assert not watch.end_batch().variable
    assert 0 < sum(read) < 4 * 2000 * 64


@pytest.mark.parametrize("kind", REMEMBERING)
def test_write_with_workers_warns(tmp_path, kind):
    make, variable = REMEMBERING[kind]
    with messages() as said:
        write(tmp_path / "out", ROWS, transform=make(), num_workers=2)
    assert_warns_of(variable, said)
    assert "num_workers=0" in said[0]


def test_write_warns_if_each_worker_has_one_batched_call(tmp_path):
    with messages() as said:
        write(tmp_path / "out", ROWS[:128], transform=in_batches(counted), batched=True, num_workers=2)
    assert_warns_of("CALLS", said)


@pytest.mark.parametrize(
    "options, rows", [({"num_workers": 0}, 300), ({"num_workers": 1, "resume": True}, 300), ({"num_workers": 2}, 60)]
)
def test_one_memory_for_all_rows_is_correct(tmp_path, options, rows):
    with messages() as said:
        write(tmp_path / "out", ROWS[:rows], transform=unseen, **options)
    assert said == []
    assert Dataset(tmp_path / "out").column("n").tolist() == list(range(min(rows, 200)))


def test_a_part_warns(tmp_path):
    with pytest.warns(UserWarning, match="is stateful: calling it modifies"):
        assert write(tmp_path / "out", ROWS, transform=unseen, num_workers=0, part=(0, 2)) == 150


def pool(workers):
    return ProcessPoolExecutor(workers, multiprocessing.get_context("fork"))


@pytest.mark.parametrize("make_executor", [pool, ThreadPoolExecutor])
def test_an_executor_warns_once(tmp_path, make_executor):
    with make_executor(2) as executor, messages() as said:
        write(tmp_path / "out", ROWS, transform=Seen().filter, executor=executor, tasks=3)
    assert_warns_of("Seen.keys", [text for text in said if "workers do not all have the same" not in text])


def test_a_count_for_statistics_excuses_no_other_rows(tmp_path, monkeypatch):
    def shifted(row):
        return counted({"n": row["n"] + int(os.environ["SHIFT"]) * (row["n"] >= 100)})

    def write_part(number, shift):
        monkeypatch.setenv("SHIFT", shift)
        write(tmp_path / "out", ROWS, transform=shifted, num_workers=0, part=(number, 3))

    with messages():
        write_part(0, "0")
        write_part(1, "1")
        with pytest.raises(ValueError, match="rows 100 to .* have different values than in another part"):
            write_part(2, "0")


def test_a_resume_notices_a_memory_that_the_watch_cannot_see(tmp_path):
    def run():
        numbers = itertools.cycle(range(1000))

        def number(row):
            return fail_unless(tmp_path / "mended", row) or {"n": next(numbers)}

        write(tmp_path / "out", ROWS, transform=number, resume=True, num_workers=2)

    with pytest.raises(OSError, match="went away"):
        run()
    (tmp_path / "mended").touch()
    with pytest.warns(UserWarning, match="returned different rows when called again"):
        run()


def fail_unless(marker, row):
    if row["n"] == 140 and not marker.exists():
        raise OSError("the disk went away")


def unseen_once_mended(marker, row):
    return fail_unless(marker, row) or unseen(row)


@pytest.mark.parametrize("tasks", [1, 2])
def test_resuming_on_a_pool_of_one_worker(tmp_path, tasks):
    def run():
        with pool(1) as executor, messages() as said:
            transform = functools.partial(unseen_once_mended, tmp_path / "mended")
            write(tmp_path / "out", ROWS, transform=transform, executor=executor, tasks=tasks, resume=True)
        return said

    with pytest.raises(OSError, match="went away"):
        run()
    (tmp_path / "mended").touch()
    assert any("is stateful: calling it modifies" in text for text in run())
    assert set(Dataset(tmp_path / "out").column("n").tolist()) == set(range(200))


def try_once(function, argument=None):
    fork = TrialProcess(function)
    try:
        return fork.call(argument)
    finally:
        fork.close()


def test_a_trial_leaves_open_files_and_sockets_alone(tmp_path):
    (tmp_path / "input").write_bytes(b"abc")
    near, far = socket.socketpair()
    with near, far, open(tmp_path / "input", "rb", 0) as source, open(tmp_path / "log", "wb") as log:
        source.read(1)
        log.write(b"buffered")
        assert try_once(lambda _: (source.read(1), log.write(b"x"), log.flush())) == (b"b", 1, None)
        assert try_once(near.send, b"x") is None
        near.close()
        assert (source.read(), far.recv(1)) == (b"bc", b"")
    assert (tmp_path / "log").read_bytes() == b"buffered"


def test_a_trial_runs_no_exit_handler_and_no_finalizer(tmp_path):
    owner, touch = Bloom(), (tmp_path / "ran").touch
    finalizer = weakref.finalize(owner, touch)
    atexit.register(touch)
    try:
        assert try_once(sys.exit) is None
    finally:
        atexit.unregister(touch)
        finalizer.detach()
    assert not (tmp_path / "ran").exists()


def test_the_children_of_a_trial_end_with_it():
    fork = TrialProcess(lambda _: subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"]).pid)
    child = fork.call(None)
    ended = os.pidfd_open(child)
    fork.close()
    assert select.select([ended], [], [], 20)[0]
    os.close(ended)


def test_no_fork_outlasts_the_search(path, tmp_path):
    def logged(row):
        (tmp_path / f"{os.getpid()}.pid").touch()
        return {"input_ids": [1]}

    with Loader(Stream(path, logged).pack(4), 1, num_workers=0) as loader:
        next(iter(loader))
        pids = {int(file.stem) for file in tmp_path.glob("*.pid")}
        assert len(pids) == 2 and {pid for pid in pids if os.path.exists(f"/proc/{pid}")} == {os.getpid()}


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_a_blocked_fork_ends_early_and_releases_its_locks(path, monkeypatch):
    monkeypatch.setattr(trial, "_CALL_SECONDS", 3600)
    monkeypatch.setattr(trial, "_BLOCKED_SECONDS", 0.2)
    monkeypatch.setattr(trial, "_GRACE_SECONDS", 20)
    lock = multiprocessing.Lock()
    with ThreadPoolExecutor(1) as executor:
        executor.submit(int).result()  # starts the pool's thread, which a forked child doesn't inherit

        def in_thread(function, row):
            with lock:
                return executor.submit(function, row).result()

        assert packed(path, functools.partial(in_thread, dict), 20) == list(range(20))
        assert streamed(path, functools.partial(in_thread, unseen), 3) == [0, 1, 2]


def test_a_fork_that_never_rests_is_ended(path, monkeypatch):
    monkeypatch.setattr(trial, "_CALL_SECONDS", 1)
    process = os.getpid()

    def spinning(row):
        while os.getpid() != process:
            pass
        return row

    assert packed(path, spinning, 20) == list(range(20))


def test_a_fork_fills_no_shared_queue(path):
    progress = multiprocessing.Queue(1)
    reader = threading.Thread(target=lambda: list(iter(progress.get, None)), daemon=True)
    reader.start()
    assert packed(path, lambda row: progress.put(1, timeout=20) or row, 20) == list(range(20))
    progress.put(None)
    reader.join()


def test_a_stream_that_isnt_packed_costs_a_shared_memory_no_row(path):
    total = multiprocessing.Value("q", 0)

    def assign_number(row):
        total.value += 1
        return {"n": total.value}

    assert streamed(path, assign_number, 5) == [1, 2, 3, 4, 5]


def test_shared_memory_counts_each_row_once(tmp_path):
    total = multiprocessing.Value("q", 0)
    histogram = numpy.memmap(tmp_path / "histogram", "int64", "w+", shape=300)

    def numbered_together(row):
        with total.get_lock():
            total.value += 1
            return {"n": total.value}

    with messages() as said:
        write(tmp_path / "numbered", ROWS, transform=numbered_together, num_workers=2)
        write(tmp_path / "tallied", ROWS, transform=tallied(histogram, int), num_workers=2)
    assert (said, total.value, histogram.tolist()) == ([], 300, [1] * 300)


def loaded(path, transform, workers=0):
    with (
        messages() as said,
        Loader(Stream(path), 16, transform=transform, shuffle=False, num_workers=workers) as loader,
    ):
        assert len(list(itertools.islice(loader, 4))) == 4
    return said


@pytest.mark.parametrize("kind, workers", [("numbers", 0), ("numbers", 2), ("labels", 2), ("class attribute", 0)])
def test_a_loaders_transform_over_a_stream_warns(path, kind, workers):
    make, variable = REMEMBERING[kind]
    said = loaded(path, make(), workers)
    assert_warns_of(variable, said)
    assert said[0].startswith("The Loader's transform")


def test_a_watched_transform_has_deferred_images(path, tmp_path):
    transforms, pillow = pytest.importorskip("torchvision.transforms"), pytest.importorskip("PIL.Image")
    pillow.effect_noise((640, 480), 50).convert("RGB").save(tmp_path / "photo.jpg")
    recipe = transforms.Compose([transforms.RandomResizedCrop(224), transforms.ToTensor()])

    def load(row):
        return counted({"image": recipe(pillow.open(tmp_path / "photo.jpg").convert("RGB"))})

    with messages() as said, Loader(Stream(path, length=8), 8, transform=load, num_workers=0) as loader:
        assert len(list(loader)) == 1
        native = loader.stats()["native"]
    assert (native["samples"], native["python_samples"], native["reason"]) == (8, 0, "")
    assert_warns_of("CALLS", said)
