"""Tests that restart_workers replaces workers that crash or hang, without changing any batch."""

import copy
import inspect
import os
import pickle
import random
import signal
import threading

import numpy
import pytest

torch = pytest.importorskip("torch")
from torch.utils import data

from faults import (
    BAD,
    ROWS,
    TIMEOUT,
    ReusingBatchSampler,
    Rows,
    faulty_decoder,
    rows_of,
    samples_of,
    seeded_loader,
    torch_rows,
    without_pytest_faulthandler,  # noqa: F401
)
from shardfeed import DataLoader, StatefulDataLoader

pytestmark = pytest.mark.filterwarnings("ignore:Restarted a DataLoader worker", "ignore:Skipping row")


def seed_generator(worker):
    info = data.get_worker_info()
    info.dataset.rng = numpy.random.default_rng(info.seed)


class StatefulRows(Rows):
    def state_dict(self):
        return {}


@pytest.mark.parametrize("workers", [2, "auto"])
def test_crashes_do_not_change_batches_or_leak_resources(workers, tmp_path, left):
    options = {"shuffle": True, "worker_init_fn": seed_generator}
    expected = samples_of(seeded_loader(Rows(), num_workers="auto", **options))
    faults = {5: "SIGKILL", 20: "SIGBUS", BAD: "SIGSEGV", 60: "SIGABRT"}
    dataset = Rows(faults, tmp_path, width=40_000)  # large batches stay in the dead workers' shared memory
    with seeded_loader(dataset, num_workers=workers, restart_workers=True, **options) as loader:
        with pytest.warns(UserWarning, match=r"Restarted .* while loading row \d+") as warnings:
            assert samples_of(loader) == expected
    assert len(list(tmp_path.iterdir())) == len(faults)
    assert loader.stats()["restarts"] == sum("Restarted" in str(each.message) for each in warnings)
    assert "restarts" in str(loader.stats())
    assert not left()


@pytest.mark.parametrize("workers", [2, "auto"])
def test_killing_persistent_workers_does_not_change_batches(workers):
    choices = random.Random(0)
    options = {"num_workers": workers, "shuffle": True, "persistent_workers": True}
    with seeded_loader(Rows(), **options) as plain, seeded_loader(Rows(), restart_workers=True, **options) as loader:
        for _ in range(5):
            iterator = iter(loader)
            batches = [next(iterator) for _ in range(choices.randrange(16))]
            victim = choices.choice(iterator._workers)
            victim.kill()
            victim.join()
            assert samples_of([*batches, *iterator]) == samples_of(plain)
        assert loader.stats()["restarts"] == 5


def test_replacement_gets_same_worker_info_and_initial_dataset(tmp_path):
    class WorkerInfoRows(Rows):
        def __getitem__(self, index):
            info = data.get_worker_info()
            return super().__getitem__(index) + info.seed % 1000 + info.id + info.num_workers

    dataset = WorkerInfoRows({BAD: "SIGKILL"}, tmp_path)
    iterator = iter(seeded_loader(dataset, 1, batch_sampler=ReusingBatchSampler(), restart_workers=True))
    dataset.width = 0  # a worker forked from this process after this point would see the change
    assert samples_of(iterator) == samples_of(seeded_loader(WorkerInfoRows()))


def test_restart_is_exact_if_sampler_reuses_index_objects(tmp_path):
    def batch_sampler():
        index = numpy.array(0)
        for row in range(ROWS):
            index[...] = row
            yield [index]

    loader = seeded_loader(Rows({BAD: "SIGKILL"}, tmp_path), 1, batch_sampler=batch_sampler(), restart_workers=True)
    assert rows_of(loader) == list(range(ROWS))


def test_spawned_worker_is_replaced(tmp_path):
    dataset = Rows({BAD: "SIGSEGV"}, tmp_path)
    loader = seeded_loader(dataset, num_workers=1, multiprocessing_context="spawn", restart_workers=True)
    assert samples_of(loader) == samples_of(seeded_loader(Rows()))


def test_batches_method_recovers_from_row_that_hangs_once(tmp_path, capsys):
    options = {"shuffle": True, "worker_init_fn": seed_generator}
    loader = seeded_loader(Rows({BAD: "hang"}, tmp_path), restart_workers=True, skip_bad=5, timeout=TIMEOUT, **options)
    plain = seeded_loader(Rows(), **options)
    assert samples_of(loader.batches(3, 40, seed=0)) == samples_of(plain.batches(3, 40, seed=0))
    assert "in faulty_decoder" in capsys.readouterr().err


