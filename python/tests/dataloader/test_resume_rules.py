"""Tests that trigger each rule in resume_rules.py through a DataLoader, and compare with an uninterrupted run.

The rules' three actions differ only in whether they replay an iteration that has ended, and one that has just
yielded its last batch. Each scenario therefore resumes from both kinds of checkpoint, and counts the calls to
iter(sampler) to detect a replay.
"""

import random
import warnings
from collections.abc import Callable
from typing import NamedTuple
from unittest import mock

import pytest

torch = pytest.importorskip("torch")

from torch.utils.data import BatchSampler
from warned import does_not_warn

from shardfeed import DataLoader
from shardfeed._dataloader.tracking import resume_rules, sampler_history
from shardfeed._dataloader.state.record import from_state, to_state

ROWS, BATCH, STEPS = 12, 4, 3
# One entry per call to iter(sampler). The list is global because resuming may roll back a sampler's attributes.
calls = []


def as_rank(rank, ranks=2):
    return mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(rank, ranks))


def take(batches):
    return [batch.tolist() for batch in batches]


class StatelessSampler:
    """A sampler that uses its RNG once more after the last row, as PyTorch's RandomSampler does."""

    def __init__(self, rank=0):
        self.generator = torch.Generator().manual_seed(rank)

    def __len__(self):
        return ROWS

    def __iter__(self):
        calls.append(None)
        yield from torch.randperm(ROWS, generator=self.generator).tolist()
        torch.randperm(ROWS, generator=self.generator)


class ConstantStateSampler(StatelessSampler):
    """A sampler whose state_dict never changes."""

    def state_dict(self):
        return {"version": 1}

    def load_state_dict(self, state):
        pass


class CountingSampler:
    """A sampler that seeds its shuffle from its state, and increments its epoch after the last row."""

    step = 1

    def __init__(self, rank=0):
        self.offset = rank
        self.state = {"turn": 0, "score": 0}

    def __len__(self):
        return ROWS

    def __iter__(self):
        calls.append(None)
        yield from random.Random(str(self.state)).sample(range(2 * ROWS), 2 * ROWS)[self.offset :: 2]
        self.state = {**self.state, "turn": self.state["turn"] + self.step}

    def state_dict(self):
        return dict(self.state)

    def load_state_dict(self, state):
        self.state = dict(state)


class EarlyCountingSampler(CountingSampler):
    """A sampler that increments its epoch before the first row."""

    step = 0

    def __iter__(self):
        self.state = {**self.state, "turn": self.state["turn"] + 1}
        return super().__iter__()


class SetEpochOnlySampler(CountingSampler):
    """A sampler that has set_epoch, but no epoch attribute."""

    step = 0

    def set_epoch(self, epoch):
        self.state = {**self.state, "turn": epoch}


class EpochSampler(StatelessSampler):
    """A sampler that seeds its shuffle from self.epoch. Its state is the number of rows yielded in this epoch."""

    def __init__(self, rank=0):
        self.offset = rank
        self.epoch = self.yielded = 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __iter__(self):
        calls.append(None)
        self.yielded = 0
        for row in random.Random(self.epoch).sample(range(2 * ROWS), 2 * ROWS)[self.offset :: 2]:
            self.yielded += 1
            yield row

    def state_dict(self):
        return {"yielded": self.yielded}

    def load_state_dict(self, state):
        self.yielded = state["yielded"]


def to_v050_state(state):
    """Convert a loader state to the v0.5.0 format, which omits the samplers' latest states."""
    record = from_state(state)
    record.sampler_states = record.sampler_states._replace(latest=None)
    return to_state(record)


def do_nothing(sampler, saved=None):
    pass


def load_sampler(sampler, saved):
    sampler.load_state_dict(saved)


def set_later_epoch(sampler, saved):
    sampler.set_epoch(2)


def use_another_seed(sampler, saved):
    sampler.state = {"turn": 0, "score": 99}


def report_score(sampler):
    sampler.state = {**sampler.state, "score": sampler.state["score"] + 1}


ALWAYS, UNLESS_ENDED, NEVER = {"last batch", "ended"}, {"last batch"}, set()


