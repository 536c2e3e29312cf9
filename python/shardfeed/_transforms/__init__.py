"""Call the user's Datasets, transforms and collators for Loader, Stream and write().

This code runs in the worker processes of _workers, or in the training process if there are no workers. Rows come from
the user's Dataset or from the reader process, which is the Go child process that reads files.

There are two entry points, each in its own subpackage:

batches/       BatchBuilder builds one batch for a Loader or for write(). For each sample, it seeds the random number
               generators, reads the row and calls the transform. It then collates the samples.
streams/       Transformer runs a Stream's transform. It receives raw rows from the reader process, and sends back the
               transformed rows, either pickled or as tokens for sequence packing.

Three subpackages support them:

values/        decodes images for a transform, and preserves the stored types of values that it returns unchanged
packing/       converts a transform's output rows to the columns that Go packs into sequences
state_checks/  detects state in the user's code

A batch must not depend on which worker builds it. Two kinds of user code break this rule, and cause a warning: a
private random number generator (_workers/inspection/generators.py), and a stateful transform
(state_checks/stateful.py). A change that workers have missed restarts them (state_checks/epochs.py). These checks never
call the user's code. They only inspect its objects, which _workers/inspection/reach.py finds, before and after the real
calls.

The user's code runs once per row, with the exceptions listed in docs/guides/transforms.md. For example, a Stream's
output columns are detected by calling its transform in a throwaway process (streams/stream_trials.py).
"""