def test_suspended_idle_worker_is_replaced():
    with seeded_loader(Rows(), restart_workers=True, timeout=TIMEOUT, persistent_workers=True) as loader:
        list(loader)
        os.kill(loader._iterator._workers[1].pid, signal.SIGSTOP)
        assert rows_of(loader) == list(range(ROWS))


def test_timeout_applies_per_row_not_per_batch():
    class Slow(Rows):
        def __getitem__(self, index):
            threading.Event().wait(TIMEOUT / 10)
            return super().__getitem__(index)

    loader = seeded_loader(Slow(), 14, sampler=["7"] * 14, restart_workers=True, timeout=TIMEOUT)
    assert rows_of(loader) == [7] * 14
    assert loader.stats()["restarts"] == 0


def test_batch_that_fails_in_three_workers_raises():
    loader = seeded_loader(Rows({BAD: "SIGSEGV"}), restart_workers=True)
    with pytest.raises(RuntimeError, match="row 37.* 3 workers.* set skip_bad"):
        list(loader)
    assert loader.stats()["restarts"] == 2


def test_worker_that_always_crashes_during_startup_raises():
    with pytest.raises(RuntimeError, match="during startup.* 3 times"):
        list(seeded_loader(Rows(), worker_init_fn=lambda _: faulty_decoder("SIGABRT"), restart_workers=True))


@pytest.mark.parametrize("fault", ["exit", "SIGTERM"])
def test_deliberate_exit_causes_no_restart(fault, tmp_path):
    with pytest.raises(RuntimeError, match="exited unexpectedly"):
        list(seeded_loader(Rows({BAD: fault}, tmp_path), restart_workers=True))


def test_restart_raises_if_template_process_died(tmp_path):
    iterator = iter(seeded_loader(Rows({BAD: "SIGKILL"}, tmp_path), restart_workers=True))
    (template,) = iterator._fetcher._pool._group.templates
    template.process.kill()
    with pytest.raises(RuntimeError, match="row 37.* could not be restarted"):
        list(iterator)


def test_unsupported_loaders_raise_unless_they_have_no_workers(monkeypatch):
    for dataset, reason in (data.Subset(StatefulRows(), [0]), "state_dict"), (data.ChainDataset([]), "Iterable"):
        with pytest.raises(ValueError, match=reason):
            seeded_loader(dataset, restart_workers=True)
        list(seeded_loader(dataset, num_workers=0, restart_workers=True))
    monkeypatch.setenv("SHARDFEED_SEEDS", "pytorch")
    with pytest.raises(ValueError, match="SHARDFEED_SEEDS"):
        seeded_loader(Rows(), restart_workers=True)


def test_env_var_applies_unless_overridden_or_unsupported(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_RESTART_WORKERS", "1")
    assert rows_of(seeded_loader(Rows({1: "SIGKILL"}, tmp_path))) == list(range(ROWS))
    with pytest.raises(RuntimeError):
        list(seeded_loader(Rows({2: "SIGKILL"}, tmp_path), restart_workers=False))
    with pytest.warns(UserWarning, match="SHARDFEED_RESTART_WORKERS is ignored"), pytest.raises(RuntimeError) as caught:
        list(seeded_loader(StatefulRows({3: "SIGKILL"}, tmp_path)))
    assert "restart_workers" not in str(caught.value)


@pytest.mark.parametrize("kind", [DataLoader, StatefulDataLoader])
@pytest.mark.parametrize("clone", [copy.copy, lambda loader: pickle.loads(pickle.dumps(loader))])
def test_options_survive_copying_and_a_new_timeout(kind, clone):
    loader = clone(kind(Rows({39: "SIGSEGV"}), 4, num_workers=2, restart_workers=True, skip_bad=1))
    loader.timeout = 60
    assert rows_of(loader) == torch_rows({39: 40})


def test_options_do_not_appear_in_signature_or_attributes():
    class Subclass(DataLoader):
        skip_bad = restart_workers = "its own"

    train = Subclass(Rows(), num_workers=1, restart_workers=True, skip_bad=1)
    assert vars(train).keys() == vars(data.DataLoader(Rows())).keys()
    assert inspect.signature(DataLoader.__init__) == inspect.signature(data.DataLoader.__init__)
    with pytest.raises(ValueError, match="corrupt file"):
        list(Subclass(Rows({0: "raise"}), num_workers=train.num_workers, timeout=train.timeout))
