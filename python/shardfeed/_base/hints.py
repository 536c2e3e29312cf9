"""Names for the types that this package's parts pass around.

Most are the user's own values, of which nothing is known. They are Any and not object, since the code looks at their types
at run time in ways that a type checker can't follow.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Callable

import numpy

if TYPE_CHECKING:
    Array = numpy.ndarray[Any, numpy.dtype[Any]]
else:
    Array = numpy.ndarray  # old versions of numpy have no type arguments

UserDataset = Any  # a Dataset or an IterableDataset, or any object that works as one
Index = Any  # what a sampler yields for one row or one batch. A row's needn't be a number.
Sample = Any  # what a Dataset or a transform returns for one row, or one value in that
Collated = Any  # what a collator returns: the batch that the loop gets
Transform = Any  # a callable, whose attributes may be read as those of the torchvision transform that it is
RandomGenerator = Any  # of random, numpy or torch
Json = dict[str, Any]  # a message to or from Go

Collator = Callable[[Any], Collated]
WorkerInit = Callable[[int], object]  # a worker_init_fn
