"""The workers of "auto" all begin from one moment, and are replaced if they outgrow their memory."""

import os
import random
import signal
import subprocess
from contextlib import suppress
from functools import partial
from itertools import islice

import numpy
import psutil
import pytest
import torch
from changing import Changing
from test_pace import BOTH, FORK, Rows, eventually, outgrow, steer, values

from shardfeed import DataLoader, Loader
from shardfeed._pace import budget


def is_running(process):
    with suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False


@pytest.mark.parametrize("kind, method", [(DataLoader, "fork"), (Loader, "fork"), (partial(Loader, as_="numpy"), "spawn")])
def test_later_workers_have_the_dataset_and_the_files_of_the_start(kind, method, monkeypatch):
    data, seen = Changing(), set()
    steer(monkeypatch, lambda: 2 if data.value == 1 else 3, lambda: 0)
    with kind(data, shuffle=False, num_workers="auto", multiprocessing_context=method, collate_fn=set) as loader:
        batches = iter(loader)
        next(batches)
        data.value = 2
        encoder = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
        eventually(lambda: seen.update(next(batches)) or len(seen) == 3)
        encoder.communicate(timeout=60)
    assert {value for value, _ in seen} == {1}


@BOTH
def test_growing_workers_stay_within_the_budget(kind, monkeypatch):
    leaked = []

    def get(row):
        leaked.append(b"x" * (8 << 20))
        return numpy.full(1 << 14, row), len(leaked)

    steer(monkeypatch, lambda: 2, lambda: 0)
    monkeypatch.setattr(budget, "_MOST_LOSS", 9)
    monkeypatch.setenv("SHARDFEED_WORKER_BYTES", str(256 << 20))
    loader = kind(Rows(80, get), shuffle=False, num_workers="auto")
    held = list(loader)
    assert all((batch == row).all() for row, (batch, _) in enumerate(held))
    assert 8 * max(count for _, count in held) <= 128 + 8 and loader.stats()["replacements"] >= 3
    fixed = kind(Rows(40, get), num_workers=2)
    assert max(count for _, count in fixed) == 20 and fixed.stats()["replacements"] == 0


def test_a_replacement_reads_files(tmp_path, monkeypatch):
    (tmp_path / "a.csv").write_text("id\n" + "".join(f"{row}\n" for row in range(12)))
    outgrow(monkeypatch, lambda batches: batches == 2)
    loader = Loader(tmp_path, shuffle=False, transform=dict, num_workers="auto")
    assert values(batch["id"] for batch in loader) == [[row] for row in range(12)] and loader.stats()["replacements"]


@BOTH
def test_a_replacement_repeats_no_random_numbers(kind, monkeypatch):
    own = []

    def init(number):
        own.extend([numpy.random.default_rng(number), random.Random(number), numpy.random.RandomState(number + 99), random.Random(random.random())])
        own.append(torch.Generator().manual_seed(number + 199))

    def get(row):
        assert torch.utils.data.get_worker_info().id < 2
        return [each.random() for each in own[:-1]] + [torch.rand((), dtype=float, generator=own[-1]).item()], torch.utils.data.get_worker_info().seed

    steer(monkeypatch, lambda: 2, lambda: 0)
    outgrow(monkeypatch, lambda batches: True)
    draws, seeds = zip(*kind(Rows(8, get), num_workers="auto", worker_init_fn=init, collate_fn=lambda rows: rows[0]))
    assert len(set(sum(draws, []))) == 40 and len(set(seeds)) == 8


@BOTH
def test_a_dead_replacement_is_reported_with_its_signal(kind, monkeypatch):
    steer(monkeypatch, lambda: 2, lambda: 0)
    outgrow(monkeypatch, lambda batches: True)
    with pytest.raises(RuntimeError, match=r"signal 9 \(SIGKILL\) in row 5"):
        list(kind(Rows(9, lambda row: os.kill(os.getpid(), 9) if row == 5 else row), shuffle=False, num_workers="auto"))


def test_the_run_survives_its_template(monkeypatch):
    outgrow(monkeypatch, lambda batches: batches > 9)
    batches = iter(DataLoader(range(99), num_workers="auto"))
    template = batches._fetcher._pool._templates[0].process
    template.kill()
    template.join()
    with pytest.warns(UserWarning, match="replaces none"):
        assert values(batches) == [[row] for row in range(99)]


@pytest.mark.parametrize("is_killed", [False, True])
def test_no_process_outlives_the_run(is_killed, monkeypatch):
    ours, theirs = FORK.Pipe()

    def run():
        with DataLoader(Rows(99, lambda row: row if row < 6 else signal.pause()), num_workers="auto") as loader:
            batches = iter(loader)
            theirs.send(values(islice(batches, 6)))
            theirs.recv()
        theirs.recv()

    outgrow(monkeypatch, lambda batches: True)
    loop = FORK.Process(target=run)
    loop.start()
    ours.recv()
    family = psutil.Process(loop.pid).children(recursive=True)
    loop.kill() if is_killed else ours.send(None)
    eventually(lambda: not any(map(is_running, family)))
    loop.kill()
    loop.join()
    assert family


def test_ctrl_c_in_a_hook_of_fork_is_not_lost():
    def run():
        signal.signal(signal.SIGINT, signal.default_int_handler)
        os.register_at_fork(after_in_parent=lambda: signal.raise_signal(signal.SIGINT))
        with pytest.raises(KeyboardInterrupt):
            list(DataLoader(range(4), num_workers="auto"))
        eventually(lambda: not any(map(is_running, psutil.Process().children())))

    loop = FORK.Process(target=run)
    loop.start()
    loop.join()
    assert loop.exitcode == 0