class Scenario(NamedTuple):
    """A program that saves a checkpoint at the end of epoch 1, and resumes from it."""

    kind: type
    replays: set  # the kinds of checkpoint for which the first iteration after loading replays the saved epoch
    before_load: Callable = do_nothing  # called with the new sampler and the saved sampler's state_dict
    before_epoch: Callable = do_nothing  # called with the sampler before epoch 2, in both runs
    is_old: bool = False  # whether v0.5.0 saved the state
    rank: int = 0  # the rank that loads rank 0's state
    warning: str = ""
    repeats_from: dict = {}  # maps each checkpoint that resumes inexactly to the epoch that is repeated


SCENARIOS = {
    "no states": Scenario(StatelessSampler, UNLESS_ENDED),
    "finished by the load": Scenario(CountingSampler, NEVER),
    "loaded by the program": Scenario(CountingSampler, ALWAYS, before_load=load_sampler),
    "already in the saved state": Scenario(ConstantStateSampler, UNLESS_ENDED),
    "changed after the load finished it": Scenario(CountingSampler, NEVER, before_epoch=report_score),
    "changed from the saved state": Scenario(
        EarlyCountingSampler, NEVER, before_load=load_sampler, before_epoch=report_score
    ),
    "changed, with only a checksum": Scenario(SetEpochOnlySampler, NEVER, is_old=True),
    "another rank's, and changed": Scenario(SetEpochOnlySampler, NEVER, rank=1, warning="saved by rank 0 of 2"),
    "another rank's, with a hidden epoch": Scenario(
        EarlyCountingSampler,
        UNLESS_ENDED,
        rank=1,
        warning="saved by rank 0 of 2",
        repeats_from={"last batch": 1, "ended": 0},
    ),
    "another rank's, with its latest state": Scenario(EpochSampler, ALWAYS, rank=1),
    "another rank's": Scenario(EpochSampler, UNLESS_ENDED, is_old=True, rank=1),
    "shows its epoch": Scenario(EpochSampler, ALWAYS, is_old=True),
    "new sampler": Scenario(CountingSampler, ALWAYS, is_old=True),
    "counts by itself": Scenario(EarlyCountingSampler, ALWAYS, before_load=use_another_seed, is_old=True),
    "unknown state": Scenario(
        SetEpochOnlySampler, NEVER, before_load=set_later_epoch, warning="neither the saved state nor its initial state"
    ),
}


def make_loader(sampler):
    return DataLoader(range(2 * ROWS), BATCH, sampler=sampler)


def begin_epoch(scenario, sampler, epoch):
    if hasattr(sampler, "set_epoch"):
        sampler.set_epoch(epoch)
    if epoch == 2:
        scenario.before_epoch(sampler)


def run_uninterrupted(scenario, rank):
    """Run four epochs, and return their batches and the checkpoints saved during epoch 1.

    The checkpoints are (loader state, sampler state) pairs, keyed by "mid-epoch", "last batch" and "ended".
    """
    sampler = scenario.kind(rank)
    loader, epochs, checkpoints = make_loader(sampler), [], {}

    def save(name):
        if epoch == 1:
            state = loader.state_dict()
            checkpoints[name] = (
                to_v050_state(state) if scenario.is_old else state,
                getattr(sampler, "state_dict", dict)(),
            )

    for epoch in range(4):
        begin_epoch(scenario, sampler, epoch)
        epochs.append([])
        for batch in loader:
            epochs[-1].append(batch.tolist())
            save("last batch" if len(epochs[-1]) == STEPS else "mid-epoch")
        save("ended")
    return epochs, checkpoints


@pytest.fixture
def rules(monkeypatch):
    """Return a list that records the name of each rule that resume_rules.rule_for selects."""
    names = []

    def spy(facts):
        rule = resume_rules.rule_for(facts)
        names.append(rule.name)
        return rule

    monkeypatch.setattr(sampler_history, "rule_for", spy)
    return names


def test_each_rule_has_a_scenario():
    assert [rule.name for rule in resume_rules.RULES] == ["mid-epoch", *SCENARIOS]


@pytest.mark.parametrize("kind", [StatelessSampler, CountingSampler, EpochSampler])
def test_mid_epoch_checkpoint_resumes_exactly(kind, rules):
    expected, checkpoints = run_uninterrupted(Scenario(kind, ALWAYS), 0)
    loader = make_loader(kind())
    with does_not_warn():
        loader.load_state_dict(checkpoints["mid-epoch"][0])
        assert take(loader) == expected[1][STEPS - 1 :]
    assert rules == ["mid-epoch"]


