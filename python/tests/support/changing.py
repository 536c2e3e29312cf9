"""A Dataset that spawned workers can import without PyTorch."""

import os


class Changing:
    value = 1

    def __len__(self):
        return 10**7

    def __getitem__(self, row):
        return self.value, os.getpid()
