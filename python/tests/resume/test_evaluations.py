"""Tests of loops that also evaluate on their training loader, limit their epochs, or count epochs at StopIteration.

Each program is run once without interruption, and then again from each of its checkpoints.
"""

import copy
import itertools
import random
import warnings

import numpy
import pytest

torch = pytest.importorskip("torch")
import shardfeed
from augmented_rows import seed_globals
from shardfeed import DataLoader, Loader, Stream
from torch.utils import data

ROWS, STEPS = 10, 5  # per epoch
pytestmark = pytest.mark.filterwarnings("ignore::shardfeed.ResumeWarning")


def shuffled(**options):
    return DataLoader(range(ROWS), 2, shuffle=True, generator=torch.Generator().manual_seed(0), **options)


def distributed(cls=DataLoader):
    return cls(range(ROWS), 2, sampler=data.DistributedSampler(range(ROWS), 1, 0))


LOADERS = {
    "DataLoader": shuffled,
    "DataLoader with a sampler": distributed,
    "Loader": lambda: Loader(range(ROWS), 2),
    "Loader with a sampler": lambda: distributed(Loader),
}
each_loader = pytest.mark.parametrize("new_loader", LOADERS.values(), ids=LOADERS)
each_plain_loader = pytest.mark.parametrize("new_loader", [shuffled, LOADERS["Loader"]], ids=["DataLoader", "Loader"])


class Run:
    """One start of a training program, which records its batches and its checkpoints."""

    def __init__(self, loader, checkpoint=None):
        self.loader, self.batches, self.checkpoints = loader, [], []
        self.step, self.count, self.state = checkpoint or (0, 0, None)
        if checkpoint:
            loader.load_state_dict(self.state)

    def epochs(self, stop=3, steps=STEPS):
        """Yield the remaining epochs as the manual says, and pass them to a custom sampler."""
        first = self.state["epoch"] if self.state and isinstance(self.loader, Loader) else self.step // steps
        for epoch in range(first, stop):
            if isinstance(self.loader.sampler, data.DistributedSampler):
                self.loader.sampler.set_epoch(epoch)
            yield epoch

    def train(self, batch):
        self.batches.append((batch["id"] if isinstance(batch, dict) else batch).tolist())
        self.step += 1

    def save(self, **options):
        self.checkpoints.append((self.step, self.count, copy.deepcopy(self.loader.state_dict(**options))))

    @torch.no_grad()
    def evaluate(self, limit=None):
        batches = list(itertools.islice(self.loader, limit))
        assert len(batches) == (limit or STEPS)
        return batches


def run(program, new_loader, checkpoint=None):
    seed_globals(0)
    with new_loader() as loader:
        started = Run(loader, checkpoint)
        program(started)
    return started


def check_resumes(program, new_loader, except_steps=()):
    """Check that a resume from each checkpoint trains on the remaining batches of an uninterrupted run."""
    whole = run(program, new_loader)
    assert whole.checkpoints
    for checkpoint in whole.checkpoints:
        step = checkpoint[0]
        if step not in except_steps:
            assert run(program, new_loader, checkpoint).batches == whole.batches[step:], f"after step {step}"
    return whole


def plain_loop(run):
    for _ in run.epochs():
        for batch in run.loader:
            run.train(batch)
            run.save()


def evaluation_before_each_save(limit):
    def program(run):
        for _ in run.epochs():
            for batch in run.loader:
                run.train(batch)
                run.evaluate(limit)
                run.save()

    return program


def evaluation_after_each_epoch(limit):
    def program(run):
        for _ in run.epochs():
            for batch in run.loader:
                run.train(batch)
                if run.step % STEPS:
                    run.save()
            run.evaluate(limit)
            run.save()

    return program


def evaluation_and_peek_before_a_save(run):
    for _ in run.epochs():
        for batch in run.loader:
            run.train(batch)
            if run.step % STEPS == 3:
                run.evaluate(2)
                next(iter(run.loader))
                run.save()


