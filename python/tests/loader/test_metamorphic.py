"""A random table yields the same rows, however it is stored, fetched and read.

Each seed generates a table, and test cases that combine the values of DIMENSIONS at random. To try other seeds:

    SHARDFEED_CASES=36 SHARDFEED_TEST_METAMORPHIC=2:50 python -m pytest python/tests/loader/test_metamorphic.py
"""

import glob
import itertools
import os
import random
import shutil
import subprocess
import threading
import warnings
from collections import defaultdict
from types import SimpleNamespace

import numpy
import pytest
from random_seeds import seeds

import shardfeed
from file_server import Files, Server

pytest.importorskip("pyarrow")
from table_formats import FORMATS

DIMENSIONS = {
    "format": list(FORMATS),
    "rewrite": ["no", "no", "no", "convert", "convert in parts", "write", "write in parts", "write with a resume"],
    "place": ["local", "local", "http", "http", "http without ranges"],
    "index": ["no", "no", "made in place", "made locally"],
    "budget": [None, None, 1, 30_000],
    "cache": ["cold", "warm", "damaged"],
    "columns": ["all", "some"],
    "ranks": [1, 2, 3, 4],
    "order": ["sequential", "shuffled", "torch", "interleaved", "streaming", "streaming:2"],
    "tail": ["pad", "uneven"],
    "reading": ["batches", "padded batches", "rows", "dataset"],
    "resume": ["no", "on the same ranks", "on other ranks"],
}
# With 28 cases, seed 1 covers every dimension value and every event within a minute.
CASES = int(os.environ.get("SHARDFEED_CASES", "28"))
GLOBAL_BATCH = 12
PAD = -(2**30)  # a value that occurs in no list


def random_files(rng):
    """Return a list of random rows for each file, including empty files and files with only empty token lists."""
    sizes = [0, 0, 1, 2, 90] + [rng.randrange(3, 40) for _ in range(rng.randrange(4, 9))]
    rng.shuffle(sizes)
    words = ["a", "Zoë", "雨", "🙂", ",", ";", '"', "'", "\n", "\t", " ", "12", "null", "{}"]

    def row(longest):
        return {
            "id": rng.randrange(-(2**63), 2**63) >> rng.choice([0, 20]),
            "small": rng.randrange(-(2**15), 2**15),
            "score": rng.choice([float(rng.randrange(9)), rng.gauss(0, 1) * 10.0 ** rng.randrange(-30, 15)]),
            "text": "<" + "".join(rng.choices(words, k=rng.choice([0, 3, 80]))) + ">",
            "point": [rng.randrange(-(2**20), 2**20) / 64 for _ in range(3)],
            "tokens": [rng.randrange(2**31) for _ in range(rng.randint(0, longest))],
        }

    files = []
    for size in sizes:
        longest = 40 if size == max(sizes) else rng.choice([0, 1, 5])
        files.append([row(longest) for _ in range(size)])
    return files


def random_cases(rng):
    """Return random test cases that together cover every value in DIMENSIONS."""
    columns = [
        rng.sample(list(itertools.islice(itertools.cycle(values), CASES)), CASES) for values in DIMENSIONS.values()
    ]
    return [SimpleNamespace(**dict(zip(DIMENSIONS, values))) for values in zip(*columns)]


@pytest.fixture
def server(tmp_path):
    with Server(("127.0.0.1", 0), Files) as server:
        server.folder = tmp_path
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


class Interrupted(Exception):
    pass


# A resumed write requires an unchanged transform, so the countdown is kept in an environment variable.
def counting_transform(row):
    left = int(os.environ["ROWS_LEFT"])
    if left == 0:
        raise Interrupted
    os.environ["ROWS_LEFT"] = str(left - 1)
    return row


def to_builtin(value):
    return value.tolist() if isinstance(value, (numpy.ndarray, numpy.generic)) else value


