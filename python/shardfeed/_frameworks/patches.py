"""The table of all third-party functions that shardfeed patches permanently.

The package docstring explains how the table is used. If several patches wrap the same function, the one applied
last is called first. In each patch's `why` text, "it" is the patched function.

python -m shardfeed applies its patch itself, because it runs before this table can be imported. The _deferred
package also intercepts functions, but only while a batch is being loaded. _deferred/handlers.py lists the
intercepted Pillow and torchvision functions. The transformers functions are declared here, so that an incompatible
version causes a warning.
"""

from typing import NamedTuple

from .._base.importing import ACCELERATE, FABRIC, LIGHTNING, TRAINER
from .._base.warning import ResumeWarning
from . import (
    accelerate,
    accelerate_checkpoints,
    accelerate_dataloader,
    fabric,
    lightning,
    lightning_cycles,
    lightning_dataloader,
    lightning_gathering,
    resumes,
    strategies,
    trainer_checkpoints,
)
from .packed_documents import on_model_call
from .versions import Patch


class Feature(NamedTuple):
    """A group of patches that depend on each other, so either all or none of them are applied."""

    packages: tuple[str, ...]  # the names under which the library can be imported
    impact: str  # a sentence for the incompatibility warning that says what breaks without the patches
    patches: list[Patch]
    module: str = ""  # the module to wait for, if the package doesn't import it
    category: type[UserWarning] = UserWarning  # ResumeWarning if a resumed run could receive different rows


# PyTorch and albumentations

_ITERATOR = Feature(
    ("torch",),
    "A DataLoader may fail, or fall back to PyTorch's iterator, which cannot resume",
    [
        Patch(
            "utils.data.dataloader:DataLoader",
            "_get_iterator",
            "self",
            None,
            "Our DataLoader overrides it, and _launcher/patching.py replaces it in PyTorch's class.",
            needs={
                "utils.data.dataloader:DataLoader": (
                    "_auto_collation _index_sampler _iterator check_worker_number_rationality"
                )
            },
        ),
    ],
    category=ResumeWarning,
)

_AUGMENTERS = Feature(
    ("albumentations",),
    "Albumentations transforms may use different random numbers after resuming, and identical ones in all workers",
    [
        Patch(
            "core.transforms_interface:BasicTransform",
            "set_random_state",
            "self random_generator py_random",
            None,
            "_dataloader/seeding/augmenters.py replaces the attributes that it sets, to seed each sample.",
            needs={
                "core.transforms_interface:BasicTransform": "random_generator py_random",
                "core.composition:BaseCompose": "random_generator py_random",
            },
            since=(2, 0),
        ),
    ],
)

# Accelerate

_ACCELERATOR = "accelerator:Accelerator"
_GRADIENT_STATE = "state:GradientState"
_ADAPTER = "data_loader:DataLoaderAdapter"
_SHARD = "data_loader:DataLoaderShard"
_DISPATCHER = "data_loader:DataLoaderDispatcher"
_SKIPPER = "data_loader:SkipDataLoader"

_ACCELERATE_PREPARES = Feature(
    (ACCELERATE,),
    "accelerator.prepare will not move a Loader's batches to the device, and save_state will not save the Loader's "
    "state",
    [
        Patch(
            _ACCELERATOR,
            "prepare",
            "self",
            accelerate.on_prepare,
            "It returns a Loader as it is. In accelerator.prepare(Loader(...)), it is looked up before the Loader is "
            "made.",
            needs={_ACCELERATOR: "_dataloaders device_placement split_batches"},
            in_place=True,
        ),
        Patch(
            _ACCELERATOR,
            "prepare_data_loader",
            "self data_loader",
            accelerate.on_prepare_data_loader,
            "It would rebuild a Loader.",
            in_place=True,
        ),
    ],
    category=ResumeWarning,
)

_ACCELERATE_SKIPS = Feature(
    (ACCELERATE,),
    "Calling skip_first_batches on a Loader, as Trainer does when it resumes, may fail or produce different rows",
    [
        Patch(
            "data_loader",
            "skip_first_batches",
            "dataloader num_batches",
            accelerate.on_skip_first_batches,
            "It builds a DataLoader, which would lose the order, the rank and the options.",
            in_place=True,
        ),
    ],
    category=ResumeWarning,
)

