"""Tests of job schedulers that signal every process or bind ranks to cores, and of the forkserver start method."""

import multiprocessing
import os
import select
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from process_handles import pidfd_open

import shardfeed
from shardfeed import Loader
from shardfeed._running.ranks import ranks_sharing_cores
from test_loader_bad import children

SIGNALS = signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2


def descendant_pids(pid):
    found = []
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):  # the thread may have exited
            found += map(int, file.read_text().split())
    return found + [other for child in found for other in descendant_pids(child)]


@pytest.fixture
def preempt(tmp_path):
    """Install signal handlers, and yield a function that signals this process and all its new descendants."""
    log, before = tmp_path / "handled", set(descendant_pids(os.getpid()))

    def handler(*_):
        with log.open("a") as file:
            print(os.getpid(), file=file)

    def send():
        for pid in [*set(descendant_pids(os.getpid())) - before, os.getpid()]:
            for number in SIGNALS:
                os.kill(pid, number)

    handlers = {number: signal.signal(number, handler) for number in SIGNALS}
    yield send
    for number, earlier in handlers.items():
        signal.signal(number, earlier)
    assert set(log.read_text().split()) == {str(os.getpid())}


@pytest.mark.parametrize("kind", ["Loader", "DataLoader"])
def test_iteration_survives_preemption_signals(table, preempt, kind):
    if kind == "Loader":
        loader = Loader(table(100), 2, as_="numpy", transform={"label": int}, num_workers=2)
    else:
        loader = shardfeed.DataLoader(shardfeed.Dataset(table(100)), 2, num_workers=2)
    batches = iter(loader)
    preempt()  # a DataLoader's workers are still starting at this point
    next(batches)
    preempt()
    assert sum(1 for _ in batches) == 49


def test_write_survives_preemption_signals(tmp_path, preempt):
    def rows():
        for number in range(40_000):
            if number == 30_000:  # the Go process must be running, since this many rows don't fit in its pipe
                preempt()
            yield {"text": "a" * 100}

    assert shardfeed.write(tmp_path / "data", rows(), transform=dict, num_workers=1) == 40_000


def test_workers_and_their_children_can_be_terminated():
    def terminate_children(_):
        program = subprocess.Popen(["sleep", "600"])
        program.terminate()
        pid = os.fork()
        if pid == 0:
            signal.raise_signal(signal.SIGTERM)
            os._exit(0)
        return program.wait(), os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    before = set(multiprocessing.active_children())
    loader = Loader([0], collate_fn=terminate_children, as_="numpy", num_workers=1, persistent_workers=True)
    assert list(loader) == [(-signal.SIGTERM, -signal.SIGTERM)]
    [worker] = set(multiprocessing.active_children()) - before
    worker.terminate()  # multiprocessing does this at exit
    worker.join(60)
    assert worker.pid not in children()


PREEMPTED = """
import os, signal, sys, time, shardfeed

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: None)
    loaders = [
        shardfeed.Loader(range(40), as_="numpy", num_workers=1, multiprocessing_context=method, persistent_workers=True)
        for method in ("spawn", "forkserver")
    ]
    passes = [iter(loader) for loader in loaders]
    for batches in passes:
        next(batches)
    print("started", flush=True)
    input()
    for loader in loaders:
        dealer, _, _ = loader._runner._running
        assert not dealer.pool._exited_workers()  # the remaining batches may arrive before the next periodic check
    counts = [sum(1 for _ in batches) for batches in passes]
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    print(*counts, flush=True)
    input()
"""


