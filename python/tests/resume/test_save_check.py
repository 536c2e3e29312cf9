"""Tests of end_epoch=True, and of the warnings for a saved state that would not resume as training continued."""

import itertools
import warnings

import pytest

torch = pytest.importorskip("torch")
import shardfeed
from augmented_rows import ByEpoch, Rows, as_rank, to_lists
from shardfeed import AllRanks, DataLoader, Loader, ResumeWarning
from torch.utils import data
from warned import does_not_warn, warns_once

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
both_loaders = pytest.mark.parametrize("cls", [DataLoader, Loader])


def shuffled_loader(cls, batches=6, seed=1, **options):
    seeding = dict(seed=seed) if cls is Loader else dict(generator=torch.Generator().manual_seed(seed))
    return cls(Rows(2 * batches), 2, shuffle=True, **{"num_workers": 0, **seeding, **options})


def take(batches, count):
    return to_lists(itertools.islice(batches, count))


def load_state(loader, state):
    loader.load_state_dict(state)
    return loader


@both_loaders
@pytest.mark.parametrize("options", [{}, dict(num_workers=1, persistent_workers=True)], ids=["", "persistent"])
def test_abandoned_iteration_warns_once_despite_repeated_saves(cls, options):
    with shuffled_loader(cls, **options) as loader, warns_once("left unfinished", "batches(", "end_epoch=True"):
        for _ in range(3):
            for _ in itertools.islice(loader, 3):
                loader.state_dict()


@both_loaders
def test_saving_after_peek_between_epochs_warns(cls):
    loader = shuffled_loader(cls)
    list(loader)
    next(iter(loader))
    loader.state_dict()
    next(iter(loader))  # a second peek does not show that the saved iteration was abandoned
    with pytest.warns(ResumeWarning, match="left unfinished"):
        take(loader, 2)


@both_loaders
@pytest.mark.parametrize("steps, keeps_peek", [(1, False), (3, True)])
def test_continuing_older_iterator_after_save_warns(cls, steps, keeps_peek):
    loader = shuffled_loader(cls)
    training = iter(loader)
    take(training, steps)
    peek = iter(loader)
    next(peek)
    if not keeps_peek:
        del peek
    loader.state_dict()
    with warns_once("another iterator", "batches(", "end_epoch=True"):
        next(training)


@both_loaders
def test_zipping_loader_with_itself_warns(cls):
    loader = shuffled_loader(cls)
    with warns_once("another iterator"):
        for _ in zip(loader, loader):
            loader.state_dict()


@both_loaders
def test_continuing_saved_iteration_does_not_warn(cls):
    loader = shuffled_loader(cls)
    for step, _ in enumerate(loader):
        if step:
            next(iter(loader))
        state = loader.state_dict()
        list(loader)  # evaluate on the training data
    take(loader, 2)
    state = loader.state_dict()
    assert len(list(load_state(loader, state))) == 4  # roll back to the saved state


def test_advancing_sampler_epoch_warns_only_on_resume():
    loader = DataLoader(Rows(12), 2, sampler=data.DistributedSampler(range(12), 1, 0))
    take(loader, 3)
    marked, unmarked = loader.state_dict(end_epoch=True), loader.state_dict()
    loader.sampler.set_epoch(1)
    wanted = to_lists(loader)
    load_state(loader, marked).sampler.set_epoch(1)
    assert to_lists(loader) == wanted
    load_state(loader, unmarked).sampler.set_epoch(1)
    with warns_once("end_epoch=True"):
        assert to_lists(loader) == wanted


@both_loaders
@pytest.mark.parametrize("lengths", [(4, 4), (4, 6), (6, 4)])
def test_end_epoch_resumes_zipped_loaders_exactly(cls, lengths):
    def make():
        return [shuffled_loader(cls, length, seed) for seed, length in enumerate(lengths)]

    loaders = make()
    list(zip(*loaders))
    states = [AllRanks(loader).state_dict(end_epoch=True) for loader in loaders]
    assert states[0].keys() == make()[0].state_dict().keys()
    assert list(map(to_lists, zip(*map(load_state, make(), states)))) == list(map(to_lists, zip(*loaders)))


