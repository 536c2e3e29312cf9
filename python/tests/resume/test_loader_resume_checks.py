"""A Loader refuses a resume that would lose or repeat rows, and resumes exactly after a peek."""

import json
import pickle
import warnings
from functools import partial
from itertools import islice

import pytest

torch = pytest.importorskip("torch")
from augmented_rows import ByEpoch
from shardfeed import AllRanks, Loader, ResumeWarning, Stream, consumed

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

ROWS = [{"id": row} for row in range(24)]
KINDS = {
    "files": lambda path: Loader(path, 4),
    "list": lambda path: Loader(ROWS, 4, num_workers=0),
    "sampler": lambda path: Loader(ROWS, 4, sampler=ByEpoch(24), num_workers=0),
    "stream": lambda path: Loader(Stream(path, length=24), 4),
}


@pytest.fixture
def path(tmp_path):
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    return tmp_path / "rows.jsonl"


@pytest.fixture(params=KINDS)
def make(request, path):
    return partial(KINDS[request.param], path)


def ids(batches):
    return [batch["id"].tolist() for batch in batches]


def run_epochs(loader, first, end):
    batches = []
    for epoch in range(first, end):
        loader.set_epoch(epoch)
        batches += ids(loader)
    return batches


def save_inside_loop(loader, epoch, steps, **options):
    loader.set_epoch(epoch)
    for step, _ in enumerate(loader, 1):
        if step == steps:
            return json.loads(json.dumps(loader.state_dict(**options)))


def restored(make, state):
    loader = make()
    loader.load_state_dict(state)
    return loader


@pytest.mark.parametrize("epoch, effect", [(0, "repeated"), (2, "lost")])
def test_set_epoch_that_contradicts_the_state_is_refused(make, epoch, effect):
    state = save_inside_loop(make(), 1, 2)
    loader = restored(make, state)
    assert loader.state_dict() == state
    with pytest.raises(ValueError, match=rf"saved in epoch 1, but set_epoch\({epoch}\).* would be {effect}"):
        run_epochs(loader, epoch, 3)
    assert run_epochs(loader, state["epoch"], 3) == run_epochs(make(), 1, 3)[2:]
    on_purpose = restored(make, {**state, "epoch": epoch, "batch": 0})
    assert run_epochs(on_purpose, epoch, 3) == run_epochs(make(), epoch, 3)


def test_contradiction_can_be_accepted(make, monkeypatch):
    loader = restored(make, save_inside_loop(make(), 1, 2))
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "accept")
    with pytest.warns(ResumeWarning, match="would be lost"):
        assert run_epochs(loader, 2, 3) == run_epochs(make(), 2, 3)


def test_finished_epoch_is_not_repeated(make):
    saving = make()
    run_epochs(saving, 0, 2)
    with pytest.raises(ValueError, match="would be repeated"):
        run_epochs(restored(make, saving.state_dict()), 1, 3)


def test_sampler_that_restarts_at_epoch_zero_is_refused(path):
    make = partial(KINDS["sampler"], path)
    saving = make()
    run_epochs(saving, 0, 2)
    loader = restored(make, saving.state_dict())
    loader.sampler.set_epoch(0)
    with pytest.raises(ValueError, match="sampler is at epoch 0, but it had reached epoch 1"):
        next(iter(loader))
    loader.sampler.set_epoch(2)
    assert ids(loader) == run_epochs(make(), 2, 3)


def test_later_epoch_is_accepted_if_the_saved_one_was_finished_or_left(make):
    left = make()
    ids(islice(left, 2))
    states = left.state_dict(), save_inside_loop(make(), 0, 6), save_inside_loop(make(), 0, 2, end_epoch=True)
    for state in states:
        assert run_epochs(restored(make, state), 1, 2) == run_epochs(make(), 1, 2)


def test_loop_has_ended_after_break_even_if_a_variable_keeps_its_iterator(make):
    loader = make()
    progress_bar = enumerate(loader, 1)
    for step, _ in progress_bar:
        if step == 2:
            inside_loop = loader.state_dict()
            break
    after_loop = loader.state_dict()
    with pytest.raises(ValueError, match="would be lost"):
        run_epochs(restored(make, inside_loop), 1, 2)
    assert run_epochs(restored(make, after_loop), 1, 2) == run_epochs(make(), 1, 2)


def test_rollback_may_omit_the_rest_of_the_epoch(make):
    loader = make()
    loader.load_state_dict(save_inside_loop(loader, 0, 2))
    assert run_epochs(loader, 1, 2) == run_epochs(make(), 1, 2)


def test_later_epoch_only_warns_after_a_skip(path):
    make = partial(KINDS["files"], path)
    loader = restored(make, save_inside_loop(make(), 0, 2))
    loader.skip(1)
    with pytest.warns(ResumeWarning, match="will not resume from the saved position"):
        assert run_epochs(loader, 1, 2) == run_epochs(make(), 1, 2)


