"""Run the tasks of a map-style Dataset, in a worker or in the main process. Each task asks for one batch.

A batch of a plain TensorDataset is gathered by indexing each tensor once. For any other batch, MapReader seeds the
random number generators (batch_seeds.py), has a builder read and collate the samples (batch_builders.py), and returns
the batch or its error together with statistics.
"""

from functools import partial
from time import perf_counter

from ..._data.holdout import Holdout
from ..._deferred import Recorder
from ..._imaging import NativeRunner, Report
from ..._random.seeds import restore_seeds, save_seeds
from ..._workers.inspection.generators import GeneratorWatch
from ..._workers.outputs.errors import Failure
from ..._workers.read_ahead.scheduler import Scheduler
from ..._workers.tasks.context import CURRENT_OFFSET, CURRENT_ROW, WorkerContext, clear_row
from ..._workers.tasks.row_names import current_index, describe_row, describe_task
from ..reading.bad_rows import BadRows
from ..reading.batch_builders import builder_for, rows_of
from ..reading.collating import collation_for
from ..reading.reader_spec import ReaderSpec, Result
from ..reading.tensor_dataset import gather
from ..seeding import augmenters
from ..seeding.batch_seeds import BatchTask, Seeder, batch_seed_input


class MapReader:
    """Loads batches from a map-style Dataset, returning one Result for each BatchTask."""

    def __init__(self, spec: ReaderSpec, context: WorkerContext, generators: GeneratorWatch | None) -> None:
        self._spec = spec
        self._context = context
        self._generator_watch = generators  # detects generators that we do not seed
        self.runner = NativeRunner(spec.native, context.memory, context.workers)  # owns the Go process for images
        self._recorder = Recorder(self.runner)  # moves image operations in the user's code to Go
        # When the Dataset replaces a bad row, the Holdout keeps it from choosing a row outside this loader's split.
        self._holdout = Holdout(spec.dataset, spec.sampled)
        self.read_ahead = Scheduler(spec.dataset, context, partial(rows_of, batched=spec.batched), self._holdout)

        needs_seeds = spec.may_use_random_numbers()
        collation = collation_for(spec.collate_fn, spec.batched, context, self._recorder)
        self.seeder = Seeder(spec.torch_seeds, finds_first_batch=spec.compares and needs_seeds)
        self._builder = builder_for(spec, context, self.seeder, collation, self.runner)
        self._seeds_whole_batch = needs_seeds and not self._builder.seeds_samples

        # Only a TensorDataset with default_collate needs no seeds, because it runs no user code.
        is_plain_tensor_dataset = collation.may_bypass and not needs_seeds
        are_fast_paths_disabled = bool(spec.native.obstacle)
        self._may_gather = is_plain_tensor_dataset and not are_fast_paths_disabled

        # Without workers, seeding a batch would disturb the training loop's random number generators, so their states
        # are restored afterward.
        self._restores_seeds = needs_seeds and not context.workers
        self._seeds_generators = not spec.torch_seeds  # otherwise, only sample_seed() is set
        self._skips_bad_rows = spec.recovery.skip_bad > 0

    def __call__(self, task: BatchTask) -> Result:
        if self._may_gather:
            began = perf_counter()
            batch = gather(self._spec.dataset, task.indices, self._context)
            if batch is not None:  # None means that the rows must be read one by one after all
                # The fields `failure`, `unseeded` and `mark` are empty. Positional arguments are faster than keywords.
                return Result(batch, None, perf_counter() - began, "", None, Report(len(task.indices)))
        if not self._restores_seeds:
            return self._run_task(task)
        saved = save_seeds(self._seeds_generators)
        try:
            return self._run_task(task)
        finally:
            restore_seeds(saved)

    def watch_for_rng_use(self) -> None:
        """Start checking whether loading a batch uses random numbers, so that the loader can correct its seeds."""
        self.seeder.watch_for_rng_use()

    def _run_task(self, task: BatchTask) -> Result:
        """Seed the RNGs and build the task's batch. Exceptions are returned in the Result instead of being raised."""
        began = perf_counter()
        context, generators = self._context, self._generator_watch
        # task.key is the text from which seeds are derived. Without its last word (the batch), it identifies the epoch.
        epoch_key = task.key.rpartition(" ")[0]
        is_new_iteration = self.runner.note_batch(epoch_key, task.number)
        if is_new_iteration:
            self._builder.begin_iteration()
        self.seeder.begin_batch(task)
        skipped = None
        try:
            self.read_ahead.begin_batch(task)
            if generators is not None:
                generators.begin_batch()
            if self._seeds_whole_batch:
                self.seeder.seed(batch_seed_input(task))
            with self._recorder.batch(self._sample_count(task)), self._holdout:
                if self._skips_bad_rows:
                    bad_rows = BadRows(self._spec, task, context.status, self.seeder, self.read_ahead)
                    batch = self._builder.build_with_replacements(task, bad_rows)
                    skipped = bad_rows.skipped
                else:
                    batch = self._builder.build(task)
            first_random_batch = self.seeder.end_batch()
        except Exception as error:
            return Result(failure=self._wrap_error(error, task), native=self._recorder.report())
        finally:
            read_ahead = self.read_ahead.end_batch()  # goes into the Result below
            augmenters.restore_own_rngs()
            clear_row(context.status)
            context.stacker.partial_stacks.clear()
        if generators is not None:
            generators.check_usage()  # sets generators.unseeded if the batch used a generator that we do not seed
        unseeded = "" if generators is None else generators.unseeded
        seconds = perf_counter() - began
        # The two Nones are the fields `failure` and `mark`. Positional arguments are faster than keywords.
        result = Result(batch, None, seconds, unseeded, None, self._recorder.report(), first_random_batch, read_ahead)
        return result._replace(skipped=skipped) if skipped else result

    def _wrap_error(self, error: Exception, task: BatchTask) -> Failure:
        """Wrap `error` in a Failure that names the row being read, or the whole batch if the row is unknown."""
        if isinstance(error, Failure):
            return error
        status, dataset = self._context.status, self._spec.dataset
        row = current_index(status[CURRENT_ROW], status[CURRENT_OFFSET], task)
        return Failure(error, describe_task(task, dataset) if row is None else describe_row(row, dataset))

    def _sample_count(self, task: BatchTask) -> int:
        """Return the number of samples in `task`, for statistics. A custom type of batch index counts as one."""
        return len(task.indices) if self._spec.batched and type(task.indices) in (list, tuple, range) else 1
