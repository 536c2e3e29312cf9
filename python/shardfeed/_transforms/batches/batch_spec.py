"""Define BatchSpec, the configuration from which a worker builds a Loader's batches."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from ..._base.hints import WorkerInit
from ..._batches.step import Step
from ..._data.source import Source
from ..._imaging.report import Settings
from ..._random.seeds import seed_loader_worker
from ..._workers.inspection.generators import GeneratorWatch
from ..._workers.inspection.init_generators import InitGenerators, Reseeding
from ..._workers.inspection.reach import user_code_roots
from ..._workers.tasks.context import WorkerContext, prepare_worker, tune_for_small_rows
from .builder import BatchBuilder, Result


@dataclass
class BatchSpec:
    """The dataset, transform, collator and settings that a worker needs to build batches.

    It is pickled for workers that aren't forked.
    """

    source: Source  # the data, the transform and the collator
    length: int  # the number of samples in the dataset
    seed: int
    rank: int
    own_sampler: bool  # whether the user has passed a sampler
    tensors: bool  # whether batches contain torch tensors
    native: Settings  # the settings for running image transforms in Go
    for_write: bool = False  # whether the Loader runs the transform of shardfeed.write
    drop_bad: bool = False  # the Loader option that omits bad rows before collating
    checks_random_use: bool = False  # whether to check if the first sample uses random numbers
    checks_state: bool = False  # whether to check if the transform is stateful
    origins: bool = False  # whether to look up the file and row that each sample came from
    epoch: int = 0  # the epoch in which the workers start
    init: WorkerInit | None = None  # the worker_init_fn
    reseeding: Reseeding = Reseeding()  # when to reseed the random number generators that worker_init_fn seeds

    def start(self, context: WorkerContext) -> Callable[[Step], Result | None]:
        """Initialize this worker process, and return the function that builds each batch."""
        if self.for_write:
            tune_for_small_rows()  # tunes memory management
        code = user_code_roots(self.source)  # the Dataset, transform and collator
        generators = GeneratorWatch(code, in_main_process=False)  # detects unseeded random number generators
        seed = seed_loader_worker(self.seed, self.epoch, self.rank, context.unique_id)
        # The generators that worker_init_fn seeds get new seeds for each batch with num_workers="auto", and otherwise
        # once after a resume. In all other cases, to_reseed is None.
        to_reseed = self.reseeding.make_reseeder(self.init, [*code, self.source.dataset])
        prepare_worker(
            context, seed, self.source.dataset, self.init, generators, needs_torch=self.tensors, to_reseed=to_reseed
        )
        builder = BatchBuilder(self, context, generators)
        if to_reseed is None:
            return builder.build
        return partial(self._build_with_reseeding, builder, to_reseed)

    def _build_with_reseeding(self, builder: BatchBuilder, to_reseed: InitGenerators, step: Step) -> Result | None:
        """Build the batch for `step`, after reseeding the random number generators from worker_init_fn if necessary.

        Like builder.build(), return None if the training process must resend the request.
        """
        batch_key = f"{self.seed} {step.epoch} {self.rank} {step.number}"  # the same in every worker
        to_reseed.begin_batch(batch_key)
        result = builder.build(step)
        if result is None:  # a bad row must be replaced; this step will be sent again, with the rows to choose from
            return None
        used_new_seeds = to_reseed.end_batch()
        if used_new_seeds:  # the training process then warns that the resumed run differs from an uninterrupted one
            return result._replace(used_new_seeds=True)
        return result
