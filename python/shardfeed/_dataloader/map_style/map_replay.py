"""Replay a saved iteration over a map-style Dataset: run its sampler again, up to the saved position.

A replay restores the random number generators (RNGs), calls iter(sampler), and draws (takes) as many batches of indices
as the saved run had. No samples are read. map_resume.py decides which replays to run, and checks their results.

`saved` is the Record from the checkpoint, and self.record is the one that a replay rebuilds. Their main fields are:

  - drawn, checksum: the number of batches taken from the sampler, and the checksum of their indices.
  - progress: the batches that were delivered to the training loop. These are the first `given` batches and, with
    in_order=False, those whose numbers are in `early`.
  - start, first: snapshots of the epoch and the RNGs before iter(sampler), and before the first next().
  - sampler_states: the samplers' state_dicts at those same two moments.
  - key: the three numbers from which the batches' seeds are derived: the run's seed, the epoch and a repeat count.

From MapIteration come _next_indices, which calls next() on the sampler's iterator, and _create_task, which turns the
result into a task and adds it to record.drawn and record.checksum.
"""

from ..._random.seeds import borrowing_generators, keeping_seeds
from ..._random.states import States, get_states, set_states
from ..._random.threads import owns_generators, settable_torch_generator
from ..._workers.outputs.copying import copy_row
from ..state import sampler_states
from ..state.fingerprint import checksums_match, dataset_checksum
from ..state.record import Record, SamplerStates
from .lockstep import Lockstep
from .map_iteration import END, MapIteration