_ACCELERATE_GATHERS = Feature(
    (ACCELERATE,),
    "With a Loader, gather_for_metrics may not remove padding, and accumulate may not detect the end of an epoch",
    [
        Patch(
            _ACCELERATOR,
            "gather",
            "self tensor",
            accelerate.on_gather,
            "gather_for_metrics calls it, and expects padding only at the end. That can't be wrapped: a Trainer "
            "binds it before it asks for a Loader.",
            needs={
                _ACCELERATOR: "gather_for_metrics",
                _GRADIENT_STATE: "active_dataloader initialized _remove_dataloader",
            },
        ),
        Patch("accelerator", "gather_object", "object", accelerate.on_gather, "The same, for lists."),
        Patch(
            _GRADIENT_STATE,
            "_add_dataloader",
            "self dataloader",
            None,
            "An iteration of a Loader calls it, to be the active dataloader.",
        ),
    ],
)

_REGISTER = (
    "To resume with the same rows, pass the loader to register_for_checkpointing, and remove any code that skips "
    "batches"
)
_ACCELERATE_SAVES = Feature(
    (ACCELERATE,),
    _REGISTER,
    [
        Patch(
            "checkpointing",
            "save_accelerator_state",
            "output_dir model_states optimizers schedulers dataloaders process_index step",
            accelerate_checkpoints.on_save,
            "It saves no state of a loader that isn't registered.",
            in_place=True,
        ),
        Patch(
            "checkpointing",
            "load_accelerator_state",
            "input_dir models optimizers schedulers dataloaders process_index",
            accelerate_checkpoints.on_load,
            "It doesn't know our file.",
            in_place=True,
        ),
    ],
    category=ResumeWarning,
)

_ACCELERATE_ADAPTS = Feature(
    (ACCELERATE,),
    accelerate_dataloader.IMPACT,
    [
        Patch(
            "data_loader",
            "prepare_data_loader",
            "dataloader",
            accelerate_dataloader.on_prepare,
            "It builds a DataLoader of PyTorch's class.",
            needs={_ADAPTER: "base_dataloader"},
            in_place=True,
        ),
        Patch(
            "data_loader",
            "skip_first_batches",
            "dataloader num_batches",
            accelerate_dataloader.on_skip_first_batches,
            "The same.",
            in_place=True,
        ),
        Patch(
            "data_loader",
            "skip_first_batches",
            "dataloader num_batches",
            accelerate_checkpoints.on_skip_first_batches,
            "A call of it is the sign that a state from the middle of an iteration is wanted.",
            in_place=True,
        ),
        Patch(
            _ADAPTER,
            "__getattr__",
            "self name",
            accelerate_dataloader.hide_pickle_methods,
            "Pickle would give an adapter's state to its DataLoader.",
        ),
        Patch(
            _ADAPTER,
            "state_dict",
            "self",
            accelerate_dataloader.on_save,
            "It knows only the state of torchdata's loader.",
        ),
        Patch(
            _ADAPTER,
            "load_state_dict",
            "self state_dict",
            accelerate_dataloader.on_load,
            "It doesn't take the adapter's epoch from the state.",
        ),
        Patch(
            _ADAPTER,
            "_update_state_dict",
            "self",
            accelerate_dataloader.skip_state_update,
            "It would make a state for every batch.",
        ),
        Patch(
            _DISPATCHER,
            "_fetch_batches",
            "self iterator",
            accelerate_dataloader.on_fetch_batches,
            "It reads ahead by a batch for each rank.",
        ),
        Patch(
            _SHARD,
            "__iter__",
            "self",
            accelerate_dataloader.on_iter,
            "It reads ahead, sets the epoch, and skips batches that a state has skipped.",
            needs={_SHARD: "iteration set_epoch skip_batches total_batch_size"},
        ),
        Patch(
            _DISPATCHER,
            "__iter__",
            "self",
            accelerate_dataloader.on_iter,
            "The same, but only rank 0 reads.",
            needs={_DISPATCHER: "_drop_last end_of_dataloader iteration set_epoch skip_batches split_batches state"},
        ),
        Patch(
            _SKIPPER,
            "__iter__",
            "self",
            accelerate_dataloader.on_iter,
            "It skips batches that a state has skipped.",
            needs={_SKIPPER: "skip_batches"},
        ),
    ],
    category=ResumeWarning,
)

