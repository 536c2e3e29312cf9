"""Integrate Loader and DataLoader with Accelerate, the Hugging Face Trainer, Lightning and JAX.

The training frameworks assume PyTorch's DataLoader. They rebuild it in order to shard it, skip batches or disable
shuffling, and they offer no hook through which a different loader could do those things itself. This package
therefore wraps some of their functions. The wrappers have no effect on loaders from other libraries. A framework
is never imported unless the user's program imports it.

Terms
-----

- An iteration is one whole `for batch in loader` loop.
- A wrapper, or hook, is a function decorated with @around. It runs in place of a framework function, which it
  receives as the argument `original`.
- An adapter is Accelerate's DataLoaderAdapter, the object that accelerator.prepare returns for a DataLoader.
- A DataLoader's Record describes one iteration, and is the content of its saved state.

The patch table
---------------

patches.py lists every wrapped function, and no other module may wrap one. A Patch specifies the function's owner,
name and leading parameters, the wrapper, the reason for it, and any other attributes that the wrapper needs. A
Feature is a list of patches that only work together, plus a sentence that describes what breaks without them.

installing.py applies the table. A Loader calls install whenever it is used, which applies FOR_LOADER to the
frameworks imported so far. The first use of DataLoader calls hook_dataloaders, which applies FOR_DATALOADER
immediately, or as soon as each framework is imported (_base/importing.py). Importing shardfeed does the same for
AT_IMPORT. wrapping.py replaces the functions, and ensures that no wrapper is applied to a function twice.

The compatibility check
-----------------------

Many of the wrapped functions are private, so any framework release may change them. Before installing.apply
modifies anything, versions.find_mismatch checks each of a feature's patches against the imported library: the
function must exist and accept the listed parameters, and the required attributes must exist. If any patch fails
the check, the whole feature is skipped with a single warning. The other features are still applied. Version
numbers matter only for patches that set `since`, which older versions don't need. The check cannot detect a
function whose behavior changes while its signature stays the same.

For example, Accelerate's skip_first_batches(dataloader, num_batches) would build a DataLoader from a Loader. Its
wrapper, accelerate.on_skip_first_batches, returns a Rest object instead, which starts the Loader's next iteration
at that batch. If a new Accelerate release renamed num_batches, the function would be left unpatched, and the
warning would begin: "shardfeed is not compatible with accelerate 2.0: data_loader.skip_first_batches has an
unexpected signature."

The wrappers
------------

                for Loader                     for DataLoader
    Accelerate  accelerate.py                  accelerate_dataloader.py
    Lightning   lightning.py, strategies.py    lightning_dataloader.py, fabric.py

accelerate_checkpoints.py and trainer_checkpoints.py save the state of either loader type in the frameworks'
checkpoints. lightning_gathering.py adds the other ranks' states to Lightning and Fabric checkpoints.
lightning_cycles.py maps Lightning's epochs to a Loader's epochs. resumes.py detects a wrong resume, and refusing.py
stops it on all ranks. trainer.py checks Trainer's settings, and packed_documents.py keeps a row's documents apart in
transformers models. jax.py converts batches, and patches nothing.

Type checking
-------------

The wrappers use private members of Loader and DataLoader, but importing those classes would create an import
cycle. protocols.py therefore declares the members, and is_loader and is_dataloader in wrapping.py narrow an object
to those protocols. python/check_protocols.py makes mypy compare the protocols with the real classes, so type
checking fails if a member is renamed. To use another member, add it to its protocol. Framework objects are typed
as Any.
"""

from . import resumes
from .accelerate import ActiveIteration, Rest
from .installing import hook_checkpoints, hook_dataloaders, install
from .jax import to_jax

__all__ = ["ActiveIteration", "Rest", "hook_checkpoints", "hook_dataloaders", "install", "resumes", "to_jax"]