def evaluation_with_a_kept_iterator(run):
    kept = itertools.chain.from_iterable(itertools.repeat(run.loader))
    for _ in run.epochs(stop=1):
        for batch in run.loader:
            run.train(batch)
            if run.step > 1:
                with torch.no_grad():
                    next(kept), next(kept)
                run.save()


def save_during_an_evaluation(run):
    for _ in run.epochs(stop=1):
        for batch in run.loader:
            run.train(batch)
            if run.step == 2:
                with torch.no_grad():
                    for _ in run.loader:
                        run.save()


EVALUATIONS = {
    "estimate before each save": evaluation_before_each_save(2),
    "whole pass before each save": evaluation_before_each_save(None),
    "estimate after each epoch": evaluation_after_each_epoch(2),
    "whole pass after each epoch": evaluation_after_each_epoch(None),
    "kept iterator": evaluation_with_a_kept_iterator,
    "save during the evaluation": save_during_an_evaluation,
}


@each_loader
@pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")
@pytest.mark.parametrize("program", EVALUATIONS.values(), ids=EVALUATIONS)
def test_evaluation_is_not_the_saved_position(new_loader, program):
    whole = check_resumes(program, new_loader)
    if new_loader is not shuffled:  # there, an evaluation draws from the generator, as in PyTorch
        assert whole.batches == run(plain_loop, new_loader).batches[: len(whole.batches)]


def test_peek_after_an_evaluation_is_not_the_saved_position():
    check_resumes(evaluation_and_peek_before_a_save, shuffled)


def test_evaluation_after_each_epoch_with_persistent_workers():
    check_resumes(evaluation_after_each_epoch(2), lambda: shuffled(num_workers=1, persistent_workers=True), range(9))


@each_loader
@pytest.mark.parametrize("limit", [2, None])
def test_initial_evaluation_reads_a_whole_epoch_and_keeps_the_state(new_loader, limit):
    def program(run):
        run.evaluate(limit)
        run.evaluate(limit)
        if run.step % STEPS:
            assert run.loader.state_dict() == run.state
        plain_loop(run)

    # After one step, the loader is not known to train. After one epoch, the evaluation may belong to every epoch.
    check_resumes(program, new_loader, except_steps=[1, STEPS] if new_loader is shuffled else [1])


@each_plain_loader
def test_initial_evaluation_keeps_the_state_of_a_run_that_never_evaluated(new_loader):
    def program(run):
        with torch.no_grad():
            list(run.loader)
        plain_loop(run)

    whole = run(plain_loop, new_loader)
    assert run(program, new_loader, whole.checkpoints[6]).batches == whole.batches[7:]


@pytest.mark.parametrize("step", [2, 2 * STEPS])
def test_resumed_run_draws_the_same_global_random_numbers(step):
    """The evaluations draw noise from the global generator, which also shuffles."""
    generators = {}

    def program(run):
        run.evaluate()
        torch.set_rng_state(generators.setdefault(run.step, torch.get_rng_state()))
        for _ in run.epochs():
            for batch in run.loader:
                run.train(batch + torch.rand(()))
                if run.step % 3 == 0:
                    run.evaluate(2)
                if run.step == step and not run.state:
                    run.save()
                    generators[step] = torch.get_rng_state()

    class TorchNoise(Noise):
        def __getitem__(self, index):
            return index + torch.rand(())

    check_resumes(program, lambda: DataLoader(TorchNoise(), 2, shuffle=True))


def test_first_evaluation_after_a_resume_has_the_same_noise():
    def program(run):
        for batch in run.loader:
            run.train(batch)
            if run.step == 2:
                run.save()
            if run.step == 3:
                seed_globals(1)
                run.train(run.evaluate(1)[0])

    check_resumes(program, lambda: DataLoader(Noise(), 2))


def test_evaluation_before_each_epoch_keeps_its_random_numbers():
    def program(run):
        for _ in run.epochs():
            run.evaluate()
            for batch in run.loader:
                run.train(batch)
                if run.step > 1:
                    run.save()

    check_resumes(program, shuffled)