def test_program_may_iterate_twice_in_each_epoch(make):
    saving = make()
    run_epochs(saving, 0, 1)
    ids(saving)
    state = saving.state_dict()
    assert run_epochs(restored(make, state), 1, 2) == run_epochs(saving, 1, 2)
    with pytest.raises(ValueError, match="would be repeated"):
        run_epochs(restored(make, state), 0, 2)


def test_earlier_epoch_only_warns_with_a_state_of_an_earlier_release(path):
    make = partial(KINDS["files"], path)
    # v0.12.0 saved this after set_epoch(0) and two iterations.
    state = {"epoch": 2, "batch": 0, "global_batch": 4, "order": "keyed/1(24)", "seed": 0, "tail": "pad"}
    with pytest.warns(ResumeWarning, match="saved in epoch 2, but set_epoch"):
        assert run_epochs(restored(make, state), 1, 2) == run_epochs(make(), 1, 2)
    with pytest.raises(ValueError, match="would be repeated"):
        run_epochs(restored(make, {**state, "batch": 2}), 1, 2)


def test_program_may_always_set_the_same_epoch(path):
    make = partial(KINDS["files"], path)
    loader = make()
    expected = run_epochs(loader, 0, 1)
    for _ in range(3):
        assert run_epochs(loader, 0, 1) == expected
        loader = restored(make, loader.state_dict())


def test_marks_survive_merging_and_are_ignored_by_consumed(path):
    make = partial(KINDS["files"], path)
    loader = make()
    batches = iter(loader)
    ids(islice(batches, 2))
    for state in AllRanks(loader).state_dict(), [loader.state_dict()] * 2:
        assert consumed(state)[0]["rows"] == 8
        with pytest.raises(ValueError, match="would be lost"):
            run_epochs(restored(make, state), 1, 2)


@pytest.mark.parametrize("steps", [2, 5])
@pytest.mark.parametrize("sets_epoch", [False, True])
def test_peek_after_loading_keeps_the_position(make, steps, sets_epoch):
    loader = restored(make, save_inside_loop(make(), 0, steps))
    expected = run_epochs(make(), 0, 2)[steps:]
    assert next(iter(loader))["id"].tolist() == expected[0]
    first_epoch = run_epochs(loader, 0, 1) if sets_epoch else ids(loader)
    assert first_epoch + run_epochs(loader, 1, 2) == expected


def test_peek_whose_iterator_stays_alive_keeps_the_position(make):
    loader = restored(make, save_inside_loop(make(), 0, 2))
    examples = iter(loader)
    next(examples)
    assert ids(loader) == ids(make())[2:]


def test_peek_after_loading_keeps_the_position_of_an_endless_stream(path):
    def make():
        return Loader(Stream(path), 4)

    loader = restored(make, save_inside_loop(make(), 0, 2))
    next(iter(loader))
    assert ids(islice(loader, 3)) == ids(islice(make(), 5))[2:]


@pytest.mark.parametrize("peeks_inside", [False, True])
def test_training_loop_with_one_step_left_is_no_peek(path, peeks_inside):
    def train(loader, step):
        batches = []
        while step < 9:
            for batch in loader:
                batches += ids([batch])
                step += 1
                if peeks_inside and step == 2:
                    next(iter(loader))
                if step % 3 == 0:
                    break
        return batches

    make, saved = partial(KINDS["files"], path), 1 if peeks_inside else 2
    assert train(restored(make, save_inside_loop(make(), 0, saved)), saved) == train(make(), 0)[saved:]


@pytest.mark.parametrize("earlier_steps, steps", [(0, 1), (0, 3), (1, 3), (2, 3)])
@pytest.mark.parametrize("read", [lambda loader, n: loader.epoch(0, n), lambda loader, n: loader.batches(n, 6)])
def test_state_saved_in_an_untracked_loop_is_refused(path, read, steps, earlier_steps):
    make = partial(KINDS["files"], path)
    loader = make()
    ids(islice(loader, earlier_steps))
    batches = read(loader, 0)
    ids(islice(batches, steps))
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResumeWarning)
        state = loader.state_dict()
    with pytest.raises(ValueError, match=r"saved while the program read loader.epoch\(\).*Do not load this state"):
        restored(make, state)
    assert ids(read(make(), steps)) == ids(restored(make, {**state, "batch": steps})) == ids(batches)


def test_untracked_reads_inside_a_training_loop_leave_the_state_valid(path):
    make = partial(KINDS["files"], path)
    loader = make()
    training, inspected = iter(loader), loader.epoch(3)
    ids(islice(training, 2))
    ids(loader.batches(0, 3))
    ids(islice(inspected, 3))
    assert ids(restored(make, loader.state_dict())) == ids(training)


def test_pickled_position_is_not_dropped_on_another_world_size(path, monkeypatch):
    loader = Loader(path, 4)
    ids(islice(loader, 3))
    loader = pickle.loads(pickle.dumps(loader))
    monkeypatch.setenv("RANK", "1")
    monkeypatch.setenv("WORLD_SIZE", "2")
    with pytest.raises(ValueError, match="pickled after 3 batches"):
        next(iter(loader))
    loader.load_state_dict({"epoch": 0, "batch": 0})
    assert ids(loader) == ids(Loader(path, 4))
