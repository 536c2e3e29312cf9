"""Find out whether itertools.cycle reads a loader, directly or through wrappers such as tqdm."""

import gc
import itertools
import sys
import traceback
from collections.abc import Iterable, Iterator
from types import GeneratorType

_MAX_WRAPPERS = 32  # the number of objects to visit behind each cycle


def is_cycled(iterators: Iterable[object]) -> bool:
    """Scan the heap, and report whether itertools.cycle wraps any of the iterators. Call this from their __next__."""
    iterator_ids = set(map(id, iterators))
    running_frames = {id(frame) for frame, _ in traceback.walk_stack(sys._getframe())}
    cycles = [each for each in gc.get_objects() if type(each) is itertools.cycle]
    for source in itertools.chain.from_iterable(map(_wrapped_iterators, cycles)):
        # A running generator hides its variables from the garbage collector, but its frame shows that it has called us.
        is_calling_us = type(source) is GeneratorType and id(source.gi_frame) in running_frames
        if is_calling_us or id(source) in iterator_ids:
            return True
    return False


def _wrapped_iterators(iterator: object) -> list[object]:
    """Return `iterator` and all iterators that it wraps, including the tuples that hold zip's and map's inputs."""
    found = [iterator]
    for each in itertools.islice(found, _MAX_WRAPPERS):
        held = gc.get_referents(each)[:_MAX_WRAPPERS]
        found += [value for value in held if issubclass(type(value), (Iterator, tuple))]
    return found
