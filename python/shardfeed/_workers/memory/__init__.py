"""Move batches from a worker to the training process through shared memory.

Modules:
    segments           allocates and reuses blocks of shared memory
    stack              stacks samples directly into that memory
    shared_memory      sends batches from the worker (Outbox), and receives them in the training process (Inbox)
    tensor_pickling    pickles tensors as NumPy arrays, so that their data need not be copied
"""