@both_loaders
def test_end_epoch_has_no_effect_between_epochs(cls):
    loader = shuffled_loader(cls)
    assert loader.state_dict(end_epoch=True) == loader.state_dict()
    iterator = iter(loader)
    assert loader.state_dict(end_epoch=True) == loader.state_dict()
    list(iterator)
    assert loader.state_dict(end_epoch=True) == loader.state_dict()


@both_loaders
def test_end_epoch_applies_to_a_loaded_state(cls):
    loader = shuffled_loader(cls)
    take(loader, 2)
    restarted = load_state(shuffled_loader(cls), loader.state_dict())
    assert restarted.state_dict(end_epoch=True) == loader.state_dict(end_epoch=True)
    assert len(list(restarted)) == 4


@both_loaders
@pytest.mark.parametrize("saves_again", [False, True])
def test_continuing_epoch_after_end_epoch_warns(cls, saves_again):
    loader = shuffled_loader(cls)
    iterator = iter(loader)
    take(iterator, 2)
    loader.state_dict(end_epoch=True)
    next(iterator)  # a loop may fetch this batch and discard it
    if saves_again:
        loader.state_dict(end_epoch=True)
    with warns_once("continued with the same epoch"):
        next(iterator)


def test_end_epoch_supports_only_finite_streams(tmp_path):
    (tmp_path / "rows.jsonl").write_text("".join(f'{{"id": {row}}}\n' for row in range(99)))

    def make(length):
        return Loader(shardfeed.Stream(str(tmp_path), length=length), 2, collate_fn=lambda batch: batch["id"])

    with make(12) as loader, make(12) as other:
        take(loader, 2)
        assert to_lists(load_state(other, loader.state_dict(end_epoch=True))) == to_lists(loader)
    with make(None) as loader, make(None) as other:
        take(loader, 2)
        assert take(itertools.cycle(load_state(other, loader.state_dict())), 3) == take(loader, 3)
        with pytest.raises(ValueError, match="endless Stream"):
            loader.state_dict(end_epoch=True)


@both_loaders
def test_equal_length_zip_warns_if_saved_after_epoch(cls):
    first, second = shuffled_loader(cls), shuffled_loader(Loader)
    list(zip(first, second))
    first.state_dict()
    with warns_once("left unfinished"):
        second.state_dict()


def test_equal_length_zip_warns_if_saved_at_last_batch():
    first, second = shuffled_loader(Loader), shuffled_loader(Loader)
    for _ in zip(first, second):
        second.state_dict()
    with warns_once("left unfinished"):
        list(zip(first, second))


@pytest.mark.parametrize("end_epoch", [False, True])
@pytest.mark.parametrize("saves", ["before a break", "after a break", "without a break"])
def test_save_at_last_batch_warns_iff_next_shuffle_differs(saves, end_epoch):
    def make():
        generator = torch.Generator().manual_seed(1)
        sampler = data.RandomSampler(range(12), replacement, samples, generator)
        return DataLoader(range(12), size, sampler=sampler, generator=generator, drop_last=drop_last)

    outcomes = set()
    for replacement, samples, size, drop_last in itertools.product(
        [False, True], [10, 12, 34, 64], [2, 5], [False, True]
    ):
        loader = make()
        for step, _ in enumerate(loader, 1):
            if step == len(loader):
                state = loader.state_dict(end_epoch=end_epoch)
                if saves != "without a break":
                    break
        if saves == "after a break":
            state = loader.state_dict(end_epoch=end_epoch)
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", ResumeWarning)
            wanted = [batch.tolist() for batch in loader]
        differs = [batch.tolist() for batch in load_state(make(), state)] != wanted
        assert bool(caught) == differs, (replacement, samples, size, drop_last)
        outcomes.add(differs)
    is_always_exact = saves == "without a break" or (saves == "after a break" and end_epoch)
    assert outcomes == ({False} if is_always_exact else {False, True})


@pytest.mark.parametrize(
    "options", [{}, dict(generator=None), dict(num_workers=1)], ids=["reseeded", "global", "worker"]
)
def test_break_at_last_batch_does_not_warn_if_resume_is_exact(options):
    def next_epoch(loader):
        (torch if options else loader.generator).manual_seed(5)
        return to_lists(loader)

    def start():
        torch.manual_seed(0)
        return shuffled_loader(DataLoader, **options)

    loader = start()
    take(loader, 6)
    state = loader.state_dict()
    assert next_epoch(loader) == next_epoch(load_state(start(), state))


