"""The function write, which stores any Python data as shards.

Python runs the transform, and encodes the values that it has made. A value that it leaves unchanged is copied from the
source instead, as Arrow data. A Go process chooses the types, writes the shards, stores the progress, and joins the
parts: see cmd/shardfeed/internal/writing.

How a row is written
--------------------

write (write.py) checks the destination (target.py), and wraps the data in Rows (rows.py), which can produce any range
of the source's rows. There is a WriteSource (source.py) for each kind of data: files, arrays, tables, lists, map-style
Datasets and other iterables. If files have to be read or the user's code has to run, Rows uses a Loader and its
workers, through _loading/stepper.py.

A worker calls the transform, and marks each value of the result that is still the source's (_transforms/copies.py). The
Loader's collator is an Encoder (encoder.py), which turns the results into a block. A block has pieces for each key
(pieces.py): a column of the source, or values of one type that Python has made. values.py converts numbers, images.py
images, and tagged.py nested values. A block comes from 64 rows of the source, or from more rows of files if they are
quick (pace.py). job.run (job.py) sends the blocks to Go in order.

Where the source's values are depends on the source:

- Files are read by a Go process, which holds their rows, and also writes the shards. A worker gives its block to that
  process, and returns only a number. So the calling process sees no value, and only orders the numbers (held.py).
- For Arrow data, a block begins with the rows that it refers to (arrow.py), and goes through a pipe (program.py).
  Without a transform, those rows are the whole block.
- Python's own objects have no other source, so all their values are encoded.

An unfinished write of v0.2.0 or v0.3.0 continues with the encoder and the column types of that release (package
released).

Each row is seeded by its number in the source. So the stored rows don't depend on the number of workers or parts, or
on a resume, unless the transform remembers earlier rows. The workers watch its variables (_transforms/stateful.py), and
write warns if one keeps changing while other workers, tasks or calls have some of the rows.

Parts and resuming
------------------

A write keeps its progress only with part, resume, an executor, a transform, or files that Go reads
(Rows.keeps_progress). Any other write is temporary: it stores no records, and of two at once, the first to finish wins.

A write is a job of one or more parts, and each part has a range of the source's rows. With 1,000 rows,
rows_per_shard=100 and part=(1, 4), that range is from 200 up to 500, since parts get whole shards if they can. Suppose
that the process is killed after Go has stored the results of 128 of those rows. With resume=True, Go reports that
count, and job.run continues at row 328.

In object storage, two attempts at a part may run at once: Go's package upload decides which one stores each shard. If
their shards differ, the loser gets Overtaken. _Attempt.finish (job.py) then starts again as a resume, even without
resume=True, and continues after the winner's shards. It can't do so in a temporary write, which raises the error. Nor
can it read an iterable without a length again: that raises too, unless the same job is finished by then.

Rows of two different sources or transforms must never end up in one output. Rows.identify computes what protects it:

- The plan and the checks have the options, the number of rows, and hashes of the data (fingerprint.py, digest.py). Go
  stores them, and refuses a part or a resume for which they differ.
- The fingerprints are hashes of the user's code, its settings, and the files' metadata. They may change while the rows
  stay the same, as after a fix for one bad row. So a difference only makes write compare more probes.
- A probe (probes.py) is the hash of a stored block. A resume computes some of those blocks again, and raises ValueError
  if one differs. If they are equal but a fingerprint has changed, it may warn that other rows could differ. Before it
  continues with a transform, it computes the first block twice. If those differ, probes prove nothing, and it warns.

These hashes are stored with unfinished writes, so they must not change between releases.

With an executor
----------------

driver.py runs in the calling process. It divides the data into parts, stores the job, and submits one trial task that
writes nothing. It then submits a WriteTask (tasks.py) for each unfinished part, through executors.py, and finally has
Go join the parts. A task calls the same job.run, always as a resume, so the executor may run it twice. Counted data is
divided by rows. Files without a row count, such as JSON lines, are divided by file (division.py), and each task reads
its own from first row to last (scanning.py).

Names in the code
-----------------

A span is a range, usually of source rows. "used" counts source rows, and "rows" counts
stored ones: if a transform drops 4 of 64 rows, used is 64 and rows is 60. A block is "held" if it is in the Go process,
and Python has only its number. is_released says that the write resumes one of v0.2.0 or v0.3.0. is_plain(data) reports
whether data is a shardfeed.Dataset whose rows no subclass changes. A feature is a column's type in Hugging Face's
library datasets.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

# These types are defined here because write's signature needs them, and write imports the other modules only when it is
# called.


class Future(Protocol):
    """A submitted task. If it also has done and cancel, write reports an error at once, and cancels the other tasks."""

    def result(self) -> Any: ...


class Executor(Protocol):
    """Runs functions elsewhere, as Dask's Client and the executors of concurrent.futures, loky and submitit do."""

    def submit(self, function: Callable[[Any], Any], argument: Any, /) -> Future: ...
