"""Turn a failure of the user's code, or the exit of a transform worker, into the exception for the training loop."""

import re

from .._data.blame import message_of
from .._feed.calls import WorkerEnded
from .._feed.process import Feed
from .._workers.outputs.errors import Failure

_CUDA_IN_FORK = re.compile("CUDA in forked subprocess|CUDA error: initialization error")
_NO_CUDA = (
    " CUDA cannot be used in a forked worker. Pass num_workers=0 to run your code in the main process, or give a Loader"
    ' multiprocessing_context="spawn".'
)


def to_user_error(error: Failure | WorkerEnded, feed: Feed) -> BaseException:
    """Convert a failure in user code, or a worker's exit, to the exception to raise in the training loop.

    feed is the connection to the reader process, and refers to the workers.

    A Failure wraps an exception, and adds the row or batch in which it occurred. A WorkerEnded reports a worker's exit,
    and may arrive either on its own or wrapped in a Failure.
    """
    cause = error.error if isinstance(error, Failure) else error
    if isinstance(cause, WorkerEnded) and feed.workers is not None:
        reason: BaseException = feed.workers.abort_and_diagnose(str(cause))
        return reason
    if isinstance(error, WorkerEnded):  # feed.workers is None, so the reason for the exit is unknown
        return RuntimeError("The Loader's worker processes have exited. Call iter(loader) again to restart them.")
    # What remains is a Failure. If a Stream's transform ran in this process, use its original exception and traceback.
    local_transform = feed.in_loop()  # None unless this process runs that transform
    failure: Failure = error if local_transform is None else local_transform.restore_exception(error)
    is_from_worker = bool(failure.trace)  # only workers send their traceback as text
    used_cuda_in_fork = is_from_worker and _CUDA_IN_FORK.search(message_of(failure.error))
    return failure.to_exception(_NO_CUDA if used_cuda_in_fork else "")
