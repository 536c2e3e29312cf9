"""Property tests: a randomly generated training loop must resume with the batches of an uninterrupted run."""

import collections
import warnings

import pytest

pytest.importorskip("torch")
from augmented_rows import as_rank, row_indices
from random_seeds import seeds
from shardfeed import DataLoader, Loader, ResumeWarning
from training_loops import EPOCH_STEPS, LoopConfig, BatchesProgram, StateDictProgram, train

pytestmark = pytest.mark.parametrize("cls", [DataLoader, Loader])


@pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")
def test_every_loop_with_batches_resumes_exactly(cls):
    for config in map(LoopConfig.from_seed, seeds("SHARDFEED_TEST_LOOPS", "0:60")):
        with as_rank(config.ranks - 1, config.ranks):
            assert train(BatchesProgram, config, cls, config.save_steps()) == train(BatchesProgram, config, cls, []), (
                config
            )


def summarize_epochs(config, log):
    """Summarize the rows of each epoch, ignoring how the epochs after the first checkpoint were shuffled.

    An epoch that began before that checkpoint is represented by its sorted rows, and a later epoch by its number
    of distinct rows.
    """
    epochs = [len(log)]
    for source, batches in enumerate(zip(*log)):
        steps = config.lengths()[1] if source and config.second == "endless" else EPOCH_STEPS
        for start in range(0, len(batches), steps):
            rows = row_indices(batches[start : start + steps])
            if start < config.save_steps()[0] or config.sampler == "sequential":
                epochs.append(sorted(rows))
            else:
                epochs.append(len(rows) if config.sampler == "weighted" else len(set(rows)))
    return epochs


def classify_resume(config, cls):
    wanted = train(StateDictProgram, config, cls, [])
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            got = train(StateDictProgram, config, cls, config.save_steps())
        except ValueError:
            return "raised"
    messages = [str(each.message) for each in caught if issubclass(each.category, ResumeWarning)]
    if got == wanted:
        # Only warnings from the saved-state check count as false alarms. They all recommend batches().
        return "false alarm" if any("batches(" in message for message in messages) else "exact"
    if messages:
        return "warned"
    return "reshuffled" if summarize_epochs(config, got) == summarize_epochs(config, wanted) else "silently wrong rows"


def test_loops_with_state_dict_resume_exactly_or_warn(cls):
    programs = list(map(LoopConfig.from_seed, seeds("SHARDFEED_TEST_LOOPS", "0:200")))
    outcomes = collections.defaultdict(list)
    for config in programs:
        with as_rank(config.ranks - 1, config.ranks):
            outcomes[classify_resume(config, cls)].append(config)
    print({outcome: len(each) for outcome, each in outcomes.items()})
    assert len(outcomes["silently wrong rows"]) <= 0.01 * len(programs), outcomes["silently wrong rows"]
    assert len(outcomes["false alarm"]) <= 0.01 * len(programs), outcomes["false alarm"]
    assert len(outcomes["exact"]) >= 0.8 * len(programs)
