"""Tests that resuming calls iter(sampler) equally often on all ranks, so that samplers can use collectives.

Ranks that need fewer calls make extra ones, called padding. Resumed runs are compared with uninterrupted runs.
"""

import datetime
import itertools
import multiprocessing
import pickle
import random
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

torch = pytest.importorskip("torch")

import torch.distributed as dist
from warned import does_not_warn, warns_once

from shardfeed import DataLoader

ROWS, WORLD, BATCH, STEPS, EPOCHS = 32, 2, 4, 4, 3


class CurriculumSampler:
    """A sampler that puts high-scoring rows last, so the scores barely affect the first batches.

    Its state_dict does not include its position.
    """

    def __init__(self, rank, share):
        self.rank, self.share = rank, share
        self.scores = torch.zeros(ROWS)
        self.epoch = 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __len__(self):
        return ROWS // WORLD

    def order(self):
        scores = self.scores.clone()
        self.share(scores)
        shuffled = random.Random(self.epoch).sample(range(ROWS), ROWS)
        return sorted(shuffled, key=lambda row: float(scores[row]))[self.rank :: WORLD]

    def __iter__(self):
        yield from self.order()

    def state_dict(self):
        return {"scores": self.scores.tolist()}

    def load_state_dict(self, state):
        self.scores = torch.tensor(state["scores"])


class RemainingRowsSampler(CurriculumSampler):
    """A sampler whose state includes the epoch's remaining rows, in a list that it mutates in place."""

    rest, is_loaded = (), False

    def __iter__(self):
        order = self.order()
        if not self.is_loaded:
            self.rest = order
        self.is_loaded = False
        while self.rest:
            yield self.rest.pop(0)

    def state_dict(self):
        return {**super().state_dict(), "rest": list(self.rest)}

    def load_state_dict(self, state):
        super().load_state_dict(state)
        self.rest, self.is_loaded = list(state["rest"]), bool(state["rest"])


class EagerBatchSampler(CurriculumSampler):
    """A batch sampler that is its own iterator, and runs its collective as soon as __iter__ is called."""

    def __len__(self):
        return STEPS

    def __iter__(self):
        self.rest = self.order()
        return self

    def __next__(self):
        if not self.rest:
            raise StopIteration
        return [self.rest.pop(0) for _ in range(BATCH)]


class Cursor:
    def __init__(self):
        self.rows, self.counts = iter(()), {}


class CursorBatchSampler(EagerBatchSampler):
    """A batch sampler that stores its position in a helper object.

    load_state_dict does not restore that position, so only a replay resumes exactly.
    """

    def __init__(self, *args):
        super().__init__(*args)
        self.parts = [Cursor()]

    def __iter__(self):
        self.parts[0].rows = iter(self.order())
        self.parts[0].counts[self.epoch] = [0]
        return self

    def __next__(self):
        batch = [next(self.parts[0].rows) for _ in range(BATCH)]
        self.parts[0].counts[self.epoch][0] += 1
        return batch

    def state_dict(self):
        return {"batches": self.parts[0].counts.get(self.epoch, [0])[0]}

    def load_state_dict(self, state):
        self.parts[0].rows = iter(())
        self.parts[0].counts[self.epoch] = [state["batches"]]


