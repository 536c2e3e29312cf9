"""Code shared by the two image fast paths: _native replaces stock transforms, and _deferred records calls.

A reader is whatever loads batches: a worker, or the training loop without workers. Each has one NativeRunner
(runner.py), which both paths share. It owns an Engine (engine.py), a small Go process that starts when it is first
needed. Files and pixels travel to that process in the reader's shared memory. A DataLoader without workers leaves the
process idle for its next iteration.

The NativeRunner also decides whether Go may take over at all. Go must bypass nothing that the program has changed, so
once in each iteration stock.py looks for patches and settings of torch, torchvision and Pillow. originals.py
distinguishes a patch from the library's own function, by its source. The training loop searches before it forks
workers, which then search only the modules that have changed since. A reason not to use Go is called an obstacle. Each
path also compares Go's results with Python's before it trusts them. The NativeRunner keeps that Verdict, and a
DataLoader's forked workers share it. If the process exits twice in a row, Python takes over with a warning. An obstacle
gets a warning too, if causes.py finds that a library is its cause.

With each batch, the reader sends the training loop a Report (report.py) of what Go has done, and of the obstacles. The
training loop adds the reports up in a Tally, which issues the warnings, hands the verdicts to later readers, and
appears in loader.stats().

interception.py diverts a library's functions for one thread. Nothing here imports torch, torchvision or Pillow before
the program has.
"""

from .engine import Location
from .report import Report, Settings, Tally, describe, is_enabled
from .runner import NativeRunner

__all__ = ["Location", "NativeRunner", "Report", "Settings", "Tally", "describe", "is_enabled"]
