"""Keep the state of the training loader in the checkpoints of the Trainer of transformers.

Trainer resumes by setting the epoch and skipping batches. That fails for a sampler without set_epoch, as for group_by_length,
and for a Loader whose mixture or ranks have changed.
"""

from __future__ import annotations

from typing import Any
from weakref import WeakKeyDictionary

from .accelerate_checkpoints import load_states, offer_states, save_states
from .versions import mismatch, warn_of_version
from .wrapping import is_loader, wrap

_PACKAGE = "transformers"
_FUNCTIONS = {
    "trainer:Trainer._save_rng_state": ["self", "output_dir"],
    "trainer:Trainer._load_optimizer_and_scheduler": ["self", "checkpoint"],
    "trainer:CallbackHandler.on_train_begin": ["self", "args", "state", "control"],
}
_LOSS = "A sampler without set_epoch, as for group_by_length, or a Loader whose data has changed, may give other rows after a resume"

_resumed: WeakKeyDictionary[Any, str] = WeakKeyDictionary()  # by a Trainer's callback handler, the checkpoint, until training begins


def install(module: Any) -> None:
    """Wrap the methods of Trainer, or warn that they have changed."""
    reason = mismatch(_PACKAGE, _FUNCTIONS)
    if reason:
        warn_of_version(_PACKAGE, reason, _LOSS)
        return
    wrap(module.Trainer, "_save_rng_state", _saving)  # every rank calls it
    wrap(module.Trainer, "_load_optimizer_and_scheduler", _loading)  # after the loader is made, and before it skips
    wrap(module.CallbackHandler, "on_train_begin", _beginning)  # only now does the handler know the loader


def _training_loaders(trainer: Any) -> list[Any]:
    """Return a list of the training loader, which is the first that a run prepares."""
    return list(getattr(trainer.accelerator, "_dataloaders", [])[:1])


def _loaders(handler: Any) -> list[Any]:
    """Return a list of the training loader if it is a Loader, which Trainer doesn't prepare."""
    loader = getattr(handler, "train_dataloader", None)
    return [loader] if is_loader(loader) else []


def _saving(original: Any) -> Any:
    def save_rng_state(self: Any, output_dir: str, *args: Any, **kwargs: Any) -> Any:
        result = original(self, output_dir, *args, **kwargs)
        loaders = _loaders(self.callback_handler)
        save_states(output_dir, self.args.process_index, _training_loaders(self), loaders, self.args.gradient_accumulation_steps)
        return result

    return save_rng_state


def _loading(original: Any) -> Any:
    def load_optimizer_and_scheduler(self: Any, checkpoint: str | None, *args: Any, **kwargs: Any) -> Any:
        _resumed.pop(self.callback_handler, None)
        if checkpoint is not None and not self.args.ignore_data_skip:
            load_states(checkpoint, self.args.process_index, _training_loaders(self))
            _resumed[self.callback_handler] = checkpoint
        return original(self, checkpoint, *args, **kwargs)

    return load_optimizer_and_scheduler


def _beginning(original: Any) -> Any:
    def on_train_begin(self: Any, args: Any, *others: Any, **kwargs: Any) -> Any:
        checkpoint = _resumed.pop(self, None)
        if checkpoint is not None:
            offer_states(checkpoint, args.process_index, _loaders(self), args.gradient_accumulation_steps)
        return original(self, args, *others, **kwargs)

    return on_train_begin