def train(sampler_class, rank, sync_scores, learners, workers=0, saved=None, after_step=lambda: None):
    """Train one rank, and return its batches and a checkpoint after each batch.

    The sampler calls sync_scores as its collective. Only the ranks listed in learners update the scores.
    """
    sampler = sampler_class(rank, sync_scores)
    sampling = (
        dict(batch_sampler=sampler)
        if isinstance(sampler, EagerBatchSampler)
        else dict(sampler=sampler, batch_size=BATCH)
    )
    loader = DataLoader(range(ROWS), num_workers=workers, **sampling)
    done, batches, checkpoints = 0, [], []
    if saved is not None:
        done, state = saved
        loader.load_state_dict(state)
    for epoch in range(done // STEPS, EPOCHS):
        sampler.set_epoch(epoch)
        for batch in loader:
            batches.append(batch.tolist())
            after_step()
            done += 1
            if rank in learners and done % 2 == 0:
                sampler.scores[7 * done % ROWS] += 1
            checkpoints.append((done, loader.state_dict()))
    return batches, checkpoints


def run_on_ranks(folder, program):
    """Run program(rank) in one forked process per rank, with a gloo process group, and return the results."""

    def run(rank):
        timeout = datetime.timedelta(seconds=60)
        dist.init_process_group(
            "gloo", init_method=f"file://{folder}/store", rank=rank, world_size=WORLD, timeout=timeout
        )
        (folder / str(rank)).write_bytes(pickle.dumps(program(rank)))
        dist.barrier()

    ranks = [multiprocessing.get_context("fork").Process(target=run, args=(rank,)) for rank in range(WORLD)]
    for process in ranks:
        process.start()
    for process in ranks:
        process.join()
    assert [process.exitcode for process in ranks] == [0] * WORLD
    return [pickle.loads((folder / str(rank)).read_bytes()) for rank in range(WORLD)]


@pytest.mark.parametrize(
    "share, learners",
    [(lambda scores: dist.broadcast(scores, 0), [0]), (dist.all_reduce, [1])],
    ids=["broadcast", "all_reduce"],
)
@pytest.mark.parametrize(
    "kind, workers",
    [(CurriculumSampler, 0), (EagerBatchSampler, 0), (RemainingRowsSampler, 0), (RemainingRowsSampler, 1)],
)
def test_sampler_with_collectives_resumes_exactly(kind, workers, share, learners, tmp_path):
    def all_reduce_gradients():
        dist.all_reduce(torch.ones(ROWS))

    def program(rank):
        warnings.simplefilter("error", UserWarning)
        expected, checkpoints = train(kind, rank, share, learners, workers, after_step=all_reduce_gradients)
        chosen = checkpoints[4:8:3] if workers else checkpoints[:8]
        return [
            saved[0]
            for saved in chosen
            if train(kind, rank, share, learners, workers, saved, all_reduce_gradients)[0] != expected[saved[0] :]
        ]

    assert run_on_ranks(tmp_path, program) == [[], []], "resuming after these steps yielded different rows"


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("has_own_state", [True, False])
@pytest.mark.parametrize("kind", [CurriculumSampler, RemainingRowsSampler, EagerBatchSampler])
def test_all_ranks_communicate_at_the_same_steps(kind, has_own_state, monkeypatch):
    if not has_own_state:  # rank 1 cannot know that it has learned nothing, so by default it raises an error
        monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "accept")

    def record_events(rank, saved):
        log = []
        with mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(rank, WORLD)):
            _, checkpoints = train(
                kind, rank, lambda _: log.append("iter"), [0], saved=saved, after_step=lambda: log.append("step")
            )
        return log, checkpoints

    checkpoints_by_rank = [record_events(rank, None)[1] for rank in range(WORLD)]
    for step in range(2 * STEPS):
        first, second = (
            record_events(rank, checkpoints_by_rank[rank if has_own_state else 0][step])[0] for rank in range(WORLD)
        )
        assert first == second, f"after step {step + 1}"


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("workers", [0, 1])
def test_extra_iter_calls_preserve_position_in_helper_object(workers):
    with mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(1, WORLD)):
        expected, checkpoints = train(CursorBatchSampler, 1, lambda _: None, [], workers)
        for saved in checkpoints[0:6:4] if workers else checkpoints[:8]:
            assert train(CursorBatchSampler, 1, lambda _: None, [], workers, saved)[0] == expected[saved[0] :], (
                f"resumed after step {saved[0]}"
            )


