"""Make mypy verify that the loaders satisfy the protocols through which shardfeed._frameworks uses them.

Nothing runs this file. It is outside the package, since _frameworks may not import the packages of the loaders.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from shardfeed._dataloader.loader import DataLoader
    from shardfeed._frameworks.protocols import DataLoaderClass, DataLoaderLike, LoaderLike
    from shardfeed._loading.loader import Loader

    def check(loader: Loader, dataloader: DataLoader[object]) -> tuple[LoaderLike, DataLoaderLike, DataLoaderClass]:
        return loader, dataloader, type(dataloader)