# Hugging Face Trainer and models

_TRAINER_SAVES = Feature(
    ("transformers",),
    trainer_checkpoints.IMPACT,
    module=TRAINER,
    patches=[
        Patch(
            "trainer:Trainer",
            "_save_rng_state",
            "self output_dir",
            trainer_checkpoints.on_save,
            "Every rank calls it for a checkpoint.",
            needs={"trainer:Trainer": "accelerator callback_handler", "trainer:CallbackHandler": "train_dataloader"},
        ),
        Patch(
            "trainer:Trainer",
            "_load_optimizer_and_scheduler",
            "self checkpoint",
            trainer_checkpoints.on_load,
            "It runs after the loader is made, and before it skips.",
        ),
        Patch(
            "trainer:CallbackHandler",
            "on_train_begin",
            "self args state control",
            trainer_checkpoints.on_train_begin,
            "Only then does the handler know a Loader.",
        ),
    ],
    category=ResumeWarning,
)

_TRAINER_EVALUATES = Feature(
    ("transformers",),
    "With a Loader, Trainer's eval_loss may give too much weight to padding and to short batches",
    module=TRAINER,
    patches=[
        Patch(
            "trainer:Trainer",
            "evaluation_loop",
            "self dataloader description",
            accelerate.on_evaluation_loop,
            "It gives the losses of all batches the same weight.",
            needs={"trainer:Trainer": "gather_function prediction_step"},
        ),
    ],
)

_PACKED_DOCUMENTS = Feature(
    ("transformers",),
    "Packed documents may attend to each other, unless you call the model with use_cache=False",
    module="transformers.modeling_utils",
    patches=[Patch("modeling_utils:PreTrainedModel", "__call__", "self", on_model_call, "Its cache joins documents.")],
)

# Hugging Face image processors. _deferred/processors.py intercepts these functions and each processor's preprocess
# method.

_STEPS = "image_transforms"
_BACKENDS = "image_processing_backends"

_PROCESSOR_STEPS = Feature(
    ("transformers",),
    "Transformers image processors will run in Python, which is slower",
    module="transformers.image_processing_utils",
    patches=[
        Patch("image_utils", "to_numpy_array", "img", None, "It needs the pixels of a deferred image."),
        Patch(_STEPS, "resize", "image size", None, "It makes an image of the array, and an array of the result."),
        Patch(_STEPS, "center_crop", "image size", None, "It needs the values of the array."),
        Patch(_STEPS, "rescale", "image scale", None, "The same."),
        Patch(_STEPS, "normalize", "image mean std", None, "The same."),
        Patch(_STEPS, "pad", "image padding", None, "The same."),
        Patch(_STEPS, "to_channel_dimension_format", "image channel_dim", None, "The same."),
        Patch(
            "feature_extraction_utils:BatchFeature",
            "convert_to_tensors",
            "self",
            None,
            "It makes tensors of the arrays.",
        ),
    ],
)

_PROCESSOR_BACKENDS = Feature(
    ("transformers",),
    "The backends of Transformers image processors will run in Python, which is slower",
    module=f"transformers.{_BACKENDS}",
    patches=[
        Patch(
            f"{_BACKENDS}:TorchvisionBackend",
            "process_image",
            "self image",
            None,
            "It needs the pixels of a deferred image.",
        ),
        Patch(f"{_BACKENDS}:PilBackend", "process_image", "self image", None, "The same."),
    ],
)

# Lightning

_FIT_LOOP = "loops.fit_loop:_FitLoop"
_EPOCH_LOOP = "loops.training_epoch_loop:_TrainingEpochLoop"
_VALIDATION_LOOP = "loops.evaluation_loop:_EvaluationLoop"
_FETCHER = "loops.fetchers:_PrefetchDataFetcher"
_COMBINED = "utilities.combined_loader:CombinedLoader"
_CONNECTORS = "trainer.connectors.data_connector"
_PROGRESS = {
    "loops.progress:_BatchProgress": "current total increment_completed is_last_batch reset_on_run",
    "loops.progress:_ProcessedTracker": "ready started processed completed",
}
_WRAPPER = "wrappers:_FabricDataLoader"

