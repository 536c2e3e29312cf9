"""The fetcher of a DataLoader with an executor. Importing this module imports Dask."""

from ..._batches.transfer import Transfer
from ..reading.reader_spec import ReaderSpec
from ..remote.executor import RemoteWorkers, executor_ignored_warning
from ..remote.pool import RelayPool, UnpicklableError
from ..state.sampler_stack import TorchLoader
from ..tracking.position import Position
from .worker_fetcher import WorkerFetcher


def remote_fetcher(
    loader: TorchLoader, spec: ReaderSpec, transfer: Transfer | None, position: Position
) -> WorkerFetcher:
    """Return a fetcher that loads batches on a Dask cluster.

    If the Dataset cannot be pickled, raise TypeError, or fall back to local workers if the cluster was selected only by
    SHARDFEED_EXECUTOR.
    """
    pacer = position.times.pacer
    pool = None
    try:
        pool = RelayPool(loader, spec, position)
    except UnpicklableError as reason:
        if isinstance(loader.num_workers, RemoteWorkers):
            raise TypeError(
                f"Cannot use an executor because {reason}. Create locks and open files on first use in the worker. "
                "Replace shared values with plain attributes, and set persistent_workers=False if they change."
            ) from None
        position.warn_once(executor_ignored_warning(str(reason)))
        pacer.begin(pacer.settings._replace(executor=None))
    return WorkerFetcher(loader, spec, transfer, position, pool)