def test_live_iterator_at_last_batch_warns_with_sampler_subclass():
    sampler = type("Subclass", (data.RandomSampler,), {})(range(12), generator=torch.Generator())
    loader = DataLoader(Rows(12), 2, sampler=sampler)
    kept = iter(loader)
    take(kept, 6)
    loader.state_dict(end_epoch=True)
    kept = iter(loader)
    with warns_once("last batch", "delete any variable"):
        list(kept)


def test_state_saved_after_peek_at_loaded_state_warns():
    loader = shuffled_loader(DataLoader)
    take(loader, 2)
    other = load_state(shuffled_loader(DataLoader), loader.state_dict())
    take(other, 1)
    other.state_dict()  # counts the peeked batch, which the loop below receives again
    with warns_once("left unfinished"):
        assert len(list(other)) == 4


@both_loaders
def test_single_step_before_end_epoch_is_not_treated_as_peek(cls):
    loader = shuffled_loader(cls)
    take(loader, 2)
    other = load_state(shuffled_loader(cls), loader.state_dict())
    take(other, 1)
    state = other.state_dict(end_epoch=True)
    assert to_lists(other) == to_lists(load_state(shuffled_loader(cls), state))


def test_equal_length_zip_with_set_epoch_resumes_exactly():
    def epoch(number, loaders):
        for loader in loaders:
            loader.set_epoch(number)
        return list(map(to_lists, zip(*loaders)))

    loaders = shuffled_loader(Loader), shuffled_loader(Loader)
    epoch(0, loaders)
    assert epoch(1, [load_state(shuffled_loader(Loader), each.state_dict()) for each in loaders]) == epoch(1, loaders)


def test_state_at_last_batch_resumes_with_empty_iteration():
    loader = shuffled_loader(Loader)
    take(loader, 6)
    other = load_state(shuffled_loader(Loader), loader.state_dict())
    assert to_lists(other) == []
    assert to_lists(other) == to_lists(loader)


@both_loaders
def test_itertools_cycle_over_rest_of_epoch_raises(cls):
    loader = shuffled_loader(cls)
    batches = itertools.chain.from_iterable(itertools.repeat(loader))
    take(batches, 4)
    other = load_state(shuffled_loader(cls), loader.state_dict())
    with pytest.raises(ValueError, match=r"Replace it with itertools.chain.from_iterable\(itertools.repeat"):
        take(itertools.cycle(other), 9)
    assert take(itertools.chain.from_iterable(itertools.repeat(other)), 9) == take(batches, 9)


@both_loaders
def test_itertools_cycle_over_whole_epoch_warns(cls, monkeypatch):
    loader = shuffled_loader(cls)
    list(loader)
    other = load_state(shuffled_loader(cls), loader.state_dict())
    with warns_once("itertools.cycle", "batches("):
        take(itertools.cycle(other), 9)
    monkeypatch.delattr("gc.get_objects")  # the heap is scanned only once
    take(itertools.cycle(other), 9)


def test_strict_mode_ignores_warning_filters(monkeypatch):
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "1")
    warnings.simplefilter("ignore")
    loader = shuffled_loader(DataLoader)
    take(loader, 2)
    loader.state_dict()
    with pytest.raises(ResumeWarning, match="left unfinished"):
        list(loader)


def rank_0_state_at_last_batch(make):
    loader = make(0)
    take(loader, 4)
    return loader.state_dict()


def test_rank_0_state_keeps_ranks_in_sync_with_random_sampler():
    def make(rank):
        sampler = data.SubsetRandomSampler(range(rank, 16, 2))
        return Loader(Rows(16), 2, sampler=sampler, rank=rank, world_size=2, num_workers=0)

    torch.manual_seed(0)
    state = rank_0_state_at_last_batch(make)
    with warns_once("Rank 1 has loaded the state that rank 0 saved", "AllRanks"):
        for rank in range(2):
            with as_rank(rank, 2):
                loader = load_state(make(rank), state)
                loader.set_epoch(state["epoch"])
                assert to_lists(loader) == []