def test_sampler_state_outside_instance_attributes_warns():
    def resume(owner_of):
        class Counting(CurriculumSampler):
            count = 0

            def __iter__(self):
                owner_of(self).count += 1
                return super().__iter__()

            def state_dict(self):
                return {"count": self.count}

            def load_state_dict(self, state):
                owner_of(self).count = state["count"]

        with mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(1, WORLD)):
            expected, checkpoints = train(Counting, 1, lambda _: None, [])
            assert train(Counting, 1, lambda _: None, [], saved=checkpoints[1])[0] == expected[2:]

    with warns_once("in its instance attributes"):
        resume(type)
    with does_not_warn():
        resume(lambda sampler: sampler)


def test_extra_iter_calls_leave_nested_objects_unchanged():
    class Holder:
        iterations = 0

    class WithHolder(CurriculumSampler):
        def __init__(self, *args):
            super().__init__(*args)
            self.holder = holder

        def __iter__(self):
            self.holder.iterations += 1
            return super().__iter__()

    with mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(1, WORLD)):
        holder = Holder()
        _, checkpoints = train(WithHolder, 1, lambda _: None, [])
        holder = Holder()
        train(WithHolder, 1, lambda _: None, [], saved=checkpoints[1])
    assert holder.iterations == EPOCHS


def test_samplers_without_collectives_get_no_extra_iter_calls():
    kind = pytest.importorskip("torchdata.stateful_dataloader.sampler").StatefulDistributedSampler
    with mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(1, WORLD)):
        first, second = (DataLoader(range(ROWS), BATCH, sampler=kind(range(ROWS), WORLD, 1)) for _ in range(2))
        next(iter(first))
        second.load_state_dict(first.state_dict())
        with mock.patch.object(torch, "randperm", wraps=torch.randperm) as shuffles:
            assert len(list(second)) == STEPS - 1
    assert shuffles.call_count == 1


def count_collectives_on_resume(rank, make_sampler, before_saving):
    """Resume a loader, and count its sampler's collective calls.

    Return the totals after load_state_dict and after the first batch of the next epoch.
    """
    calls = []
    with mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(rank, WORLD)):
        first = DataLoader(range(ROWS), BATCH, sampler=make_sampler(rank, lambda _: None))
        before_saving(first)
        second = DataLoader(range(ROWS), BATCH, sampler=make_sampler(rank, calls.append))
        second.load_state_dict(first.state_dict())
        at_load = len(calls)
        second.sampler.set_epoch(1)
        next(iter(second))
    return at_load, len(calls)


class UnevenSampler(CurriculumSampler):
    """A sampler that yields one extra batch on rank 1."""

    def __len__(self):
        return ROWS // WORLD + BATCH * self.rank

    def __iter__(self):
        yield from self.order() + [0] * BATCH * self.rank


def break_then_update_scores(loader):
    list(itertools.islice(loader, STEPS))
    loader.sampler.scores[0] += loader.sampler.rank == 0


def update_scores_before_first_batch(loader):
    iter(loader)
    loader.sampler.scores[0] += loader.sampler.rank == 0


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize(
    "kind, before_saving",
    [(UnevenSampler, break_then_update_scores), (CurriculumSampler, update_scores_before_first_batch)],
)
def test_collective_counts_match_at_epoch_boundaries(kind, before_saving):
    assert count_collectives_on_resume(0, kind, before_saving) == count_collectives_on_resume(1, kind, before_saving)


class StatelessSampler:
    """A sampler that shuffles with a global RNG on rank 0, which then needs a second replay outside the main thread."""

    def __init__(self, rank, share):
        self.rank, self.share, self.epoch = rank, share, 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __iter__(self):
        self.share(None)
        yield from range(ROWS) if self.rank else random.sample(range(ROWS), ROWS)


@pytest.mark.filterwarnings("ignore")
def test_collective_counts_match_outside_main_thread():
    with ThreadPoolExecutor(1) as thread:
        first, second = (
            thread.submit(
                count_collectives_on_resume, rank, StatelessSampler, lambda loader: next(iter(loader))
            ).result()
            for rank in range(WORLD)
        )
    assert first == second == (0, 3)
