"""Run the user's Datasets, transforms and collators in worker processes.

One Pool (pool.py) serves three uses. Each gives it a WorkerSpec (context.py): the user's code and its settings, with a
method start that runs in the new worker and returns the function that does a task.

    use                              spec                              task and result
    Loader with user code, write     BatchSpec (builder.py)            a Step of sample numbers, and its batch
    the transform of a Stream        TransformSpec (jobs.py)           one endless task: do the feed's jobs
    DataLoader                       _dataloader's ReaderSpec          a batch's indices or "read on", and its batch

In the first, a BatchBuilder reads each sample, from the user's Dataset or over the worker's own socket to the feed. It seeds
the generators for the sample, transforms it, and collates the batch. In the second, results don't go to the loop at all:
the worker gets raw rows from the feed and sends the transformed ones back, as tokens for pack (tokens.py) or pickled
(pickled.py). Without workers, the same BatchBuilder, Transformer or reader runs in the loop's process.


The life of a task

Pool.start makes a process that runs process.main, and a socket to it (channel.py). The spec seeds the generators, and
prepare_worker makes the process look like a worker of PyTorch and calls worker_init_fn. Pool.submit sends a pickled task to
a chosen worker, and returns a ticket. With num_workers="auto", it goes to a queue that all workers share (queues.py), and
Pool.grow adds workers (template.py), which are replaced if they outgrow their memory (_pace/budget.py).
A worker does its tasks in order, and answers each with the ticket, the result, and its cost (see _pace).
Pool.wait receives the answers, and Pool.take returns one. The pool has no thread, so it works only while the loop calls it.

For example, a Loader has 2 workers and prefetch_factor=2. Its Dealer submits steps 0 and 2 to worker 0, and 1 and 3 to worker 1.
It waits for step 0, submits step 4, and yields batch 0. That batch has 32 images of 3×224×224 floats, or 19 MB, and 32 labels.
The Stacker (stack.py) has written the images straight into the worker's shared memory (shared_memory.py), so the answer
holds only their location, while the labels are small enough to travel in its pickle. The loop's tensor is a view of that
memory. When the loop drops it, a later message tells the worker, which then reuses the memory.


When things go wrong

An exception of the user's code returns as a Failure (errors.py), with its type, its traceback and its row. Each worker also
keeps the number of its current row in shared memory, so the loop can name that row if the worker dies or hangs.
A worker ends when its socket closes. If the loop's process is killed, a pipe called the lifeline closes, which kills
the worker and its children (lifeline.py). So workers can ignore a scheduler's signals, and leave them to the loop (signals.py).


What must stay true

  - A Loader's batch doesn't depend on which worker makes it. Its seeds follow from its position in the run (seeds.py), and
    resumed runs rely on them.
  - Shared memory is reused only when neither side refers to it, and no process or memory outlives its Pool and its batches.

User code can break the first rule in three ways, and each gets a warning: a random generator of its own (generators.py),
a set_epoch that persistent workers miss (epochs.py), and a transform that remembers rows (stateful.py). reach.py finds
the objects that these inspect. None of them calls the user's code: they look at its objects around the real calls.

The user's code runs once for each row, except as docs/guides/transforms.md lists. One exception is the search for a
Stream's columns, whose calls another process makes and forgets (stream_trials.py and trial.py).
"""