@each_loader
def test_final_evaluation_does_not_hide_a_preemption(new_loader):
    def program(run):
        for batch in run.loader:
            run.train(batch)
            if run.step == 3:
                break
        run.evaluate()
        run.save()

    checkpoint = run(program, new_loader).checkpoints[0]
    assert run(plain_loop, new_loader, checkpoint).batches[:2] == run(plain_loop, new_loader).batches[3:STEPS]


def test_consecutive_evaluations_of_a_loader_get_new_shuffles():
    def program(run):
        list(run.loader)
        assert len({str(run.evaluate()) for _ in range(3)}) == 3
        assert run.loader.state_dict()["epoch"] == 1

    run(program, LOADERS["Loader"])


@pytest.mark.parametrize("length", [ROWS, None])
def test_evaluation_does_not_consume_a_stream(tmp_path, length):
    (tmp_path / "rows.csv").write_text("id\n" + "".join(f"{number}\n" for number in range(100)))

    def program(run, evaluates=True):
        while run.step < 2 * STEPS:
            for batch in run.loader:
                run.train(batch)
                if evaluates and run.step % 2 == 0:
                    run.evaluate(3)
                run.save()
                if run.step == 2 * STEPS:
                    break

    def new_loader():
        return Loader(Stream(tmp_path, length=length), 2)

    whole, plain = check_resumes(program, new_loader), run(lambda run: program(run, evaluates=False), new_loader)
    assert whole.batches == plain.batches
    for (_, _, state), (_, _, plain_state) in zip(whole.checkpoints, plain.checkpoints):
        assert shardfeed.consumed([state]) == shardfeed.consumed([plain_state])


def test_validation_rows_from_the_start_of_an_endless_stream_are_not_trained_on(tmp_path):
    (tmp_path / "rows.csv").write_text("id\n" + "".join(f"{number}\n" for number in range(100)))
    with Loader(Stream(tmp_path), 2) as loader:
        held_out = Run(loader).evaluate(3)
        rows = [row for batch in [*held_out, *itertools.islice(loader, 3)] for row in batch["id"].tolist()]
    assert len(set(rows)) == 12


@each_loader
@pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")
def test_inference_resumes(new_loader):
    whole = check_resumes(torch.no_grad()(plain_loop), new_loader)
    assert whole.batches == run(plain_loop, new_loader).batches


def endless(run):
    for _ in run.epochs(stop=100):
        yield from run.loader


@each_plain_loader
@pytest.mark.parametrize("has_named_peek", [False, True])
def test_loop_that_fetches_without_gradients_resumes(new_loader, has_named_peek):
    def program(run):
        if has_named_peek and not run.state:
            examples = iter(run.loader)
            next(examples)
        batches = endless(run)
        while run.step < 13:
            with torch.no_grad():
                batch = next(batches)
            run.train(batch)
            run.save()

    check_resumes(program, new_loader)


@each_plain_loader
def test_evaluation_that_shares_the_training_iterator_resumes(new_loader):
    def program(run):
        batches = itertools.chain.from_iterable(itertools.repeat(run.loader))
        while run.step < 12:
            run.train(next(batches))
            if run.step % 4 == 0:
                with torch.no_grad():
                    next(batches), next(batches), next(batches)
            run.save()

    check_resumes(program, new_loader)


@each_plain_loader
def test_training_on_an_evaluation_that_ignored_the_state_is_refused(new_loader):
    def program(run):
        with torch.no_grad():
            batches = iter(run.loader)
            next(batches)
        next(batches)

    checkpoint = run(evaluation_before_each_save(2), new_loader).checkpoints[2]
    with pytest.raises(ValueError, match="Create a new iterator for the training loop"):
        run(program, new_loader, checkpoint)


class Noise:
    def __len__(self):
        return ROWS

    def __getitem__(self, index):
        return numpy.random.rand() + random.random() + torch.rand(()).item()


