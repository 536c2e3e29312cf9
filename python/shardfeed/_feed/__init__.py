"""The client for the reader process: the Go child process (`shardfeed feed`) that reads the data.

The protocol is documented in cmd/shardfeed/internal/feed. It is unversioned, because _handshake.py checks that the Go
program has the same version as this package. launch.py starts the process with a control socket, which carries short
messages and the descriptors of further sockets.

Terms. A step is the work for one batch, and its samples are the indices of its rows. A payload is a response with the
encoded rows of a step. A bad row is one that cannot be read, such as a row with a corrupt image. An image's info is
Pillow's metadata dict, Image.info. During shardfeed.write, rows are "held" if the reader process keeps them in memory
to copy their values later (held.py).

Batches. Each Loader has its own reader process, represented by a Feed (process.py). The first call sends the options.
The response, Feed.table, describes the columns, the number of rows, and the number of batches per epoch. Feed.start
requests the batches for a range of epochs. The reader process writes each batch into a shared memory buffer, and sends
a message with the buffer's index and the column offsets. Feed.take waits for that message, and Layout.batch (layout.py)
wraps the buffer in arrays, copying only small columns. process.py calls a sequence of batches a "stream" and a buffer a
"slot". These are unrelated to shardfeed.Stream.

A buffer must not be reused while Python can still access it. Each array refers to the buffer's Python object, and
Leases (leases.py) watches that object with a weak reference. If the training loop keeps a tensor from batch 3 and drops
batches 4 and 5, Feed.take reports only the buffers of 4 and 5 as free. A forked child inherits its parent's batches, so
their buffers also stay reserved until the child exits.

Calls. Everything else, such as fetching statistics or the rows of a step, is a JSON request and its response on a
separate socket (Calls, in calls.py). Each worker has its own socket. Warnings arrive before the response, and
decode_failure converts a failure to FileNotFoundError, ValueError or OSError. An interrupted call closes its socket,
because the next call would otherwise read the rest of the response.

Rows. When user code needs individual rows, the reader process encodes each as a pickle of plain values, and rows.py
decodes it. Images may stay encoded until their pixels are used (lazy_images.py). For shardfeed.write, an image also
remembers its file (originals.py). A worker that runs a Stream's transform receives its rows as jobs, and sends the
results back (jobs.py).

Tables. A Dataset makes calls but needs no batches, and a program may have hundreds of Datasets. They therefore share
one reader process, in which each has a Table (tables.py). That process exits when its last table is closed.
"""