class CaseRunner:
    """Runs one test case, and records in `seen` the dimension values and events that it actually exercised."""

    def __init__(self, case, rng, rows, folder, command, server, monkeypatch, seen):
        self.case = case
        self.rng = rng
        self.rows = rows
        self.folder = folder
        self.command = command
        self.server = server
        self.env = monkeypatch
        self.seen = seen
        self.cache = folder / "cache"
        self.cached = set()
        self.budget = case.budget
        self.order_seed = rng.randrange(2)
        held = FORMATS[case.format]
        self.names = {column: held.names.get(column, column) for column in held.columns}

    def record_coverage(self, *dimensions):
        for dimension in dimensions:
            self.seen[dimension].add(getattr(self.case, dimension))

    def shardfeed(self, *args):
        done = subprocess.run([self.command, *map(str, args)], capture_output=True, text=True)
        if done.returncode != 0:
            raise ValueError(done.stderr)

    def path_or_url(self, folder, name):
        """Return the local path or the HTTP URL of folder/name, depending on the test case."""
        if self.case.place == "local":
            return str(folder / name)
        mode = "ranges" if self.case.place == "http" else "whole"
        return f"http://127.0.0.1:{self.server.server_port}/{mode}/{folder.relative_to(self.server.folder)}/{name}"

    def index_if_needed(self, folder, name):
        """Return the path or URL to open: a newly built index if the test case uses one, or else the data."""
        if self.case.index == "no":
            return self.path_or_url(folder, name)
        source = folder / name if self.case.index == "made locally" else self.path_or_url(folder, name)
        self.shardfeed("index", source, "--out", folder / "data.index")
        return self.path_or_url(folder, "data.index")

    def rewrite(self, path):
        """Convert the dataset at `path` to shard files, and return their directory."""
        out = self.folder / f"shards-{self.budget}"
        how = self.case.rewrite
        rows = self.rng.randrange(20, 70)
        parts = self.rng.sample(range(3), 3)
        if how == "convert":
            self.shardfeed("convert", path, "--out", out, "--rows", rows)
        elif how == "convert in parts":
            for part in parts:
                assert not out.exists()
                self.shardfeed("convert", path, "--out", out, "--rows", rows, "--part", f"{part}/3")
        else:
            source = shardfeed.Dataset(path, columns=list(self.names.values()))
            options = {"rows_per_shard": rows, "num_workers": 0}
            if how == "write":
                assert shardfeed.write(out, source, **options) == len(self.rows)
            elif how == "write in parts":
                assert sum(shardfeed.write(out, source, part=(part, 3), **options) for part in parts) == len(self.rows)
            else:
                self.interrupt_and_resume_write(out, source, options)
        return out

    def interrupt_and_resume_write(self, out, source, options):
        self.env.setenv("ROWS_LEFT", str(self.rng.randrange(len(self.rows) * 3 // 4, len(self.rows))))
        with pytest.raises(Interrupted):
            shardfeed.write(out, source, transform=counting_transform, resume=True, **options)
        self.env.setenv("ROWS_LEFT", str(2 * len(self.rows)))
        assert shardfeed.write(out, source, transform=counting_transform, resume=True, **options) == len(self.rows)
        if int(os.environ["ROWS_LEFT"]) > len(self.rows):
            self.seen["events"].add("a write kept rows")

    def assert_row_matches(self, sample, row):
        row = {
            **row,
            **{f"json.{key}": value for key, value in row.get("json", {}).items()},
        }  # rows from a tar file keep their JSON fields nested
        got = {column: to_builtin(row[name]) for column, name in self.names.items()}
        assert got == {column: self.rows[sample][column] for column in self.names}, f"row {sample}"

    def record_evictions(self):
        # Path.glob fails if a directory is deleted during the scan.
        shards = set(glob.glob(f"{self.cache}/*/0*/shards*/*.arrow"))
        if self.budget and self.cached - shards:
            self.seen["events"].add("an eviction")
        self.cached = shards

    def read_dataset(self, path, options):
        dataset = shardfeed.Dataset(path, **options)
        assert len(dataset) == len(self.rows)
        samples = self.rng.sample(range(len(dataset)), len(dataset))
        self.assert_row_matches(samples[0], dataset[samples[0]])
        for first in range(0, len(samples), 50):
            some = samples[first : first + 50]
            rows = dataset.__getitems__(some)
            assert len(rows) == len(some)
            for sample, row in zip(some, rows):
                self.assert_row_matches(sample, row)

    def ragged_columns(self):
        """Return the names of the variable-length list columns."""
        ragged = FORMATS[self.case.format].ragged if not self.case.rewrite.startswith("write") else ["tokens"]
        return [self.names[column] for column in ragged if column in self.names]

    def make_loaders(self, path, ranks, options, state=None):
        """Return a Loader for each rank."""
        case = self.case
        options = {
            **options,
            "order": case.order,
            "tail": case.tail,
            "seed": self.order_seed,
            "as_": "numpy",
            "world_size": ranks,
        }
        if case.reading == "rows":
            options.update(collate_rows=list, num_workers=0)
        else:
            options.update(pad=dict.fromkeys(self.ragged_columns(), PAD if case.reading == "padded batches" else None))
        loaders = [shardfeed.Loader(path, GLOBAL_BATCH // ranks, rank=rank, **options) for rank in range(ranks)]
        for loader in loaders:
            if state:
                loader.load_state_dict(state)
        return loaders

    def split_into_rows(self, batch):
        if self.case.reading == "rows":
            return batch
        columns = {name: batch[name] for name in self.names.values()}
        for name in self.ragged_columns():
            if self.case.reading == "padded batches":
                columns[name] = [row[row != PAD] for row in batch[name]]
            else:
                columns[name] = numpy.split(batch[name], batch[name + "_offsets"][1:-1])
        return [dict(zip(columns, values)) for values in zip(*columns.values())]

    def read_steps(self, loaders, count=None):
        """Read and verify batches from all ranks in lockstep.

        Return the sorted sample indices of each step, excluding padding.
        """
        steps = []
        for batches in itertools.islice(itertools.zip_longest(*loaders), count):
            step = []
            for loader, batch in zip(loaders, batches):
                if batch is None:
                    continue
                rows = self.split_into_rows(batch)
                assert len(rows) == len(loader.samples)
                for sample, row in zip(loader.samples, rows):
                    self.assert_row_matches(sample, row)
                step += loader.samples[: len(rows) - loader.padded]
            steps.append(sorted(step))
            if self.budget:
                self.record_evictions()
        return steps

    def read_epoch(self, path, options):
        case = self.case
        loaders = self.make_loaders(path, case.ranks, options)
        if case.resume == "no":
            steps = self.read_steps(loaders)
        else:
            steps = self.read_steps(loaders, self.rng.randrange(1, len(self.rows) // GLOBAL_BATCH))
            state = self.rng.choice(loaders).state_dict()
            del loaders
            ranks = case.ranks if case.resume == "on the same ranks" else case.ranks % 4 + 1
            steps += self.read_steps(self.make_loaders(path, ranks, options, state))
        assert sorted(itertools.chain(*steps)) == list(range(len(self.rows)))
        if case.order in ("sequential", "shuffled", "torch"):  # the other orders depend on shard boundaries
            samples = range(len(self.rows))
            alone = shardfeed.Loader(
                samples, GLOBAL_BATCH, order=case.order, seed=self.order_seed, collate_fn=sorted, num_workers=0
            )
            assert steps == list(alone)
        self.record_coverage("ranks", "order", "tail", "resume")

    def read(self, path, options):
        self.cached = set()
        if self.case.reading == "dataset":
            self.read_dataset(path, options)
        else:
            self.read_epoch(path, options)

    def retry_with_larger_cache(self, step, *args):
        """Call step(*args), and retry with a larger cache size limit whenever the cache is too small."""
        while True:
            self.env.setenv("SHARDFEED_CACHE_SIZE", str(self.budget or ""))
            try:
                return step(*args)
            except ValueError as error:
                if not self.budget or self.budget > 10**6 or "use a larger cache" not in str(error):
                    raise
                self.budget = max(8000, 2 * self.budget)

    def damage_cache(self):
        for file in sorted(self.cache.glob("*/**/*")):
            if file.is_file() and file.name != "CACHEDIR.TAG" and self.rng.random() < 0.3:
                content = bytearray(file.read_bytes())
                for at in self.rng.sample(range(len(content)), min(20, len(content))):
                    content[at] ^= 1
                file.write_bytes(content)

    def run(self, folder, name):
        case = self.case
        self.env.setenv("SHARDFEED_CACHE", str(self.cache))
        self.env.setenv("SHARDFEED_CACHE_SIZE", str(self.budget or ""))
        gets = self.server.gets
        if case.columns == "some":
            self.names = dict(self.rng.sample(sorted(self.names.items()), 2))
        path = self.index_if_needed(shutil.copytree(folder, self.folder / "data", copy_function=os.link), name)
        if case.rewrite != "no":
            path = self.index_if_needed(
                self.retry_with_larger_cache(self.rewrite, path), "" if case.place == "local" else "index.json"
            )
        options = {"columns": list(self.names.values())} if case.columns == "some" else {}
        if case.cache != "cold":
            self.retry_with_larger_cache(self.read, path, options)
        if case.cache == "damaged":
            self.damage_cache()
        with warnings.catch_warnings(record=True) as warned:
            warnings.simplefilter("always")
            self.retry_with_larger_cache(self.read, path, options)
        if any("contains corrupt files" in str(warning.message) for warning in warned):
            assert case.cache == "damaged"
            self.seen["events"].add("a repair")
        assert (self.server.gets > gets) == (case.place != "local")
        self.record_coverage("format", "rewrite", "place", "index", "budget", "cache", "columns", "reading")


@pytest.mark.filterwarnings("ignore")  # small or corrupt caches cause warnings
@pytest.mark.parametrize("seed", seeds("SHARDFEED_TEST_METAMORPHIC", "1:2"))
def test_rows_are_independent_of_storage_and_read_options(seed, tmp_path, command, server, monkeypatch):
    rng = random.Random(seed)
    files = random_files(rng)
    rows = list(itertools.chain(*files))
    names = {}
    for format, held in FORMATS.items():
        (tmp_path / format).mkdir()
        names[format] = held.write(tmp_path / format, files)
    seen = defaultdict(set)
    for number, case in enumerate(random_cases(rng)):
        folder = tmp_path / f"case-{number}"
        try:
            run = CaseRunner(case, random.Random(f"{seed} {number}"), rows, folder, command, server, monkeypatch, seen)
            run.run(tmp_path / case.format, names[case.format])
        except Exception as error:
            raise AssertionError(f"seed {seed}, case {number} in {folder}: {vars(case)}") from error
        shutil.rmtree(folder)
    events = {"a write kept rows", "a repair", "an eviction"}
    assert seen == {"events": events, **{dimension: set(values) for dimension, values in DIMENSIONS.items()}}, (
        f"seed {seed}"
    )
