"""Keep track of the seeds of a training run, so that they stay the same after it resumes.

If a sampler has set_epoch, the batches' seeds are derived from three numbers, which are saved in record.key:

  - ROOT is the run's seed: that of the loader's generator, or else torch's.
  - EPOCH identifies the sampler's epoch.
  - REPEAT counts the iterations just before this one that had the same epoch.

`saved` is the Record from a checkpoint. samplers.epoch_sampler is the sampler that has set_epoch, or None.
"""

import torch

from ..._running import ranks
from ..state.fingerprint import fingerprint
from ..state.identity import ByIdentity
from ..state.record import Record
from ..state.sampler_stack import SamplerStack

# The (EPOCH, REPEAT) of each sampler's last iteration. This is global because several loaders may share a sampler.
_repeats: ByIdentity[tuple[int, int]] = ByIdentity()


def count_repeat(samplers: SamplerStack, epoch: int) -> int:
    """Record that an iteration uses `epoch`, and return how many consecutive earlier iterations used it too."""
    last_epoch, last_repeat = _repeats.get(samplers.epoch_sampler) or (None, 0)
    repeat = last_repeat + 1 if last_epoch == epoch else 0
    _repeats.set(samplers.epoch_sampler, (epoch, repeat))
    return repeat


def restore_repeats(saved: Record, samplers: SamplerStack) -> None:
    """Restore, from a checkpoint, the count of consecutive iterations that used the same epoch number."""
    if saved.key is not None and samplers.epoch_sampler is not None:
        _, epoch, repeat = saved.key
        _repeats.set(samplers.epoch_sampler, (epoch, repeat))


class RunSeeds:
    """The seeds of one loader."""

    def __init__(self) -> None:
        self._roots: dict[int, int] = {}  # after a resume, maps torch's global seed to the saved run's ROOT
        # Only torch's generators remember their seeds. For the others, a checksum of the first state that we saw takes
        # the seed's place. The key is the generator's index in samplers.generators().
        self._first_states: dict[int, int] = {}

    def run_seed(self, samplers: SamplerStack) -> int:
        """Return the training run's seed: the generator's initial seed, or the original run's seed after a resume."""
        seed: int = (samplers.generator or torch).initial_seed()
        return self._roots.get(seed, seed)

    def restore_run_seed(self, saved: Record, samplers: SamplerStack, rank: int) -> None:
        """Restore the run's seed from a checkpoint, if this rank saved it and it came from torch's global RNG."""
        root_is_global_seed = samplers.epoch_sampler is not None and samplers.generator is None
        if not root_is_global_seed or saved.rank != rank or saved.key is None:
            return
        saved_root, _, _ = saved.key
        # The program may restore torch's generator after this call, so run_seed() may see either of these global seeds.
        seed_when_saved = saved.seeds[0]  # saved.seeds comes from rng_seeds(), below
        seed_now = torch.initial_seed()
        self._roots = dict.fromkeys([seed_now, seed_when_saved], saved_root)

    def rng_seeds(self, samplers: SamplerStack) -> list[int]:
        """Return the seeds of torch's global RNG and each sampler RNG. For a non-torch RNG, a checksum stands in."""
        seeds = [torch.initial_seed()]
        for number, (generator, state) in enumerate(zip(samplers.generators(), samplers.own_rng_states())):
            if isinstance(generator, torch.Generator):
                seeds.append(generator.initial_seed())
            else:
                seeds.append(self._first_states.setdefault(number, fingerprint(state)))
        return seeds

    def can_use_saved_rngs(self, saved: Record, samplers: SamplerStack) -> bool:
        """Report whether the RNG states in the checkpoint `saved` are valid for this rank."""
        is_seeded_alike = saved.seeds == self.rng_seeds(samplers)
        if is_seeded_alike:
            return True
        rank, _ = ranks.rank_and_world_size()
        if saved.rank == rank:
            return True
        return samplers.is_sharded_by_accelerate()  # Accelerate then copies rank 0's generator to all ranks
