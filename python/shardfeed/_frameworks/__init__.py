"""Make Loader and DataLoader work with Accelerate, the Trainer of transformers, Lightning and JAX.

These frameworks assume PyTorch's DataLoader. They rebuild it to shard it, to skip batches or to stop its shuffling, and
they have no hook through which another loader could do that itself. So this package wraps some of their functions.
For loaders that aren't ours, the wrappers change nothing. No framework is imported unless the program imports it.

The table of patches
--------------------

patches.py lists every function that is wrapped, and nothing else may wrap one. A Patch has the function's owner and
name, its first parameters, the wrapper, the reason, and the other attributes that the wrapper needs. A Feature is a
list of patches that work only together, with a sentence about what is lost without them.

installing.py applies the table. A Loader calls install whenever it is used, which applies FOR_LOADER to the frameworks
that are imported by then. The first use of DataLoader calls hook_dataloaders, which applies FOR_DATALOADER now, or
right after a framework's import (_base/importing.py). The import of shardfeed does the same for AT_IMPORT.
wrapping.py replaces a function, once for each wrapper.

The version check
-----------------

Many of these functions are private, and any release of a framework may change them. So before installing.apply changes
anything, versions.mismatch checks each patch of the feature against the imported library: the function must exist, it
must take those parameters, and the needed attributes must exist. If one patch fails, none of that feature is applied,
and the user gets one warning. The other features still apply. Version numbers matter only for a patch with `since`,
which older versions don't need. The check can't see a function that keeps its signature and changes its behavior.

For example, Accelerate's skip_first_batches(dataloader, num_batches) would build a DataLoader from a Loader. Its
wrapper, accelerate.skipping, returns a Rest instead, which starts the Loader's next iteration at that batch. If a new
Accelerate renamed num_batches, the function would stay as it is, and the warning would begin: "shardfeed doesn't fit
accelerate 2.0: data_loader.skip_first_batches has other parameters."

The wrappers
------------

                for Loader                     for DataLoader
    Accelerate  accelerate.py                  accelerate_dataloader.py
    Lightning   lightning.py, strategies.py    lightning_dataloader.py, fabric.py

accelerate_checkpoints.py and trainer_checkpoints.py keep the states of both loaders in the frameworks' checkpoints.
lightning_gathering.py adds the states of the other ranks to those of Lightning and Fabric.
lightning_cycles.py numbers a Loader's epochs. resumes.py, schedule.py and trainer.py only warn of mistakes. jax.py
converts batches, and patches nothing.

The types of the loaders
------------------------

The wrappers use private members of Loader and DataLoader, but can't import those classes, whose packages import this
one. So protocols.py declares these members, and is_loader and is_dataloader in wrapping.py narrow an object to its
protocols. python/check_protocols.py makes mypy compare them with the real classes, so it fails if one of the members is
renamed. To use another member, add it to its protocol. The frameworks' own objects are typed as Any.
"""

from . import resumes
from .accelerate import ActiveIteration, Rest
from .installing import hook_checkpoints, hook_dataloaders, install
from .jax import to_jax

__all__ = ["ActiveIteration", "Rest", "hook_checkpoints", "hook_dataloaders", "install", "resumes", "to_jax"]
