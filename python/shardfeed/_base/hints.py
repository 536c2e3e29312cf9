"""Type aliases that are shared across the package.

Most describe the user's values, which can be of any type. They are Any rather than object, because the code inspects
them at run time in ways that a type checker can't follow.
"""

from collections.abc import Callable
from typing import Any

import numpy

Array = numpy.ndarray[Any, numpy.dtype[Any]]
UserDataset = Any  # a Dataset or an IterableDataset, or any object that works as one
Index = Any  # what a sampler yields for one row or one batch; not necessarily an integer
Sample = Any  # what a Dataset or a transform returns for one row, or one field of it
Collated = Any  # what a collator returns: the batch that the training loop receives
Transform = Any  # a callable; if it is a torchvision transform, its attributes may be read too
RandomGenerator = Any  # a random number generator from random, numpy or torch
Json = dict[str, Any]  # a message to or from Go

Collator = Callable[[Any], Collated]
WorkerInit = Callable[[int], object]  # a worker_init_fn
