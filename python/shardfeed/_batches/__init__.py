"""Represent batches, collate them, and move them to their device. Nothing here reads data.

A Step (step.py) lists the rows of one batch of this rank before they are read. It is passed along with its batch, so
the Loader knows its position whatever the user's collate function returns. A Batch (batch.py) is the public dict of
columns. origins.py decodes the file and row that each of its documents came from, and dropped.py describes the rows
that drop_bad removed from it.

Without user code, Go builds the batch. Otherwise collate.py collates the rows in Python. Samples of a map-style Dataset
are collated as by PyTorch's default_collate. Rows from files are collated by column, with padding. Python numbers have
no dtype, so stored.py defines lists and numbers that carry one. An int16 list that a transform returns unchanged is
therefore still int16 in the batch. prepadded.py raises if the rows of a bucket are already padded.

device.py moves batches to pinned memory or to a device. For a GPU, a background thread copies the next batch while the
training loop uses the current one (ahead.py). The thread finds the tensors in nested containers (containers.py), copies
them into pinned memory (memory.py), and uploads them on a dedicated CUDA stream (gpu.py). The training loop's CUDA
stream waits for that upload. Whatever remains is then moved as for any other device (moving.py), including tensors in
attributes (attributes.py). A DataLoader copies in the same way, but its fetchers decide when (transfer.py). After
Ctrl-C, the copy is repeated (interruption.py). Floating-point images that Go decodes for a GPU are uploaded as
bytes, and converted there (image_bytes.py).

Tensors of similar size share one allocation, so that a single transfer moves all of them. Tensors of very different
sizes do not, because a tensor keeps its whole allocation alive. In a batch with 38 MB of images, 2 KB of labels and 2
KB of weights, the labels and weights share an allocation, and the images have their own. A training loop can then
collect the labels of all batches without keeping any images in memory.
"""