class ReplayedMapIteration(MapIteration):
    """A MapIteration that can replay a saved one.

    Each replay rebuilds three attributes: `record`, the sampler's iterator in _indices, and _pending, which has the
    tasks for the batches that had been prefetched but not delivered.
    """

    _lockstep: Lockstep  # counts the calls to iter(sampler); the subclass sets it

    def _replay(self, saved: Record, to_load: SamplerStates | None = None) -> bool:
        """Replay the saved iteration from any thread, and report whether the sampler used an RNG.

        Outside the main thread, the first attempt sets only a thread-private torch RNG. If the indices do not match,
        the sampler may use Python's or numpy's global RNG, so a second attempt borrows those too.

        If to_load is passed, its state_dicts are loaded into the samplers.
        """
        if owns_generators():  # normally, this means the main thread
            return self._replay_once(saved, to_load)
        record = self.record
        program_rngs = get_states()
        used_rng = self._replay_once(saved, to_load)
        if saved.drawn == record.drawn and checksums_match(saved.checksum, record.checksum):
            return used_rng
        # Another rank's checksum is expected to differ. Skip the retry if Python's and numpy's RNGs were not used.
        if record.rank != saved.rank and _python_and_numpy_rngs_match(program_rngs):
            return used_rng
        first_attempt_checksum = record.checksum
        with borrowing_generators("sampler"):
            used_rng = self._replay_once(saved, to_load)
            if record.checksum != first_attempt_checksum:
                # The indices depend on the global RNGs, so the first attempt must have advanced them. Undo that.
                set_states(program_rngs)
        return used_rng

    def _replay_once(self, saved: Record, to_load: SamplerStates | None = None) -> bool:
        """Rerun the sampler from the start of the saved epoch to the checkpoint. Report whether it used an RNG."""
        samplers, record = self._samplers, self.record
        self._indices = iter(())  # close an earlier replay's iterator first, since that may change its sampler
        self._pending.clear()
        record.drawn = record.checksum = 0
        record.first_checksum = None
        delivered = max(saved.given, samplers.skip)  # batches that Accelerate skips count as delivered
        record.progress = saved.progress._replace(given=delivered)
        run_seed = self._position.seeds.run_seed(samplers)  # read it before the replay sets another rank's RNG states
        with settable_torch_generator(), keeping_seeds():  # restores the program's global RNGs afterwards
            # Repeat the call to iter(sampler).
            samplers.restore(saved.start)
            load_before_first_next = self._load_samplers_before_iter(saved, to_load)
            before_iter = samplers.snapshot()
            self._indices = self._lockstep.new_iterator()
            used_rng = samplers.snapshot().rng_changed_since(before_iter)

            # Repeat the calls to next(), if the saved run had made any.
            if saved.first is not None:
                samplers.restore(saved.first)
                if load_before_first_next is not None:
                    sampler_states.load(samplers, load_before_first_next)
                before_next = self._snapshot_before_first_batch()
                self._last_epoch = saved.epoch
                self._replay_batches(saved, run_seed)
                used_rng = used_rng or samplers.snapshot().rng_changed_since(before_next)
        # The caller also compares the epoch's length and the Dataset with the saved ones.
        record.length = samplers.length(saved.start)
        record.data = dataset_checksum(samplers.dataset)
        return used_rng

    def _load_samplers_before_iter(self, saved: Record, to_load: SamplerStates | None) -> list[str | None] | None:
        """Load the state_dicts that the samplers need before iter(sampler), and note them in the record.

        Return the state_dicts that remain to be loaded before the first next(), if any.
        """
        samplers, record = self._samplers, self.record
        in_checkpoint = saved.sampler_states
        if in_checkpoint is not None and in_checkpoint.is_loaded and record.has_same_rank(saved):
            # is_loaded marks a checkpoint that was converted from torchdata's format. It starts in the middle of the
            # epoch, so every replay loads the checkpoint's state_dicts, and ignores to_load.
            sampler_states.load(samplers, in_checkpoint.start, always=True)
            record.sampler_states = in_checkpoint
            return None
        if to_load is not None:
            sampler_states.load(samplers, to_load.start)
        record.sampler_states = self._position.history.states(samplers)  # the state_dicts that the samplers have now
        return None if to_load is None else to_load.first

    def _replay_batches(self, saved: Record, run_seed: int) -> None:
        """Take the saved epoch's batches from the sampler again, and queue those that had not been delivered.

        If a different rank saved the state and the sampler has set_epoch, record.key gets this rank's `run_seed`.
        Otherwise the saved key is kept.
        """
        record = self.record
        needs_new_key = saved.rank != record.rank and self._samplers.epoch_sampler is not None
        next_calls = saved.drawn + 1 if saved.exhausted else saved.drawn  # the extra call raised StopIteration
        for number in range(next_calls):
            self._samplers.set_epoch(saved.epochs.get(number))  # only if the saved run set an epoch before this batch
            indices = self._next_indices()
            if indices is END:
                return
            if number == 0 and saved.key is not None:
                if needs_new_key:
                    _, _, repeat = saved.key
                    record.key = run_seed, self._epoch_for_seeds(indices), repeat
                else:
                    record.key = saved.key
            task = self._create_task(indices)
            was_delivered = number < record.progress.given or number in record.progress.early
            if not was_delivered:
                # Copy the indices, since the sampler may reuse its list.
                self._pending.append(task._replace(indices=copy_row(indices)))

    def _use_saved_indices(self, saved: Record, undelivered: list[int]) -> None:
        """Replace the result of a replay that produced different indices with the checkpoint's own data.

        `undelivered` has the numbers of the batches to queue. Their indices must be in saved.recent.
        """
        record = self.record
        record.key = saved.key
        self._pending.clear()
        for number in undelivered:
            record.drawn = number  # _create_task takes the batch's number from here
            self._pending.append(self._create_task(saved.recent[number]))
        record.drawn = saved.drawn
        record.checksum = saved.checksum
        record.first_checksum = saved.first_checksum
        record.exhausted = saved.exhausted
        record.sampler_states = saved.sampler_states


def _python_and_numpy_rngs_match(rngs: States) -> bool:
    """Report whether Python's and NumPy's global RNGs are currently in the states stored in `rngs`."""
    return get_states()._replace(torch=None) == rngs._replace(torch=None)
