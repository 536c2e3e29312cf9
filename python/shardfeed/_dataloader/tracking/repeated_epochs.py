"""Stop a resumed run that repeats earlier epochs, because its sampler counts epochs in a way that we cannot restore.

We keep a checksum of the first batch of each early epoch, and check whether that batch appears again after resuming.

`saved` is the Record from the checkpoint. These of its fields are used here:

  - openings: the checksums of those first batches.
  - epoch: the sampler's `epoch` attribute, or None if it has none.
  - drew: whether the sampler used random numbers for its first batch.
  - sampler_states.start: each sampler's state_dict when the iteration began, or None for one that could not be saved.
"""

from ..state.record import Record
from ..state.sampler_stack import SamplerStack
from .resume_rules import EPOCH_ADVICE, report

# The number of first batches to remember. A sampler that loses its epoch counter restarts at the earliest of them.
_MAX_FIRST_BATCHES = 8
# The number of iterations to check after resuming. Checking many would find matches by chance.
_CHECKED_ITERATIONS = 2


class RepeatedEpochs:
    """Detects repeated epochs by comparing the first batch of each iteration with those of earlier ones."""

    def __init__(self) -> None:
        self._first_batch_checksums: tuple[int, ...] = ()  # saved as Record.openings
        self._must_not_repeat: tuple[int, ...] = ()  # first batch checksums that reveal a repeated epoch
        self._is_repeat_wrong = False  # False if the sampler may simply have a fixed order
        self._iterations_since_load = 0

    def load(self, saved: Record, rank: int) -> None:
        """Load the checksum of each earlier epoch's first batch, to detect a sampler that repeats those epochs."""
        self._must_not_repeat = ()
        self._iterations_since_load = 0
        if saved.rank != rank:  # the saved checksums describe a different rank's batches
            return
        self._first_batch_checksums = saved.openings
        # A sampler that counts epochs internally restarts its count in a new process, so watch it for repeats.
        if len(self._first_batch_checksums) == 1:
            # One epoch is too few to recognize such a sampler. Suspect any whose state could not be saved.
            has_unsaved_state = saved.sampler_states is not None and None in saved.sampler_states.start
            is_suspect = has_unsaved_state and saved.epoch is None
        else:
            is_suspect = counts_epochs_internally(saved)
        if is_suspect:
            self._must_not_repeat = self._first_batch_checksums
            self._is_repeat_wrong = len(saved.openings) > 1 or bool(saved.unsaved)

    def add(self, record: Record, first_batch_checksum: int, samplers: SamplerStack) -> None:
        """Remember the checksum of a new iteration's first batch, and report an epoch that is being repeated."""
        if first_batch_checksum in self._must_not_repeat and self._iterations_since_load < _CHECKED_ITERATIONS:
            report(
                "The resumed epochs may repeat earlier ones: the sampler returned the same first batch as in an "
                "earlier epoch. To prevent this, save the epoch number with the checkpoint and continue from that "
                f"epoch. The sampler must also support resuming. {EPOCH_ADVICE}",
                is_known=self._is_repeat_wrong and is_match_conclusive(samplers),
            )
            self._must_not_repeat = ()
        self._iterations_since_load += 1
        self._first_batch_checksums = (*self._first_batch_checksums, first_batch_checksum)[:_MAX_FIRST_BATCHES]
        record.openings = self._first_batch_checksums

    def allow_repeats(self) -> None:
        """Disable the check. A correctly restored sampler may start two epochs identically."""
        self._must_not_repeat = ()


def is_match_conclusive(samplers: SamplerStack) -> bool:
    """Report whether equal first batches prove equal epochs. A single row can be the same by chance."""
    return getattr(samplers.outer, "batch_size", None) != 1


def counts_epochs_internally(saved: Record) -> bool:
    """Report whether the sampler appears to count epochs internally.

    This is the case if every epoch started with a different batch, although the sampler has no `epoch` attribute and
    used no random number generator that we know of.
    """
    all_epochs_differ = len(saved.openings) > 1 and len(set(saved.openings)) == len(saved.openings)
    return all_epochs_differ and saved.epoch is None and not saved.drew
