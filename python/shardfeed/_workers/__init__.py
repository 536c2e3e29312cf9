"""Start and manage the worker processes that run the user's Datasets, transforms and collators.

The main class is Pool. Its caller provides a WorkerSpec (tasks/context.py), which contains the user's code and its
settings. The spec's start method runs in each new worker, and returns the function that handles a task.

    Modules
        pool          sends tasks to the workers and collects their results; start reading here
        scaling       adds, replaces and retires workers
        stalls        reports workers that make no progress
    Subpackages, each of which imports only those listed below it
        processes     starts and stops the processes, and contains the worker's main loop
        monitoring    captures stack traces, and detects open files that forked workers share
        read_ahead    implements @read_ahead, which runs a Dataset's I/O in background threads
        tasks         defines the interface to the code that runs tasks, and implements skip_bad
        memory        transfers batches through shared memory
        inspection    searches the user's objects for random number generators and changed attributes
        outputs       converts the return values and exceptions of user code

There are three kinds of spec:

  - BatchSpec (in _transforms) serves Loader and shardfeed.write. A task is a step, which lists the sample numbers of
    one batch.
  - ReaderSpec (in _dataloader) serves DataLoader. A task lists the indices of one batch, or asks an IterableDataset for
    its next batch.
  - TransformSpec (in _transforms) serves Stream. A worker has one endless task, in which it transforms the rows that it
    receives from the Go process that reads the files.


The life of a task

Pool.start creates the workers (processes/group.py), with a socket to each. The spec seeds the random number generators.
Each process is then set up like a PyTorch worker, and calls worker_init_fn.

Pool.submit sends a pickled task to a chosen worker, and returns a ticket, which is the task's sequence number. With
num_workers="auto", the task goes to a queue that all workers share (processes/queues.py). Pool.resize then adds
workers (processes/template.py), and workers that exceed their memory limit are replaced (scaling.py).

A worker handles its tasks in order, and replies to each with the ticket, the result and the time spent. Pool.wait
receives the replies, and Pool.take returns one. The pool has no thread, so it only makes progress during these calls.

For example, a Loader has 2 workers and prefetch_factor=2. It submits steps 0 and 2 to worker 0, and steps 1 and 3 to
worker 1. It waits for step 0, submits step 4, and yields batch 0. That batch has 32 images of 3×224×224 floats, or
19 MB, and 32 labels. The Stacker has written the images directly into the worker's shared memory (memory/stack.py), so
the reply contains only their location. The labels are small enough to be pickled. The training loop gets a tensor that
is a view of the shared memory. Once that tensor is freed, a later message notifies the worker, which then reuses the
memory.


Errors and shutdown

An exception in user code is sent back as a Failure (outputs/errors.py), with its type, traceback and row. Each worker
also keeps its current row number in shared memory. If the worker dies or hangs, that row is reported along with the
worker's stack trace (monitoring/stack_dumps.py).

A worker exits when its socket closes. If the training process is killed, a pipe called the lifeline closes, which
kills the worker and its children (processes/lifeline.py). Workers can therefore ignore a job scheduler's signals, and
let the training process handle them (processes/signals.py).


Invariants

  - A Loader's batch doesn't depend on which worker builds it. Its seeds are derived from its position in the run
    (_random/seeds.py), and resumed runs rely on them. User code that has its own random number generator breaks this
    rule, so inspection/generators.py warns about it.
  - Shared memory is reused only when neither process refers to it.
  - No process or shared memory outlives its Pool and its batches.
"""