def test_sigterm_ends_job_only_if_no_handler_is_installed(tmp_path):
    (tmp_path / "main.py").write_text(PREEMPTED)
    with subprocess.Popen(
        [sys.executable, tmp_path / "main.py"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as python:
        assert python.stdout.readline() == b"started\n"
        job = descendant_pids(python.pid)
        [server] = [pid for pid in job if descendant_pids(pid)]
        ended = pidfd_open(server)
        for pid in [*job, python.pid]:
            os.kill(pid, signal.SIGTERM)
        assert select.select([ended], [], [], 60)[0]
        os.close(ended)
        python.stdin.write(b"\n")
        assert python.stdout.readline() == b"39 39\n"
        python.terminate()
        assert python.wait() == -signal.SIGTERM
        # End of file means that every process holding the pipe has exited.
        assert select.select([python.stdout], [], [], 60)[0] and python.stdout.read() == b""


STARTER = """
import multiprocessing, os, sys
multiprocessing.set_start_method("forkserver", force=True)  # as any use of the default does
import shardfeed

print("imported", flush=True)

def parent(rows):
    return os.getppid()

def starter(collate=parent, **options):
    [pid] = shardfeed.Loader([0], collate_fn=collate, as_="numpy", **{"num_workers": 1, **options})
    if pid == os.getppid():
        return "none"
    return "fork" if pid == os.getpid() else "server"
"""
UNGUARDED = """
print(starter())
multiprocessing.set_start_method("spawn", force=True)
print(starter(num_workers=None))
"""
FROM_STDIN = """
try:
    starter()
except TypeError as error:
    print("read from standard input" in str(error))
"""
GUARDED = """
if __name__ == "__main__":
    print(starter(), starter(multiprocessing_context="forkserver"))
"""
WITHOUT_MAIN = """
import operator
print(starter(operator.itemgetter(0), multiprocessing_context="forkserver"))
try:
    starter(multiprocessing_context="forkserver")
except TypeError as error:
    print("parent is defined in a __main__ module" in str(error))
"""


@pytest.mark.parametrize(
    "how, code, want",
    [
        (
            "-c",
            UNGUARDED + WITHOUT_MAIN,
            "fork none server True",
        ),
        ("-", UNGUARDED + FROM_STDIN, "fork none True"),
        ("file", UNGUARDED, "fork none"),
        ("file", GUARDED, "imported fork server"),
    ],
    ids=["-c", "stdin", "unguarded", "guarded"],
)
def test_start_method_when_forkserver_is_the_default(tmp_path, how, code, want):
    code = STARTER + code
    (tmp_path / "main.py").write_text(code)
    arguments = {"-c": ["-c", code], "-": ["-"], "file": [tmp_path / "main.py"]}[how]
    printed = subprocess.check_output([sys.executable, *arguments], input=code, text=True)
    assert printed.split() == ["imported", *want.split()]


SETS_GLOBAL = """
import multiprocessing, sys
import shardfeed

SCALE = 1

def scale(row):
    return {"x": row["x"] * SCALE}

def train():
    global SCALE
    loader = shardfeed.Loader([{"x": 1}], transform=scale, as_="numpy", num_workers=1)
    for SCALE in 2, 3:
        print(*[batch["x"][0] for batch in loader])
    shardfeed.write("shards", [{"x": 1}] * 1000, transform=scale, num_workers=2)
    print(shardfeed.Dataset("shards")[999]["x"])

if __name__ == "__main__":
    if sys.argv[1] == "lock":
        multiprocessing.Lock()  # this selects the default start method, as a progress bar of tqdm does
    if sys.argv[1] == "rank":
        rank = multiprocessing.get_context("spawn").Process(target=train)
        rank.start()
        rank.join()
        sys.exit(rank.exitcode)
    else:
        train()
"""


@pytest.mark.parametrize("first", ["lock", "rank", "nothing"])
def test_workers_see_globals_that_are_set_after_the_import(tmp_path, first):
    (tmp_path / "main.py").write_text(SETS_GLOBAL)
    assert subprocess.check_output([sys.executable, "main.py", first], cwd=tmp_path).split() == [b"2", b"3", b"3"]


def test_program_may_select_fork_outside_linux(monkeypatch):
    monkeypatch.setattr("shardfeed._loading.starting.is_linux", lambda: False)
    monkeypatch.setattr(multiprocessing, "get_start_method", lambda allow_none: "fork")
    assert list(Loader([0], collate_fn=lambda rows: os.getppid(), as_="numpy", num_workers=1)) == [os.getpid()]


def test_error_suggests_adding_a_main_guard(tmp_path):
    (tmp_path / "main.py").write_text(STARTER + 'starter(multiprocessing_context="forkserver")')
    errors = subprocess.run([sys.executable, tmp_path / "main.py"], capture_output=True, text=True).stderr
    assert 'guard the training loop with `if __name__ == "__main__":`' in errors.splitlines()[-1]


SLURM = {"SLURM_STEP_NUM_TASKS": 8, "SLURM_STEP_TASKS_PER_NODE": 8}


@pytest.mark.parametrize(
    "variables, mine, of_launcher, workers",
    [
        ({**SLURM, "SLURM_CPUS_PER_TASK": 12}, 12, 12, 12),
        ({**SLURM, "SLURM_CPUS_PER_TASK": 12}, 96, 96, 12),  # ranks are not bound to cores
        ({**SLURM, "SLURM_CPUS_ON_NODE": 16}, 16, 96, 2),  # all tasks share 16 of the node's cores
        (SLURM, 12, 96, 12),
        (
            {"SLURM_STEP_TASKS_PER_NODE": 1, "SLURM_CPUS_PER_TASK": 96, "LOCAL_WORLD_SIZE": 8},
            96,
            96,
            12,
        ),  # torchrun started by srun
        ({"OMPI_COMM_WORLD_LOCAL_SIZE": 8}, 12, 96, 12),
        ({"OMPI_COMM_WORLD_LOCAL_SIZE": 8}, 48, 96, 12),  # each rank is bound to a CPU socket
        ({"LOCAL_WORLD_SIZE": 8}, 11, 96, 11),  # each rank runs under taskset
        ({"LOCAL_WORLD_SIZE": 8}, 16, 16, 2),  # torchrun runs under taskset
        ({}, 12, 96, 12),
    ],
)
def test_default_num_workers_respects_cpu_affinity(monkeypatch, variables, mine, of_launcher, workers):
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: set(range(of_launcher if pid else mine)))
    for name, value in {**variables, "GOMAXPROCS": mine}.items():
        monkeypatch.setenv(name, str(value))
    assert Loader([0], as_="numpy", rank=0, world_size=8, persistent_workers=True).num_workers == workers


def test_wrapper_script_is_not_mistaken_for_the_launcher(monkeypatch):
    with subprocess.Popen(
        ["sh", "-c", "echo; read line"], env={"LOCAL_SIZE": "8"}, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as script:
        script.stdout.readline()
        monkeypatch.setenv("LOCAL_SIZE", "8")
        monkeypatch.setattr(os, "getppid", lambda: script.pid)
        monkeypatch.setattr(os, "sched_getaffinity", lambda pid: set(range(96 if pid == os.getpid() else 12)))
        assert ranks_sharing_cores(8) == 1


BINDS_ITSELF = """
import os
os.sched_getaffinity = lambda pid: set(range(16))
import shardfeed
os.sched_getaffinity = lambda pid: set(range(8))
from shardfeed._running.ranks import ranks_sharing_cores
print(ranks_sharing_cores(4))
"""


def test_rank_without_launcher_that_binds_itself_to_half_the_cores_shares_them_with_half_the_ranks():
    assert float(subprocess.check_output([sys.executable, "-c", BINDS_ITSELF])) == 2
