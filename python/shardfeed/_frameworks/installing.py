"""Apply the patch table to the libraries that the program imports."""

from functools import partial

from .._base.importing import after_import, is_imported
from .._base.oldest import is_before
from .patches import AT_IMPORT, FOR_DATALOADER, FOR_LOADER, Feature
from .versions import find_owner, find_mismatch, warn_incompatible
from .wrapping import wrap, wrap_in_place

# Maps (package, Feature.impact) to the feature's target functions as they were after it was last applied. Comparing
# them detects a function that the program has replaced since.
_applied: dict[tuple[str, str], list[object]] = {}


def install() -> None:
    """Apply the patches that Loader needs to all frameworks imported so far.

    A Loader calls this repeatedly, because a framework may be imported at any time.
    """
    for feature in FOR_LOADER:
        for package in feature.packages:
            if is_imported(feature.module or package):
                apply(feature, package)


def hook_dataloaders() -> None:
    """Apply the patches that DataLoader needs to each framework, either now or as soon as it is imported."""
    _apply_after_import(FOR_DATALOADER)


def hook_checkpoints() -> None:
    """Apply the patches that cannot wait for a loader to each framework, either now or as soon as it is imported."""
    _apply_after_import(AT_IMPORT)


def _apply_after_import(features: list[Feature]) -> None:
    for feature in features:
        for package in feature.packages:
            after_import(feature.module or package, partial(_apply_to_module, feature, package))


def _apply_to_module(feature: Feature, package: str, module: object) -> None:
    apply(feature, package)


def apply(feature: Feature, package: str) -> None:
    """Apply the feature's patches to an imported package. If any patch is incompatible, warn and apply none."""
    key = package, feature.impact
    if _applied.get(key) == _target_functions(feature, package):
        return
    library = package.partition(".")[0]
    patches = [patch for patch in feature.patches if not is_before(library, patch.since)]
    reason = next(filter(None, (find_mismatch(package, patch) for patch in patches)), "")
    if reason:
        warn_incompatible(package, reason, feature.impact, feature.category)
    else:
        for patch in patches:
            if patch.wrapper is not None:
                install_wrapper = wrap_in_place if patch.in_place else wrap
                install_wrapper(find_owner(package, patch.owner), patch.name, patch.wrapper)
    _applied[key] = _target_functions(feature, package)


def _target_functions(feature: Feature, package: str) -> list[object]:
    return [getattr(find_owner(package, patch.owner), patch.name, None) for patch in feature.patches]