@torch.no_grad()
@pytest.mark.parametrize("reseed", [lambda: None, lambda: numpy.random.seed(1), lambda: seed_globals(1)])
def test_evaluation_without_workers_has_the_noise_of_pytorch(reseed):
    def passes(cls):
        seed_globals(0)
        for _ in range(3):
            reseed()
            yield torch.cat(list(cls(Noise(), 2, generator=torch.Generator().manual_seed(0)))).tolist()

    assert list(passes(DataLoader)) == list(passes(data.DataLoader))


def test_generator_that_fetches_without_gradients_resumes_its_augmentation():
    def program(run):
        batches = torch.no_grad()(endless)(run)
        while run.step < 13:
            run.train(next(batches))
            if run.step > 1:
                run.save()

    check_resumes(program, lambda: DataLoader(Noise(), 2, generator=torch.Generator().manual_seed(0)))


def test_loop_that_fetches_without_gradients_keeps_its_seeded_augmentation():
    def program(run):
        batches = iter(run.loader)
        while run.step < 13:
            with torch.no_grad():
                if (batch := next(batches, None)) is None:
                    batches = iter(run.loader)
                    batch = next(batches)
            run.train(batch)
            run.save()

    check_resumes(program, lambda: DataLoader(Noise(), 2, generator=torch.Generator().manual_seed(0)))


@each_loader
@pytest.mark.parametrize("evaluates", [False, True])
@pytest.mark.parametrize("saves_in_loop", [False, True])
def test_step_limit_is_known_from_the_second_epoch_on(new_loader, saves_in_loop, evaluates):
    def program(run):
        for _ in run.epochs(stop=4, steps=3):
            for batch in run.loader:
                run.train(batch)
                if saves_in_loop:
                    run.save()
                if run.step % 3 == 0:
                    break
            if evaluates and not saves_in_loop:
                run.evaluate()
            if not saves_in_loop:
                run.save()

    whole = check_resumes(program, new_loader, except_steps=[3])
    # A resumed run knows the limit at once.
    resumed = run(program, new_loader, next(each for each in whole.checkpoints if each[0] > 3))
    checkpoint = next(each for each in resumed.checkpoints if each[0] % 3 == 0)
    assert run(program, new_loader, checkpoint).batches == whole.batches[checkpoint[0] :]


@pytest.mark.parametrize("cls", [DataLoader, Loader])
def test_step_limit_with_a_kept_iterator_and_set_epoch(cls):
    def program(run):
        for epoch in run.epochs(stop=4, steps=3):
            batches = iter(run.loader)
            for _ in range(3):
                run.train(next(batches))
            if epoch > 0:
                run.save()

    check_resumes(program, lambda: distributed(cls))


@each_plain_loader
def test_warm_up_is_no_step_limit(new_loader):
    def program(run):
        if not run.state:
            for _ in range(2):
                list(itertools.islice(run.loader, 3))
        for batch in itertools.islice(run.loader, STEPS - 1 - run.step):
            run.train(batch)
            run.save()

    check_resumes(program, new_loader)


@each_plain_loader
def test_limit_is_forgotten_once_an_epoch_exceeds_it(new_loader):
    def program(run):
        for limit in 2, 4, 4:
            for batch in itertools.islice(run.loader, limit):
                run.train(batch)
                run.save()

    whole = run(program, new_loader)
    for step in 8, 9:
        assert run(plain_steps, new_loader, whole.checkpoints[step - 1]).batches[0] == whole.batches[step]


def plain_steps(run):
    for batch in run.loader:
        run.train(batch)


@each_plain_loader
def test_loop_that_fetches_every_other_batch_without_gradients_resumes(new_loader):
    def program(run):
        batches = itertools.chain.from_iterable(itertools.repeat(run.loader))
        while run.step < 13:
            with torch.set_grad_enabled(run.step % 2 == 1):
                batch = next(batches)
            run.train(batch)
            run.save()

    check_resumes(program, new_loader)


def test_back_does_not_rewind_into_an_evaluation_between_epochs():
    def program(run):
        for _ in run.epochs():
            plain_steps(run)
            run.evaluate()
            run.save(back=1)

    check_resumes(program, shuffled)


