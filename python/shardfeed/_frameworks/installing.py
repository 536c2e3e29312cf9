"""Apply the table of patches to the libraries that the program imports."""

from __future__ import annotations

from functools import partial

from .._base.importing import after_import, is_imported
from .._base.oldest import is_before
from .patches import AT_IMPORT, FOR_DATALOADER, FOR_LOADER, Feature
from .versions import find, mismatch, warn_of_version
from .wrapping import wrap, wrap_in_place

# By package and loss, the functions of a feature after it was last applied. A program may replace one later.
_applied: dict[tuple[str, str], list[object]] = {}


def install() -> None:
    """Patch the frameworks that are imported, for Loaders.

    A Loader calls this often, since a framework may be imported at any time.
    """
    for feature in FOR_LOADER:
        for package in feature.packages:
            if is_imported(feature.module or package):
                apply(feature, package)


def hook_dataloaders() -> None:
    """Make the frameworks keep the iterator and the state of a DataLoader, whenever they are imported."""
    _hook(FOR_DATALOADER)


def hook_checkpoints() -> None:
    """Notice the checkpoints that the frameworks load, whenever they are imported."""
    _hook(AT_IMPORT)


def _hook(features: list[Feature]) -> None:
    for feature in features:
        for package in feature.packages:
            after_import(feature.module or package, partial(_apply_to_module, feature, package))


def _apply_to_module(feature: Feature, package: str, module: object) -> None:
    apply(feature, package)


def apply(feature: Feature, package: str) -> None:
    """Apply all patches of a feature to an imported package, or warn of the first that doesn't fit it."""
    key = package, feature.loss
    if _applied.get(key) == _functions(feature, package):
        return
    library = package.partition(".")[0]
    patches = [patch for patch in feature.patches if not is_before(library, patch.since)]
    reason = next(filter(None, (mismatch(package, patch) for patch in patches)), "")
    if reason:
        warn_of_version(package, reason, feature.loss, feature.category)
    else:
        for patch in patches:
            if patch.wrapper is not None:
                how = wrap_in_place if patch.in_place else wrap
                how(find(package, patch.owner), patch.name, patch.wrapper)
    _applied[key] = _functions(feature, package)


def _functions(feature: Feature, package: str) -> list[object]:
    return [getattr(find(package, patch.owner), patch.name, None) for patch in feature.patches]
