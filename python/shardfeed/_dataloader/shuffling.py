"""Keep a resumed run from shuffling as in its first epochs again."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from zlib import crc32

import torch

from .._workers.states import set_torch_state, torch_state
from .record import Record


class Shuffling:
    """Chooses the generator that the start of a pass draws from.

    shuffle=True draws from torch's generator, which belongs to the loop. If the program doesn't restore
    that with its checkpoint, passes draw from a copy of the saved generator instead.
    """

    def __init__(self) -> None:
        self.origin: int | None = None  # a checksum of torch's generator before the run's first pass
        self._began = False
        self._copy: bytes | None = None
        self._other_seed: int | None = None  # with which this process has started, if the run had another

    def load(self, saved: Record) -> None:
        """Take the generator of a state."""
        assert saved.now is not None and saved.now.states.torch is not None
        self.origin = saved.origin
        self._began = True
        self._copy = saved.now.states.torch
        generator = torch.Generator()
        set_torch_state(generator, self._copy)
        self._other_seed = None if generator.initial_seed() == torch.initial_seed() else torch.initial_seed()

    def begin(self) -> bool:
        """Note a new pass, and report whether it must draw from the copy."""
        if not self._began:
            self.origin = _checksum()
        elif self._copy is None and self.origin == _checksum():  # the program seeds each pass alike
            self.origin = None
        self._began = True
        return self.is_behind()

    def is_behind(self) -> bool:
        """Report whether torch's generator is as a new process has it."""
        return self._copy is not None and (torch.initial_seed() == self._other_seed or _checksum() == self.origin)

    @contextmanager
    def drawing(self, from_copy: bool) -> Iterator[None]:
        """With from_copy, put the copy in the place of torch's generator."""
        if not from_copy or self._copy is None:
            yield
            return
        loops = torch_state(torch.default_generator)
        set_torch_state(torch.default_generator, self._copy)
        try:
            yield
        finally:
            self._copy = torch_state(torch.default_generator)
            set_torch_state(torch.default_generator, loops)


def _checksum() -> int:
    return crc32(torch_state(torch.default_generator))