_LIGHTNING_RESUMES_LOADER = Feature(
    LIGHTNING,
    "A run that resumes from a checkpoint may receive different rows from a Loader",
    [
        Patch(
            _FIT_LOOP,
            "_load_combined_loader_states",
            "self",
            lightning.load_epoch_end_states,
            "It loads no state from the end of an epoch. The lanes and stages would be lost, and a change not noticed.",
            needs={
                _FIT_LOOP: "_combined_loader _combined_loader_states_to_load epoch_progress",
                _COMBINED: "flattened limits",
            },
        ),
        Patch(
            _FIT_LOOP,
            "setup_data",
            "self",
            lightning.on_setup_data,
            "After trainer.estimated_stepping_batches, it has run before the checkpoint is read, and the loaders get "
            "no state.",
        ),
        Patch(
            _EPOCH_LOOP,
            "reset",
            "self",
            lightning.on_epoch_loop_reset,
            "It takes the count of batches from the checkpoint, which may not be the Loader's.",
            needs={_EPOCH_LOOP: "batch_progress restarting", **_PROGRESS},
        ),
        Patch(
            _FETCHER,
            "__iter__",
            "self",
            lightning.disable_prefetch,
            "Without a len, it takes a batch ahead. The state is saved after that batch, so a resume would lose it.",
            needs={_FETCHER: "combined_loader prefetch_batches"},
        ),
        Patch(
            "loops.fit_loop",
            "_set_sampler_epoch",
            "dataloader epoch",
            lightning_cycles.on_set_training_epoch,
            "It tells only the user's sampler. A state from the end of an epoch would then give an empty iteration.",
            needs={_FIT_LOOP: "max_batches restarting", _COMBINED: "_mode"},
        ),
        Patch(
            "loops.evaluation_loop",
            "_set_sampler_epoch",
            "dataloader epoch",
            lightning_cycles.on_set_epoch,
            "The same, for validation.",
        ),
    ],
    category=ResumeWarning,
)

_LIGHTNING_GATHERS = Feature(
    LIGHTNING,
    "Checkpoints will contain the Loader's state for rank 0 only",
    [
        Patch(
            _FIT_LOOP,
            "on_save_checkpoint",
            "self",
            lightning.save_all_ranks,
            "Only the state of rank 0 is written.",
            needs={
                _FIT_LOOP: "_combined_loader",
                _COMBINED: "flattened",
                "trainer.trainer:Trainer": "interrupted world_size",
            },
        ),
    ],
    category=ResumeWarning,
)

_FABRIC_GATHERS = Feature(
    FABRIC,
    "fabric.save will save the Loader's state for rank 0 only, unless you pass shardfeed.AllRanks(loader)",
    [
        Patch(
            "fabric:Fabric",
            "save",
            "self path state",
            lightning_gathering.on_fabric_save,
            "Only the state of rank 0 is written.",
        ),
    ],
    category=ResumeWarning,
)

_LIGHTNING_OVERFITS = Feature(
    LIGHTNING,
    "overfit_batches may fail on a Loader",
    [
        Patch(
            _CONNECTORS,
            "_update_dataloader",
            "dataloader sampler",
            lightning.disable_shuffling,
            "For overfit_batches, it turns shuffling off by rebuilding a DataLoader.",
        ),
    ],
)

_LIGHTNING_SHARDS = Feature(
    LIGHTNING,
    "With tensor parallelism, you must pass the rank and world_size of the data-parallel group to the Loader",
    [
        Patch(
            f"{_CONNECTORS}:_DataConnector",
            "_prepare_dataloader",
            "self dataloader shuffle mode",
            strategies.on_prepare_dataloader,
            "It shards only a DataLoader by the strategy's data-parallel ranks.",
            needs={"trainer.trainer:Trainer": "distributed_sampler_kwargs"},
        ),
    ],
)

_LIGHTNING_SIZES = Feature(
    LIGHTNING,
    "DeepSpeedStrategy may not find a Loader's batch size",
    [
        Patch(
            "strategies.deepspeed:DeepSpeedStrategy",
            "_auto_select_batch_size",
            "self",
            None,
            "strategies.NoBatchSampler knows it by its name.",
        ),
    ],
)