@pytest.mark.parametrize("checkpoint", ["last batch", "ended"])
@pytest.mark.parametrize("name", SCENARIOS)
def test_epoch_end_checkpoint_follows_expected_rule(name, checkpoint, rules, monkeypatch):
    scenario = SCENARIOS[name]
    if scenario.repeats_from:  # by default, this resume raises an error
        monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "accept")
    ranks = scenario.rank + 1
    with as_rank(0, ranks):
        state, sampler_state = run_uninterrupted(scenario, 0)[1][checkpoint]
    # Disable the extra iter(sampler) calls that keep ranks in lockstep, because they would hide whether a replay
    # happened. The tests below cover those calls.
    with (
        as_rank(scenario.rank, ranks),
        mock.patch("shardfeed._dataloader.map_style.lockstep.max_calls_per_stage", return_value={}),
    ):
        expected, _ = run_uninterrupted(scenario, scenario.rank)
        sampler = scenario.kind(scenario.rank)
        loader = make_loader(sampler)
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            scenario.before_load(sampler, sampler_state)
            loader.load_state_dict(state)
            begin_epoch(scenario, sampler, 2)
            calls.clear()
            got = [take(loader)]
            has_replayed = len(calls) > 1
            begin_epoch(scenario, sampler, 3)
            got.append(take(loader))
    assert rules == [name]
    first = scenario.repeats_from.get(checkpoint, 2)
    assert got == expected[first : first + 2]
    assert has_replayed == (checkpoint in scenario.replays)
    messages = [str(each.message) for each in caught]
    assert scenario.warning in messages[0] if scenario.warning else messages == []


def count_iter_calls_on_resume(loader, state):
    """Load state, run one epoch, and return the number of calls to iter(sampler)."""
    calls.clear()
    loader.load_state_dict(state)
    take(loader)
    return len(calls)


def state_after_one_batch(sampler, learns=False):
    loader = make_loader(sampler)
    next(iter(loader))
    if learns:
        report_score(sampler)
    return loader.state_dict()


@pytest.mark.filterwarnings("ignore:.*(checkpoint lacks the training loop|does not include the sampler)")
@pytest.mark.parametrize(
    "kind, is_old, expected",
    [
        (StatelessSampler, False, 1),
        (CountingSampler, True, 1 + 2),
        (CountingSampler, False, 2 * (1 + 2 + 2 + 2 + 1)),
    ],  # the factor 2 is for load_state_dict and iter(loader)
    ids=["no states", "no latest state", "latest state"],
)
def test_iter_call_count_with_same_world_size(kind, is_old, expected):
    for rank in range(2):
        with as_rank(rank):
            state = state_after_one_batch(kind(rank), learns=kind is CountingSampler and rank == 0)
            assert (
                count_iter_calls_on_resume(make_loader(kind(rank)), to_v050_state(state) if is_old else state)
                == expected
            ), f"rank {rank}"


@pytest.mark.filterwarnings("ignore:The state was saved at the end of epoch 0")
def test_iter_call_count_for_stateful_sampler_and_new_world_size():
    with as_rank(0, 3):
        loader = make_loader(EpochSampler())
        take(loader)
        state = loader.state_dict()
    for rank in range(2):
        with as_rank(rank):
            # One call replays in load_state_dict, one replays in iter(loader), and one starts the next epoch.
            assert count_iter_calls_on_resume(make_loader(EpochSampler(rank)), state) == 1 + 1 + 1, f"rank {rank}"


def test_iter_call_count_after_accelerate_reshards():
    """After the world size changes, every rank calls iter(sampler) twice under Accelerate's BatchSamplerShard.

    The counts must match because Accelerate can shard any sampler, including one that uses collectives.
    """
    shard = pytest.importorskip("accelerate.data_loader").BatchSamplerShard

    class InOrder(StatelessSampler):
        def __iter__(self):
            calls.append(None)
            return iter(range(2 * ROWS))

        def __len__(self):
            return 2 * ROWS

    with as_rank(0, 1):
        loader = DataLoader(range(2 * ROWS), 2 * BATCH, sampler=InOrder())
        next(iter(loader))
        state = loader.state_dict()
    for rank in range(2):
        with as_rank(rank):
            loader = DataLoader(range(2 * ROWS), batch_sampler=shard(BatchSampler(InOrder(), BATCH, False), 2, rank))
            # One call computes the global order, and one replays the epoch.
            assert count_iter_calls_on_resume(loader, state) == 1 + 1, f"rank {rank}"
