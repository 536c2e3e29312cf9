"""Code shared by the two image fast paths, _native and _deferred.

_native replaces unmodified torchvision transforms, and _deferred records calls to Pillow and torchvision. Terms:

  - A reader is the code that loads batches: a worker, or the main process if there are no workers.
  - A library or object is "stock" if it is unmodified.
  - An obstacle is a message that explains why Go cannot be used. The empty string means that there is none.
  - A Verdict is the result of a self-check, which compares Go's results with Python's.
  - A Diversion temporarily redirects the calls of a library function to a handler, for one thread
    (interception.py).

Each reader has one NativeRunner (runner.py), which both paths share. It owns an Engine (engine.py), which starts a
small Go process on first use. Files and pixels are passed to that process in the reader's shared memory. A
DataLoader without workers keeps the process idle for its next iteration.

The NativeRunner also decides whether Go may be used at all. Go must not bypass anything that user code has
changed, so once per iteration, stock.py checks torch, torchvision and Pillow for monkey patches and non-default
settings. originals.py detects a patch by comparing a function with the library's source. The main process runs
this search before it forks workers, which then search only the modules that have changed since. Each path also
runs a self-check before it relies on Go. The NativeRunner caches the Verdict, and a DataLoader's forked workers
share it. If the Go process exits twice in a row, Python takes over with a warning. An obstacle also triggers a
warning if causes.py attributes it to a library.

With each batch, the reader sends the main process a Report (report.py) of the work done in Go and of any
obstacles. The main process accumulates the reports in a Tally, which issues the warnings, passes the verdicts to
later readers, and appears in loader.stats().

This package never imports torch, torchvision or Pillow before user code has.
"""

from .engine import Location
from .report import Report, Settings, Tally, describe, is_enabled
from .runner import NativeRunner

__all__ = ["Location", "NativeRunner", "Report", "Settings", "Tally", "describe", "is_enabled"]