_LIGHTNING_RESUMES_DATALOADER = Feature(
    LIGHTNING,
    lightning_dataloader.IMPACT,
    [
        Patch(
            _FIT_LOOP,
            "on_save_checkpoint",
            "self",
            lightning_dataloader.on_save,
            "It saves a state that is ahead of the loop, and only that of rank 0.",
            needs={
                _FIT_LOOP: "_combined_loader _data_fetcher epoch_loop max_batches",
                _EPOCH_LOOP: "batch_progress val_loop",
                _VALIDATION_LOOP: "_combined_loader batch_progress setup_data",
                **_PROGRESS,
            },
        ),
        Patch(
            _EPOCH_LOOP,
            "_should_check_val_fx",
            "self data_fetcher",
            None,
            "The wrapper of on_save_checkpoint calls it.",
        ),
        Patch(
            _VALIDATION_LOOP,
            "increment_progress_to_evaluation_end",
            "self",
            None,
            "It draws a seed too late, so the wrapper of on_run_start calls it.",
            needs={_EPOCH_LOOP: "restarted_on_train_batch_end"},
            since=(2, 5),  # with an older version, the other patches must still apply, to refuse a resume
        ),
        Patch(
            "loops.evaluation_loop",
            "_set_sampler_epoch",
            "dataloader epoch",
            lightning_dataloader.on_set_validation_epoch,
            "It precedes each validation. A resume may skip one, so its samples must not affect later shuffles.",
        ),
        Patch(
            _FIT_LOOP,
            "setup_data",
            "self",
            lightning_dataloader.on_setup_data,
            "It counts the epochs between reloads from the resume, and begins an iteration.",
            needs={_FIT_LOOP: "_last_train_dl_reload_epoch _should_reload_train_dl"},
        ),
        Patch(
            _FIT_LOOP,
            "on_load_checkpoint",
            "self state_dict",
            lightning_dataloader.on_load,
            "It doesn't know our key.",
            needs={_FIT_LOOP: "epoch_progress"},
        ),
        Patch(
            _FIT_LOOP,
            "_load_combined_loader_states",
            "self",
            lightning_dataloader.recover_missed_checkpoint,
            "It is the first call after train_dataloader, which may have imported us.",
            needs={
                "trainer.trainer:Trainer": "ckpt_path _checkpoint_connector",
                "trainer.connectors.checkpoint_connector:_CheckpointConnector": "_loaded_checkpoint",
            },
        ),
        Patch(
            _FIT_LOOP,
            "reset",
            "self",
            lightning_dataloader.on_fit_loop_reset,
            "After an epoch's last batch, it treats the next epoch as started.",
            needs={_FIT_LOOP: "reset_restart_stage restarted_mid_epoch"},
            since=(2, 5),
        ),
        Patch(
            _EPOCH_LOOP,
            "reset",
            "self",
            lightning_dataloader.on_epoch_loop_reset,
            "It warns that it can't resume a loader without state_dict, as under python -m shardfeed.",
        ),
        Patch(
            _EPOCH_LOOP,
            "on_run_start",
            "self data_fetcher",
            lightning_dataloader.on_run_start,
            "The first iteration has begun before the epoch is set.",
            needs={
                _EPOCH_LOOP: "_num_ready_batches_reached",
                _FIT_LOOP: "_combined_loader_states_to_load",
                _FETCHER: "batches done fetched",
                _COMBINED: "_iterator _mode flattened",
                "utilities.combined_loader:_ModeIterator": "iterators",
            },
        ),
        Patch(
            "loops.fit_loop", "_set_sampler_epoch", "dataloader epoch", None, "The wrapper of on_run_start calls it."
        ),
        Patch(
            _COMBINED,
            "_state_dicts",
            "self",
            lightning_dataloader.on_state_dicts,
            "With our states in it, a checkpoint would need shardfeed.",
        ),
        Patch(
            _COMBINED,
            "_load_state_dicts",
            "self states",
            lightning_dataloader.on_load_state_dicts,
            "It would miss the states that were left out.",
        ),
        Patch(
            _CONNECTORS,
            "_update_dataloader",
            "dataloader sampler mode",
            lightning_dataloader.on_update_dataloader,
            "It runs a copy in place of the user's loader.",
        ),
    ],
    category=ResumeWarning,
)

