"""Check that the patch table lists every patched function, and that incompatible libraries cause a warning.

One process checks the patches for Loader, and a second checks the patches for DataLoader.
"""

import importlib
import importlib.util
import inspect
import sys
import warnings
from contextlib import contextmanager
from unittest import mock

import lightning
import pytest
import torch

import shardfeed
from common import fork_ranks
from shardfeed._frameworks import hook_dataloaders, installing, patches, versions
from shardfeed._frameworks.wrapping import has_wrapper
from shardfeed._base.oldest import OLDEST, is_before

LIBRARIES = "torch", "accelerate", "lightning", "transformers"
BACKENDS = "transformers.image_processing_backends"  # this module does not exist in transformers 4

importlib.import_module(BACKENDS if importlib.util.find_spec(BACKENDS) else "transformers.image_processing_utils")


def use_loader():
    shardfeed.Loader(range(4), 2, num_workers=0).close()


def use_dataloader():
    shardfeed.DataLoader(range(4), 2).close()
    hook_dataloaders()  # normally called only on the first import


def applicable_patches(features):
    """Yield (package, feature, patch) for each patch that applies to the installed library versions."""
    for feature in features:
        package = feature.packages[0]
        for patch in feature.patches:
            if package.startswith(LIBRARIES) and not is_before(package.partition(".")[0], patch.since):
                yield package, feature, patch


def snapshot_functions():
    """Map (module or class, name) to (function, code object) for every loaded function in LIBRARIES."""
    modules = [
        module
        for name, module in sys.modules.items()
        if name.partition(".")[0] in LIBRARIES and inspect.ismodule(module)
    ]
    classes = {value for module in modules for value in vars(module).values() if issubclass(type(value), type)}
    return {
        (owner, name): (value, value.__code__)
        for owner in [*modules, *classes]
        for name, value in vars(owner).items()
        if type(value) is type(snapshot_functions)
    }


def check_only_listed_functions_are_patched(use, features):
    before = snapshot_functions()
    use()
    changed = {now[0] for place, now in snapshot_functions().items() if place in before and now != before[place]}
    listed = {
        getattr(versions.find_owner(package, patch.owner), patch.name)
        for package, _, patch in applicable_patches(features)
        if patch.wrapper
    }
    at_import = {
        getattr(versions.find_owner(package, patch.owner), patch.name)
        for package, _, patch in applicable_patches(patches.AT_IMPORT)
        if patch.wrapper
    }
    assert changed | at_import == listed | at_import, changed ^ listed
    assert all(
        has_wrapper(getattr(versions.find_owner(package, patch.owner), patch.name), patch.wrapper)
        for package, _, patch in applicable_patches(features)
        if patch.wrapper
    )


@contextmanager
def expect_warning(feature, reason):
    installing._applied.clear()
    versions._warned.clear()
    with pytest.warns(UserWarning) as caught:
        yield
    messages = [str(warning.message) for warning in caught if feature.impact in str(warning.message)]
    assert len(messages) == 1 and f"{reason}. {feature.impact}. " in messages[0], (reason, messages)


def check_incompatible_functions_warn(use, features):
    for package, feature, patch in applicable_patches(features):
        owner = versions.find_owner(package, patch.owner)
        parameters = patch.parameters.split()
        renamed = eval(f"lambda {', '.join([*parameters[:-1], 'other'])}: None")
        longer = eval(f"lambda {', '.join(parameters)}, *, more: None")
        for function, problem in (
            (None, "is missing"),
            (renamed, "has an unexpected signature"),
            (longer, "has an unexpected signature"),
        ):
            with mock.patch.object(owner, patch.name, function), expect_warning(feature, f"{patch.name} {problem}"):
                use()
                use()


def check_upgrade_advice_depends_on_version(use, features):
    for feature in features:
        package, patch = feature.packages[0], feature.patches[0]
        if not package.startswith(LIBRARIES):
            continue
        library = package.partition(".")[0]
        major, minor = OLDEST[library]
        for version, advice in (
            (f"{major}.{minor - 1}.9", f"Upgrade {library} to {major}.{minor} or later."),
            ("99.0", "Upgrade shardfeed"),
        ):
            versions._warned.clear()
            installing._applied.clear()
            with (
                mock.patch.object(versions.find_owner(package, patch.owner), patch.name, None),
                mock.patch.object(sys.modules[library], "__version__", version),
            ):
                with pytest.warns(UserWarning, match=f"is not compatible with {library} {version}: .*{advice}"):
                    use()


class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.weight = torch.nn.Parameter(torch.ones(1))

    def training_step(self, batch):
        return self.weight.sum()

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.1)


def check_unsupported_lightning_trains_but_does_not_resume():
    def fit(kind, steps, checkpoint=None):
        trainer = lightning.Trainer(max_steps=steps, logger=False, enable_checkpointing=False)
        trainer.fit(Model(), kind(range(8), 2, num_workers=0), ckpt_path=checkpoint)
        trainer.save_checkpoint("last.ckpt")

    with mock.patch.object(lightning, "__version__", "2.4.0"):
        for kind in shardfeed.Loader, shardfeed.DataLoader:
            fit(kind, 2)
            with pytest.raises(ValueError, match="can resume at the wrong batch. Upgrade lightning to 2.5"):
                fit(kind, 4, "last.ckpt")


def check_fit_with_missing_lightning_method():
    """Check that shardfeed's setup_data wrapper does not call a method of Lightning that is missing."""
    model = Model()
    loop = lightning.pytorch.loops.fit_loop._FitLoop
    trainer = lightning.Trainer(max_epochs=1, logger=False, enable_checkpointing=False, enable_progress_bar=False)
    calls = []
    trainer.fit_loop._load_combined_loader_states = lambda: calls.append(sys._getframe(1).f_globals["__name__"])
    with (
        mock.patch.object(loop, "_load_combined_loader_states", None),
        pytest.warns(UserWarning, match="_load_combined_loader_states is missing"),
    ):
        trainer.fit(model, shardfeed.Loader(range(4), 2, num_workers=0))
    assert trainer.global_step == 2 and calls == [loop.__module__]


def check(rank, world):
    use, features = [(use_loader, patches.FOR_LOADER), (use_dataloader, patches.FOR_DATALOADER)][rank]
    features = [feature for feature in features if feature.module != BACKENDS or BACKENDS in sys.modules]
    warnings.filterwarnings("error", "shardfeed")
    check_only_listed_functions_are_patched(use, features)
    check_incompatible_functions_warn(use, features)
    check_upgrade_advice_depends_on_version(use, features)


fork_ranks(lambda rank, world: check_fit_with_missing_lightning_method(), 1)
fork_ranks(lambda rank, world: check_unsupported_lightning_trains_but_does_not_resume(), 1)
fork_ranks(check, 2)
