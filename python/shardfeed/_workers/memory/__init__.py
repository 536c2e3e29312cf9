"""Move batches from a worker to the training process through shared memory.

segments.py allocates the memory, and stack.py stacks samples directly into it. shared_memory.py sends and receives
the batches, whose tensors tensor_pickling.py converts to arrays.
"""
