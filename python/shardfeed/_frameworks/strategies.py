"""Expose a Loader's batch size to Lightning's strategies, and pass their data-parallel rank to the Loader."""

import sys
from types import SimpleNamespace
from typing import Any

from .protocols import LoaderLike
from .wrapping import Function, around, is_loader


@around
def on_prepare_dataloader(
    original: Function, connector: Any, dataloader: object, *args: object, **kwargs: object
) -> object:
    """Wrap Lightning's _prepare_dataloader to pass the strategy's data-parallel rank and world size to a Loader."""
    # With tensor parallelism, a strategy shards by the data-parallel dimension of its mesh.
    if is_loader(dataloader):
        shard = connector.trainer.distributed_sampler_kwargs or {}
        known = "rank" in shard and "num_replicas" in shard
        dataloader._reader.ranks.of_strategy = (shard["rank"], shard["num_replicas"]) if known else None
    return original(connector, dataloader, *args, **kwargs)


class NoBatchSampler:
    """A descriptor for the default value of Loader.batch_sampler, which is None except for DeepSpeedStrategy.

    DeepSpeedStrategy reads batch_sampler.batch_size in the same call that creates the first Loader. By then it is
    too late to wrap that method, so the descriptor recognizes the caller instead.
    """

    def __get__(self, loader: LoaderLike | None, kind: type | None = None) -> SimpleNamespace | None:
        if loader is not None and sys._getframe(1).f_code.co_name == "_auto_select_batch_size":
            return SimpleNamespace(batch_size=loader.batch_size or 1)
        return None