def test_rank_0_state_keeps_ranks_in_sync_without_process_group():
    def make(rank):
        sampler = data.DistributedSampler(range(16), 2, rank)
        return Loader(Rows(16), 2, sampler=sampler, rank=rank, world_size=2, num_workers=0)

    state = rank_0_state_at_last_batch(make)
    assert [to_lists(load_state(make(rank), state)) for rank in range(2)] == [[], []]


@pytest.mark.parametrize("workers", [0, 1])
def test_iterator_created_before_load_does_not_affect_shuffles(workers):
    def start():
        torch.manual_seed(0)
        loader = DataLoader(Rows(12), 2, shuffle=True, num_workers=workers)
        return loader, itertools.chain(iter(loader), loader, loader, loader)

    loader, batches = start()
    take(batches, 8)
    state = loader.state_dict()
    wanted = take(batches, 16)
    loader, batches = start()
    loader.load_state_dict(state)
    assert take(batches, 16) == wanted


def test_abandoned_iteration_warns_if_sampler_epoch_is_unchanged():
    loader = DataLoader(Rows(12), 2, sampler=ByEpoch(12))
    take(loader, 3)
    loader.state_dict()
    with warns_once("left unfinished"):
        list(loader)


@pytest.mark.parametrize("next_epoch", [0, 1])
def test_zipped_loaders_warn_unless_sampler_epoch_advances(next_epoch):
    loaders = [Loader(Rows(8), 2, sampler=ByEpoch(8), num_workers=0) for _ in range(2)]
    list(zip(*loaders))
    for loader in loaders:
        loader.state_dict()
        loader.sampler.set_epoch(next_epoch)
    with does_not_warn() if next_epoch else warns_once("left unfinished"):
        list(zip(*loaders))


@both_loaders
def test_rewinding_to_epoch_start_does_not_warn(cls):
    iterator = iter(loader := shuffled_loader(cls))
    first = take(iterator, 1)
    other = load_state(shuffled_loader(cls), loader.state_dict(back=1))
    assert first + to_lists(iterator) == to_lists(other)


def test_rank_0_state_warns_on_rank_1_with_custom_sampler():
    def make(rank):
        return Loader(Rows(16), 2, sampler=ByEpoch(16, rank, 2), rank=rank, world_size=2, num_workers=0)

    with warns_once("Rank 1 has loaded the state that rank 0 saved"):
        load_state(make(1), rank_0_state_at_last_batch(make))


def test_iterator_finished_key_is_equivalent_to_end_epoch():
    loader = shuffled_loader(DataLoader)
    take(loader, 2)
    other = load_state(shuffled_loader(DataLoader), {**loader.state_dict(), "_iterator_finished": True})
    assert other.state_dict() == loader.state_dict(end_epoch=True)
    assert to_lists(other) == to_lists(loader)


@both_loaders
@pytest.mark.parametrize("wrap", [enumerate, zip, lambda loader: (batch for batch in loader)])
def test_itertools_cycle_is_detected_through_wrappers(cls, wrap):
    loader = shuffled_loader(cls)
    take(loader, 2)
    state = loader.state_dict()
    with pytest.raises(ValueError, match="itertools.cycle"):
        next(itertools.cycle(wrap(load_state(shuffled_loader(cls), state))))
    with does_not_warn():
        next(zip(itertools.cycle(wrap(range(3))), wrap(load_state(shuffled_loader(cls), state))))


@both_loaders
def test_no_grad_evaluation_after_save_does_not_warn(cls):
    loader = shuffled_loader(cls)
    take(loader, 2)
    loader.state_dict()
    with does_not_warn(), torch.no_grad():
        list(loader)
    with warns_once("left unfinished"):
        list(loader)


def test_strict_mode_reports_truncated_epoch_before_resume(monkeypatch):
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "1")
    loader = DataLoader(range(12), 2, sampler=torch.utils.data.DistributedSampler(range(12), 1, 0))
    take(loader, 3)
    loader.state_dict()
    loader.sampler.set_epoch(1)
    with pytest.raises(ResumeWarning, match="end_epoch=True"):
        list(loader)