@each_loader
def test_no_limit_is_inferred_if_the_program_passes_end_epoch(new_loader):
    def program(run):
        for epoch in run.epochs(stop=2, steps=2):
            for batch in itertools.islice(run.loader, None if epoch else 2):
                run.train(batch)
                if run.step == 4:
                    run.save()
            if not epoch:
                run.save(end_epoch=True)

    whole = run(program, new_loader)
    with new_loader() as loader:
        loader.load_state_dict(whole.checkpoints[1][2])
        if isinstance(loader.sampler, data.DistributedSampler):
            loader.sampler.set_epoch(1)
        assert [batch.tolist() for batch in loader] == whole.batches[4:]


def counting_at_stop_iteration(sets_first_epoch):
    def program(run):
        if sets_first_epoch:
            run.loader.sampler.set_epoch(run.count)
        batches = iter(run.loader)
        while run.step < 18:
            if (batch := next(batches, None)) is None:
                run.count += 1
                run.loader.sampler.set_epoch(run.count)
                batches = iter(run.loader)
                batch = next(batches)
            run.train(batch)
            run.save()

    return program


@pytest.mark.parametrize("cls", [DataLoader, Loader])
def test_loop_that_counts_epochs_at_stop_iteration_resumes(cls):
    check_resumes(counting_at_stop_iteration(sets_first_epoch=True), lambda: distributed(cls))


@pytest.mark.parametrize("step", [STEPS, 2 * STEPS])
def test_loop_that_sets_epochs_only_at_stop_iteration_is_stopped_at_an_epochs_end(step):
    program = counting_at_stop_iteration(sets_first_epoch=False)
    whole = check_resumes(program, distributed, except_steps=[STEPS, 2 * STEPS, 3 * STEPS])
    checkpoint = whole.checkpoints[step - 1]
    with pytest.raises(ValueError, match="call set_epoch with the saved count after load_state_dict"):
        run(program, distributed, checkpoint)
    assert run(counting_at_stop_iteration(True), distributed, checkpoint).batches == whole.batches[step:]


def test_pass_for_statistics_after_the_load_is_no_uncounted_epoch():
    def program(run):
        list(run.loader)
        plain_loop(run)

    whole = run(plain_loop, distributed)
    assert run(program, distributed, whole.checkpoints[2 * STEPS - 1]).batches == whole.batches[2 * STEPS :]


@pytest.mark.parametrize("workers", [0, 1])
def test_loop_that_starts_at_the_finished_epoch_resumes(workers):
    def program(run):
        for epoch in range(run.count, 3):
            run.count = epoch
            run.loader.sampler.set_epoch(epoch)
            for batch in run.loader:
                run.train(batch)
                if run.step % STEPS == 0:
                    run.save()
            run.save()

    sampler = data.DistributedSampler(range(ROWS), 1, 0)
    check_resumes(program, lambda: DataLoader(range(ROWS), 2, sampler=copy.copy(sampler), num_workers=workers))


def test_advice_for_a_new_subset_in_each_epoch():
    def new_loader(epoch):
        return DataLoader(data.Subset(range(2 * ROWS), list(range(epoch, epoch + ROWS))), 2, shuffle=True)

    first, second = new_loader(0), new_loader(1)
    list(first)
    second.load_state_dict(first.state_dict())
    with pytest.raises(ValueError, match="If the rows change on purpose, .* do not load this state"):
        iter(second)
    assert sorted(torch.cat(list(new_loader(1))).tolist()) == list(range(1, 1 + ROWS))


@each_plain_loader
def test_named_peek_before_a_loop_over_steps_keeps_the_state(new_loader):
    def program(run):
        if run.state:
            examples = iter(run.loader)
            next(examples)
        batches = itertools.chain.from_iterable(itertools.repeat(run.loader))
        while run.step < 13:
            run.train(next(batches))
            run.save()

    with warnings.catch_warnings():
        warnings.simplefilter("error", shardfeed.ResumeWarning)
        # After its epoch's last batch, a Loader has no batch to peek at.
        check_resumes(program, new_loader, except_steps=[] if new_loader is shuffled else [STEPS, 2 * STEPS])
