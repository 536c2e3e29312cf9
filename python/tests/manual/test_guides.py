"""Tests that run the guides' programs and commands as written.

A Python block that begins with "# NAME.py" is saved to that file, and sh blocks contain the commands. To avoid
importing PyTorch repeatedly, each rank is forked from the test process, with the environment variables that
torchrun would set.
"""

import contextlib
import io
import json
import math
import multiprocessing
import os
import re
import runpy
import shlex
import signal
import socket
import subprocess
import sys
import tarfile
import zlib
from collections import defaultdict
from pathlib import Path

import numpy as np
import pytest

import shardfeed
from pages import matches_documented_output

ROOT = Path(__file__).parents[3]
sys.path.append(str(ROOT / "bench"))


class Guide:
    """A page of the manual. The constructor writes the page's programs to the current directory."""

    def __init__(self, page, command):
        self.command = command
        self.text = (ROOT / "docs" / "guides" / page).read_text(encoding="utf-8")
        for name, program in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", self.text, re.S):
            Path(name).write_text(program)
        self.lines = "".join(self.blocks("sh")).splitlines()

    def blocks(self, language):
        return re.findall(f"```{language}\n(.*?)```", self.text, re.S)

    def outputs(self):
        """Return the page's expected outputs: the text blocks marked with a comment that names test_guides.py."""
        return re.findall(r"test_guides\.py -->\n```text\n(.*?)```", self.text, re.S)

    def check_output(self, printed, numbers_vary=False):
        """Assert that the printed text matches the page's single block of expected output."""
        (shown,) = self.outputs()
        assert matches_documented_output(printed, shown, numbers_vary), printed

    def run_shardfeed(self, line):
        """Run a `shardfeed ...` command line, and return its standard output."""
        program, *arguments = shlex.split(line)
        assert program == "shardfeed"
        return subprocess.run([self.command, *arguments], check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout

    def run_python(self, line, kill_after=None):
        """Run a python or torchrun command line. If kill_after is set, kill each rank after that many batches.

        Return rank 0's output, and the rows that the Loaders yielded, as {(loader, epoch, batch index): rows}.
        """
        options = dict(re.findall(r"--([\w-]+)=(\S+)", line))
        argv = [word for word in line.split()[1:] if not word.startswith("--")]
        local = int(options.get("nproc-per-node", 1))
        world = local * int(options.get("nnodes", 1))
        reserved = socket.socket()  # bound but not listening, so that no other program picks the port
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        fork = multiprocessing.get_context("fork")
        ranks = []
        for rank in range(world):
            env = {}
            if line.startswith("torchrun"):
                env.update(
                    RANK=rank, WORLD_SIZE=world, LOCAL_WORLD_SIZE=local, MASTER_ADDR="127.0.0.1", MASTER_PORT=port
                )
                env.update(GLOO_SOCKET_IFNAME="lo", SHARDFEED_CACHE=Path(f"cache-{rank // local}").absolute())
            ranks.append(fork.Process(target=run_rank, args=(argv, rank, env, kill_after)))
            ranks[-1].start()
        try:
            for process in ranks:
                process.join(300)
        finally:
            for process in ranks:
                process.kill()
            reserved.close()
        statuses = [process.exitcode for process in ranks]
        if kill_after:
            assert -signal.SIGKILL in statuses  # other ranks may fail first, when their peer dies
        else:
            assert statuses == [0] * world
        steps = defaultdict(list)
        for rank in range(world):
            for record in Path(f"rank-{rank}.jsonl").read_text().splitlines():
                step, rows = json.loads(record)
                steps[tuple(step)] += map(tuple, rows)
        return Path("rank-0.txt").read_text(), {step: sorted(rows) for step, rows in steps.items()}


def run_rank(argv, rank, env, kill_after):
    """Run a script as one rank, and log the index and checksum of every row that its Loaders yield."""
    os.environ.update({name: str(value) for name, value in env.items()})
    sys.argv = argv
    sys.path.insert(0, os.getcwd())
    if "torch" in sys.modules:
        sys.modules["torch"].set_num_threads(1)  # the thread pool does not survive a fork
        sys.modules["torch"].manual_seed(0)  # otherwise, the initial weights would depend on earlier tests
    log = open(f"rank-{rank}.jsonl", "w", buffering=1)
    loaders = []
    delivered = 0

    class LoggingLoader(shardfeed.Loader):
        def __iter__(self):
            nonlocal delivered
            if self not in loaders:
                loaders.append(self)
            for batch in super().__iter__():
                if delivered == kill_after:
                    os.kill(os.getpid(), signal.SIGKILL)
                delivered += 1
                print(json.dumps([(loaders.index(self), batch.epoch, batch.index), rows_of(batch)]), file=log)
                yield batch

    shardfeed.Loader = LoggingLoader
    with open(f"rank-{rank}.txt", "w", buffering=1) as output, contextlib.redirect_stdout(output):
        runpy.run_path(argv[0], run_name="__main__")


def rows_of(batch):
    column = next(np.asarray(batch[name]) for name in ("jpg", "input_ids", "price", "id", "sparse") if name in batch)
    samples = batch.samples.tolist()[: len(batch.samples) - batch.padded]
    return [(sample, zlib.crc32(row.tobytes())) for sample, row in zip(samples, column)]


def samples_of(steps, loader=0, epoch=0):
    return sorted(sample for step, rows in steps.items() if step[:2] == (loader, epoch) for sample, _ in rows)


def directory_size(folder):
    return sum(file.stat().st_size for file in Path(folder).rglob("*") if file.is_file())


@pytest.fixture
def guide(command, tmp_path, monkeypatch):
    """Change to an empty directory, and return a function that loads a Guide by its file name."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    return lambda page: Guide(page, command)


@pytest.fixture
def torch():
    pytest.importorskip("torch._dynamo")  # import it once here, instead of in each rank's optimizer
    return pytest.importorskip("torch")


def write_archives(folder, archives, rows):
    image = pytest.importorskip("PIL.Image")
    random = np.random.default_rng(0)
    folder.mkdir(parents=True)
    for number in range(archives):
        with tarfile.open(folder / f"{number:03}.tar", "w") as archive:
            for key in range(number * rows, (number + 1) * rows):
                photo = io.BytesIO()
                image.fromarray(random.integers(256, size=(48, 64, 3), dtype="uint8")).save(photo, "JPEG", quality=100)
                for extension, content in ("jpg", photo.getvalue()), ("cls", b"%d" % (key % 10)):
                    member = tarfile.TarInfo(f"{key}.{extension}")
                    member.size = len(content)
                    archive.addfile(member, io.BytesIO(content))


def test_object_storage_guide_resumes_exactly_after_kill(guide, torch, tmp_path):
    from recipes import s3

    page = guide("object-storage.md")
    index, train = page.lines[:2]  # test_cache_sizing_commands runs the remaining lines
    losses, _ = page.outputs()
    write_archives(tmp_path / "s3/photos/train", archives=48, rows=11)  # 11 steps
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(s3.serve(tmp_path / "s3"))
        except s3.Failure as error:
            (pytest.fail if os.environ.get("CI") else pytest.skip)(str(error))
        page.run_shardfeed(index)
        before = s3.sent.value
        printed, whole = page.run_python(train)
        assert matches_documented_output(printed, losses, numbers_vary=True), printed
        assert s3.sent.value - before < 1.2 * directory_size("s3/photos")  # total for both machines and both epochs
        assert samples_of(whole, epoch=0) == samples_of(whole, epoch=1) == list(range(528))
        expected = torch.load("checkpoint.pt")["model"]
        os.remove("checkpoint.pt")

        _, killed = page.run_python(train, kill_after=12)
        _, resumed = page.run_python(train)
    assert min(resumed) == (0, 0, 10)
    assert {**killed, **resumed} == whole
    torch.testing.assert_close(torch.load("checkpoint.pt")["model"], expected, rtol=0, atol=0)


def test_pytorch_guide_resumes_exactly(guide, torch):
    page = guide("../start/pytorch.md")
    first, second = page.lines
    whole, _ = page.run_python(first)
    assert whole.startswith("step 300: loss")
    resumed, _ = page.run_python(second)
    assert resumed == "resuming after step 280\n" + whole


def test_pytorch_guide_resumes_exactly_with_validation_loop(guide, torch):
    page = guide("../start/pytorch.md")
    program, last_line = Path("train.py").read_text().rstrip().rsplit("\n", 1)
    # Checkpoint at the last step of an epoch, so that the resumed run skips one validation loop.
    program = program.replace("step % 40 == 0", "step == 200")
    Path("train.py").write_text(f"{program}\n    list(DataLoader(dataset, 640))\n{last_line}")
    whole, resumed = (page.run_python(line)[0] for line in page.lines)
    assert resumed == "resuming after step 200\n" + whole


def test_containers_guide_prints_documented_output(guide, torch):
    page = guide("containers.md")
    page.check_output("".join(page.run_python(line)[0] for line in page.lines))


def test_frameworks_guide_prints_documented_output(guide, torch):
    pytest.importorskip("accelerate")
    page = guide("frameworks.md")
    printed, _ = page.run_python("python resume.py")
    page.check_output(printed)


@pytest.fixture
def pretraining(guide, torch):
    """Return the pretraining guide, after running its corpus.py script to generate the training data."""
    pytest.importorskip("transformers.models.llama.modeling_llama")  # import it once, before forking the ranks
    page = guide("pretraining.md")
    page.run_python(page.lines[0])
    return page


def strip_loss_values(printed):
    return re.sub(r"loss \d+\.\d+", "loss", printed).splitlines()


def test_stream_guide_resumes_on_three_ranks(pretraining):
    page = pretraining
    train, train_on_three = page.lines[1:3]
    whole, whole_steps = page.run_python(train)
    assert [line.split(":")[0] for line in whole.splitlines()] == [f"step {step}" for step in range(25)]

    resumed, resumed_steps = page.run_python(train_on_three)
    (shown,) = page.outputs()
    assert strip_loss_values(resumed) == strip_loss_values(shown), resumed
    assert strip_loss_values(resumed) == strip_loss_values(whole)[20:]
    for step in range(20, 25):
        assert len(resumed_steps[0, 0, step]) == 12
        assert resumed_steps[0, 0, step] == whole_steps[0, 0, step]


def test_pretraining_guide_tokenizes_and_resumes_on_three_ranks(pretraining, torch):
    page = pretraining
    prepare, train, train_on_three = page.lines[3:]
    tokenizer = pytest.importorskip("tokenizers").Tokenizer.from_file("tokenizer.json")

    page.run_python(prepare)
    for name in "web", "code":
        files = sorted(Path("raw", name).iterdir())
        texts = [json.loads(line)["text"] for file in files for line in file.read_text().splitlines()]
        tokens = shardfeed.Dataset(f"tokens/{name}").column("input_ids")
        stored = [tokenizer.decode(list(ids), skip_special_tokens=False) for ids in tokens]
        assert stored == [text + "<|endoftext|>" for text in texts if len(text) >= 20]

    printed, whole = page.run_python("torchrun train.py tokens")
    assert re.fullmatch("".join(rf"step {step}: '.+', loss \d\.\d+\n" for step in range(25)), printed), printed
    rows = samples_of(whole)
    assert len(set(rows)) == len(rows) == 25 * 12
    web_rows = len(shardfeed.Dataset("tokens/web").pack(256))
    assert sum(row < web_rows for row in rows) == pytest.approx(0.7 * len(rows), abs=3)
    expected = torch.load("tokens.pt")["model"]
    os.remove("tokens.pt")

    _, killed = page.run_python(train, kill_after=12)
    _, resumed = page.run_python(train_on_three)
    assert min(resumed) == (0, 0, 10)
    assert {**killed, **resumed} == whole
    torch.testing.assert_close(
        torch.load("tokens.pt")["model"], expected, rtol=0, atol=0.005
    )  # the weighting of tokens depends on the world size


def test_tables_guide_fits_accurate_model(guide, torch):
    page = guide("tables.md")
    inspect, train, _ = page.lines
    random = np.random.default_rng(0)
    lines = ["price,rooms,area,age,city"]
    for i in range(5000):
        rooms, area, age = random.integers(1, 5), random.random(), random.random() * (i % 7 > 0)
        lines.append(f"{rooms + area - age + i % 3},{rooms},{area},{age or ''},{['Bern', 'Oslo', 'Rome'][i % 3]}")
    Path("houses.csv").write_text("\n".join(lines))

    assert "Bern" in page.run_shardfeed(inspect)
    printed, steps = page.run_python(train)
    assert matches_documented_output(printed, page.outputs()[0], numbers_vary=True), printed
    # The standard deviation of the prices is 1.4.
    assert float(re.fullmatch(r"RMSE (\S+) on 500 houses\n", printed)[1]) < 0.2
    assert samples_of(steps, epoch=9) == list(range(4500))
    prices = [price for step, rows in steps.items() if step[1] == 0 for _, price in rows]
    assert len(set(prices)) == len(prices) == 5000  # each house is in exactly one split


def test_tables_guide_hashes_click_logs(guide, torch):
    pytest.importorskip("xxhash")
    page = guide("tables.md")
    Path("clicks.csv").write_text("clicked,user,site\n1,68fd1e64,news\n0,05db9164,\n")
    printed, _ = page.run_python(page.lines[2])
    assert printed == page.outputs()[1]


def test_cache_sizing_commands(guide, monkeypatch):
    page = guide("object-storage.md")
    local_lines = [line.replace("s3://photos/", "") for line in page.lines[2:]]
    convert, index, report, export, rehearse, cache = local_lines
    Path("train").mkdir()
    np.savez("train/a.npz", id=np.arange(128_000), filler=np.zeros((128_000, 100), "uint8"))
    page.run_shardfeed(convert)
    page.run_shardfeed(index)
    printed = page.run_shardfeed(report)
    for line in page.outputs()[1].splitlines():
        assert line in printed

    for assignment in export.split()[1:]:
        monkeypatch.setenv(*assignment.split("="))
    printed, steps = page.run_python(rehearse)
    assert printed.startswith("first batch after")
    rows = samples_of(steps)
    assert len(set(rows)) == len(rows) == 128_000 // 8
    assert len({row // 1000 for row in rows}) == 128 // 8
    # The number of shards that must be downloaded before the first step.
    assert len({row // 1000 for row, _ in steps[0, 0, 0]}) == 64 // 8
    assert math.isclose(directory_size("rehearsal"), directory_size("shards") / 8, rel_tol=0.25)
    assert "shards.index" in page.run_shardfeed(cache)
