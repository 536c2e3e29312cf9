"""Keep the state of the training DataLoader in the checkpoints of the Trainer of transformers.

Trainer resumes by setting the epoch and skipping batches. That fails for a sampler without set_epoch, as for group_by_length.
"""

from __future__ import annotations

from typing import Any

from .accelerate_checkpoints import load_states, save_states
from .versions import mismatch, warn_of_version
from .wrapping import wrap

_PACKAGE = "transformers"
_FUNCTIONS = {
    "trainer:Trainer._save_rng_state": ["self", "output_dir"],
    "trainer:Trainer._load_optimizer_and_scheduler": ["self", "checkpoint"],
}
_LOSS = "A sampler without set_epoch, as for group_by_length, may give other rows after a resume"


def install(module: Any) -> None:
    """Wrap the methods of Trainer, or warn that they have changed."""
    reason = mismatch(_PACKAGE, _FUNCTIONS)
    if reason:
        warn_of_version(_PACKAGE, reason, _LOSS)
        return
    wrap(module.Trainer, "_save_rng_state", _saving)  # every rank calls it
    wrap(module.Trainer, "_load_optimizer_and_scheduler", _loading)  # after the loader is made, and before it skips


def _training_loaders(trainer: Any) -> list[Any]:
    """Return a list of the training loader, which is the first that a run prepares."""
    return list(getattr(trainer.accelerator, "_dataloaders", [])[:1])


def _saving(original: Any) -> Any:
    def save_rng_state(self: Any, output_dir: str, *args: Any, **kwargs: Any) -> Any:
        result = original(self, output_dir, *args, **kwargs)
        save_states(output_dir, self.args.process_index, _training_loaders(self))
        return result

    return save_rng_state


def _loading(original: Any) -> Any:
    def load_optimizer_and_scheduler(self: Any, checkpoint: str | None, *args: Any, **kwargs: Any) -> Any:
        if checkpoint is not None and not self.args.ignore_data_skip:
            load_states(checkpoint, self.args.process_index, _training_loaders(self))
        return original(self, checkpoint, *args, **kwargs)

    return load_optimizer_and_scheduler
