"""Property tests: a randomly generated training loop must resume with the batches of an uninterrupted run."""

import collections
import warnings

import pytest

pytest.importorskip("torch")
from augmented_rows import as_rank, rows_of
from random_seeds import seeds
from shardfeed import DataLoader, Loader, ResumeWarning
from training_loops import EPOCH_STEPS, Habits, WithBatches, WithStates, train

pytestmark = pytest.mark.parametrize("cls", [DataLoader, Loader])


@pytest.mark.filterwarnings("ignore:No sampler divides", "error::shardfeed.ResumeWarning")
def test_every_loop_with_batches_resumes_exactly(cls):
    for habits in map(Habits.draw, seeds("SHARDFEED_TEST_LOOPS", "0:60")):
        with as_rank(habits.ranks - 1, habits.ranks):
            assert train(WithBatches, habits, cls, habits.save_steps()) == train(WithBatches, habits, cls, []), habits


def rows_by_epoch(habits, log):
    """Summarize the rows of each epoch, ignoring how the epochs after the first checkpoint were shuffled.

    An epoch that began before that checkpoint is represented by its sorted rows, and a later epoch by its number
    of distinct rows.
    """
    epochs = [len(log)]
    for source, batches in enumerate(zip(*log)):
        steps = habits.lengths()[1] if source and habits.second == "endless" else EPOCH_STEPS
        for start in range(0, len(batches), steps):
            rows = rows_of(batches[start : start + steps])
            if start < habits.save_steps()[0] or habits.sampler == "sequential":
                epochs.append(sorted(rows))
            else:
                epochs.append(len(rows) if habits.sampler == "weighted" else len(set(rows)))
    return epochs


def outcome_with_states(habits, cls):
    wanted = train(WithStates, habits, cls, [])
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            got = train(WithStates, habits, cls, habits.save_steps())
        except ValueError:
            return "raised"
    messages = [str(each.message) for each in caught if issubclass(each.category, ResumeWarning)]
    if got == wanted:
        # Only warnings from the saved-state check count as false alarms. They all recommend batches().
        return "false alarm" if any("batches(" in message for message in messages) else "exact"
    if messages:
        return "warned"
    return "reshuffled" if rows_by_epoch(habits, got) == rows_by_epoch(habits, wanted) else "silently wrong rows"


def test_loops_with_states_resume_exactly_or_warn(cls):
    programs = list(map(Habits.draw, seeds("SHARDFEED_TEST_LOOPS", "0:200")))
    outcomes = collections.defaultdict(list)
    for habits in programs:
        with as_rank(habits.ranks - 1, habits.ranks):
            outcomes[outcome_with_states(habits, cls)].append(habits)
    print({outcome: len(each) for outcome, each in outcomes.items()})
    assert len(outcomes["silently wrong rows"]) <= 0.01 * len(programs), outcomes["silently wrong rows"]
    assert len(outcomes["false alarm"]) <= 0.01 * len(programs), outcomes["false alarm"]
    assert len(outcomes["exact"]) >= 0.8 * len(programs)