_FABRIC_RESUMES = Feature(
    FABRIC,
    fabric.IMPACT,
    [
        Patch(
            "fabric",
            "_update_dataloader",
            "dataloader sampler",
            fabric.on_update_dataloader,
            "It runs a copy in place of the user's loader.",
        ),
        Patch(_WRAPPER, "__init__", "self dataloader", fabric.on_init, "The wrapper has no state_dict."),
        Patch(
            _WRAPPER,
            "__iter__",
            "self",
            fabric.on_iter,
            "It gives the sampler its own count of iterations as the epoch.",
            needs={_WRAPPER: "_dataloader _num_iter_calls"},
        ),
    ],
    category=ResumeWarning,
)

# Hooks for the position check in resumes.py

_UNCHECKED = "shardfeed may not detect it if %s resumes without restoring the loader's position"

_ACCELERATE_CHECKS = Feature(
    (ACCELERATE,),
    _UNCHECKED % "Accelerate or Trainer",
    [
        Patch(
            _ACCELERATOR, "backward", "self loss", resumes.on_backward, "It shows that the last batch was for training."
        ),
    ],
    category=ResumeWarning,
)

_LIGHTNING_CHECKS = Feature(
    LIGHTNING,
    _UNCHECKED % "Lightning",
    [
        Patch(
            _EPOCH_LOOP,
            "advance",
            "self data_fetcher",
            resumes.on_lightning_advance,
            "It takes a batch.",
            needs={_FIT_LOOP: "_data_fetcher", **_PROGRESS},
        ),
        Patch(
            "loops.optimization.automatic:_AutomaticOptimization",
            "run",
            "self optimizer batch_idx kwargs",
            resumes.on_lightning_step,
            "It trains on the batch, so it is the last chance to stop a wrong resume.",
        ),
        Patch(
            "loops.optimization.manual:_ManualOptimization",
            "run",
            "self kwargs",
            resumes.on_lightning_step,
            "The same.",
        ),
    ],
    category=ResumeWarning,
)

_FABRIC_CHECKS = Feature(
    FABRIC,
    _UNCHECKED % "Fabric",
    [
        Patch(
            "fabric:Fabric",
            "save",
            "self path state",
            resumes.on_fabric_save,
            "A checkpoint doesn't say if it is from between epochs.",
        ),
        Patch(
            "fabric:Fabric",
            "load",
            "self path state",
            resumes.on_fabric_load,
            "With an optimizer in the state, it resumes a run.",
        ),
        Patch(
            "fabric:Fabric",
            "backward",
            "self tensor",
            resumes.on_backward,
            "It shows that the last batch was for training.",
        ),
    ],
    category=ResumeWarning,
)

_CHECKS = [_ACCELERATE_CHECKS, _LIGHTNING_CHECKS, _FABRIC_CHECKS]

# These features are applied when shardfeed is imported, because a program may load a checkpoint before it creates
# its first loader, or import transformers after it has read a batch.
AT_IMPORT = [_ACCELERATE_SAVES, _LIGHTNING_RESUMES_DATALOADER, _PACKED_DOCUMENTS, *_CHECKS]
FOR_LOADER = [
    _ACCELERATE_PREPARES,
    _ACCELERATE_SKIPS,
    _ACCELERATE_GATHERS,
    _ACCELERATE_SAVES,
    _TRAINER_SAVES,
    _TRAINER_EVALUATES,
    _PACKED_DOCUMENTS,
    _LIGHTNING_RESUMES_LOADER,
    _LIGHTNING_GATHERS,
    _FABRIC_GATHERS,
    _LIGHTNING_OVERFITS,
    _LIGHTNING_SHARDS,
    _LIGHTNING_SIZES,
    _PROCESSOR_STEPS,
    _PROCESSOR_BACKENDS,
    *_CHECKS,
]
FOR_DATALOADER = [
    _ITERATOR,
    _AUGMENTERS,
    _ACCELERATE_ADAPTS,
    _ACCELERATE_SAVES,
    _TRAINER_SAVES,
    _LIGHTNING_RESUMES_DATALOADER,
    _FABRIC_RESUMES,
    _PROCESSOR_STEPS,
    _PROCESSOR_BACKENDS,
    *_CHECKS,
]
