"""Python's side of the feed, the Go process that reads the data.

The package comment of cmd/shardfeed/internal/feed explains the protocol. This one says which code speaks which part
of it. launch.py starts the process with one socket for short messages, over which it can pass further sockets.
_handshake.py has checked before that the program has this package's version, so the protocol needs no versions.

Batches. Each Loader has a process of its own, a Feed (process.py). Its first call sends the options, and the answer,
Feed.table, describes the data: the columns, the rows, and the batches in an epoch. Feed.start asks for the batches of
some epochs. Go writes each into a buffer of shared memory, and sends a message with the buffer's number and the offsets
of the columns. Feed.take waits for that message, and Layout.batch (layout.py) wraps the buffer in arrays, copying only
small columns. In process.py, a "stream" is such a sequence of batches and a "slot" is such a buffer. They have nothing
to do with shardfeed.Stream or its slots.

Go must not reuse a buffer while the program can still see it. Each array refers to the buffer's Python object, and
Leases (leases.py) watches that object with a weak reference. If a loop keeps a tensor of batch 3 and drops batches 4
and 5, Feed.take later reports the buffers of 4 and 5 as free, and the buffer of 3 stays untouched. A fork inherits the
batches of its parent, so those also stay until the fork has ended.

Calls. Any other question is a JSON request with one answer, on a socket of its own: Calls (calls.py). Examples are
the position of a saved state, the statistics, and the rows of a step. Each worker has its own socket. Warnings arrive
ahead of the answer, and error_of turns a failure into FileNotFoundError, ValueError or OSError. An interrupted call
closes its socket, since the next call would read the rest of the answer.

Rows. For the user's code, Go encodes each row as a pickle of plain values, and rows.py decodes it. The images of a
row may stay encoded until something needs their pixels (lazy_images.py). For write, an image also remembers its file
(originals.py). A worker that runs a Stream's transform gets its rows as jobs, and sends the results back (jobs.py).

Tables. A Dataset needs calls but no batches, and a program may have hundreds of Datasets. So they share one process,
in which each has a Table (tables.py). The process ends with its last table.

Some words recur. A step is the work for one batch, and its samples are the numbers that select its rows. A payload is
Go's answer with the encoded rows of a step. A bad row is one that can't be read, such as a row with a damaged image. An
image's info is Pillow's dict of metadata, Image.info. In a write, rows are "held" if Go keeps them in its memory to
copy their values later (held.py).
"""
