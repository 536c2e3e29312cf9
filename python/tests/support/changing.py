"""Datasets that spawned workers can import without PyTorch."""

import os


class Changing:
    """A dataset whose samples contain its current `value` attribute and the reading process's PID."""

    value = 1

    def __len__(self):
        return 10**7

    def __getitem__(self, row):
        return self.value, os.getpid()


class Reopening:
    """A dataset that opens a file when it is unpickled, so it cannot be pickled again.

    It counts its reads in `reads`, a counter shared with the main process.
    """

    def __init__(self, reads):
        self.reads = reads
        self.copies = 0

    def __setstate__(self, state):
        vars(self).update(state, file=open(os.devnull))  # noqa: SIM115
        self.copies += 1

    def __len__(self):
        return 10**7

    def __getitem__(self, row):
        with self.reads.get_lock():
            self.reads.value += 1
            return self.copies, os.getpid(), self.reads.value
