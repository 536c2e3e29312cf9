"""Call a Dataset's @read_ahead methods early, in background threads, so that __getitem__ doesn't wait for storage.

    decorator    defines @read_ahead, which marks a method and intercepts its calls
    scheduler    decides when each call starts, and returns its result to __getitem__
    datasets     finds the marked methods, and predicts their arguments
    plan         holds the predicted calls (Reads) of one batch
    threads      runs the calls in a thread pool that can be paused
    check        detects methods that are not thread-safe
    report       collects statistics and issues warnings

Each reader (a DataLoader's MapReader, or a Loader's BatchBuilder) has a Scheduler, and notifies it when a batch begins
and ends. In between, the Scheduler handles the calls to marked methods in the reader's thread. At any other time, and
in any other thread, they run directly.

For example, a worker has been given the batches [7, 2, 5] and [0, 9, 4], and __getitem__ calls self.read(index).

 1. The Scheduler plans six Reads. datasets.py follows each row through Subset and ConcatDataset to the Dataset
    and the index that it leads to. No thread runs yet.
 2. __getitem__(7) calls self.read(7). This first call runs directly, so a client or database that the Dataset opens
    lazily is opened once. It also confirms that the Dataset passes its own index to the method.
 3. The other five Reads go to a ThreadPool (threads.py), oldest first.
 4. __getitem__(2) calls self.read(2), which waits for that Read, and returns its value.
    Meanwhile, the Scheduler plans the batches that the worker receives.
 5. When a batch ends, its unused Reads are dropped, and a ReadAheadReport (report.py) is sent to the training process
    with the batch. The loader's ReadAheadTotals turn the reports into statistics and warnings.

A marked method must be thread-safe, but may not be. A call that fails in a background thread is therefore retried with
the threads paused, and check.py compares repeated reads of a few rows. If either shows a problem, read-ahead is
disabled for that method.


Invariants

  - Only marked methods run in threads. All other user code runs in the reader's thread, in order and with its seeds.
  - A call gets only a result that was planned for the current batch, for the same object, and for an equal index of
    the same type. Any other call runs directly. So a wrong plan costs time, but never changes a batch.
  - Nothing waits for a thread to end, because a read may hang forever.
"""
