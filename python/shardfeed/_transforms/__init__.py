"""Call the user's Datasets, transforms and collators for Loader, Stream and write.

This code runs in the worker processes of _workers, or in the training process if there are no workers.
It has two entry points:

  - BatchBuilder (builder.py) builds one batch for a Loader or for write. It reads each sample from the user's Dataset,
    or from the reader process, which is the Go child process that reads files. It seeds the random number generators
    for the sample, transforms the sample, and finally collates the batch. A BatchSpec (batch_spec.py) sets it up.
  - Transformer (jobs.py) runs the transform of a Stream. It receives raw rows from the reader process and sends the
    transformed rows back there, either as tokens to be packed (tokens.py) or pickled (pickled.py).
    A TransformSpec (stream_worker.py) sets it up in a worker.

A batch must not depend on which worker builds it. User code can break this rule in three ways, and each causes a
warning: a random number generator of its own (_workers/inspection/generators.py), a set_epoch call that persistent workers miss
(epochs.py), and a stateful transform (stateful.py). These checks never call the user's code. They only inspect its
objects, which _workers/inspection/reach.py finds, before and after the real calls.

The user's code runs once per row, with the exceptions listed in docs/guides/transforms.md. One of them is the
detection of a Stream's output columns, which calls the transform in a throwaway process (stream_trials.py, trial.py).
"""
