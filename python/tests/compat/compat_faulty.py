"""A Dataset for test_compat_pickles.py. Stored pickles refer to this module and class by name."""

import os
import resource


class FaultyRows:
    """A Dataset that a DataLoader can only read with both restart_workers and skip_bad."""

    def __len__(self):
        return 9

    def __getitem__(self, index):
        from torch.utils.data import get_worker_info

        if index == 3:
            raise ValueError("This row is corrupt.")
        if index == 6:
            assert get_worker_info() is not None, "This row would kill the main process."
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            os.abort()
        return index
