// Package feed implements the Go side of the protocol that delivers data to Python. The Python side is
// python/shardfeed/_feed. Both are released together, so the protocol may change in any release. If a field has a
// JSON tag, search the Python code for the tag, which may differ from the field's name.
//
// # Processes
//
// Python starts the hidden command "shardfeed feed" as a child process, in one of three roles:
//
//   - [Serve] runs the pipeline of one Loader on one rank.
//   - [ServeTables] reads individual rows for all Datasets in a Python process.
//   - [ServeImages] decodes and augments images for one Python process, usually a worker.
//
// If a Loader reads files for shardfeed.write, its child process also writes the shards: see write.go.
//
// The child ignores the signals that a cluster scheduler sends to a whole job, so that Python can save its state
// first. Python normally kills the child when it is no longer needed. The child also exits if Python closes the
// socket or dies.
//
// # Sockets and shared memory
//
// The child inherits the message socket, a Unix stream socket (messages.go). A message is a list of int64 values in
// native byte order, and gets no response. In failure and warning messages, text follows the numbers. protocol.go
// lists all message kinds. Each message is sent in a frame that starts with its length in bytes.
//
// Frames must not interleave. Go holds a mutex while it sends a frame. Python cannot, because forked processes,
// finalizers and signal handlers also send frames. Instead, it writes each frame with one system call, and keeps the
// frame short enough for the write to be atomic. On Linux, a frame fits in one packet, which is limited to half the
// socket buffer and to 32 KiB. Elsewhere, a frame is at most 1 KiB, which is below SO_SNDLOWAT on macOS. Longer lists
// are split into several messages.
//
// A request that needs a response is a call, and uses a separate call socket. Python creates a socket pair, and
// passes one end to Go with a message. Each worker has a call socket, served by one goroutine (calls.go). Python
// sends calls as JSON. A response, or answer, consists of its kind and length as int64 values, followed by the body.
// The final response to a call is a result or a [Failure]. Warnings may precede it.
//
// Batch data is never sent over a socket. The pipeline allocates each batch from an arena (arena.go), which divides
// anonymous shared memory into numbered buffers. When the arena grows, it sends the new file descriptor to Python. A
// batch message only identifies the buffer and the offset of each column. Python wraps those bytes in arrays.
//
// The protocol is the same on all Unix systems, and only the system calls differ (system_unix.go). On Linux, the
// child uses memfd_create, releases the pages of free buffers, and is notified as soon as Python exits. On other
// systems, it maps an unlinked temporary file, keeps the pages, and polls for Python's exit five times a second.
//
// # Life cycle of a Loader's reader process
//
// Open. The first call on the first call socket is a [Request], which describes the dataset and sets the fields of
// pipeline.Config. Go opens the pipeline (open.go), and responds with a [Table]: the columns, the number of batches,
// and so on. Before responding, it may ask Python for the values of each large [Array]. Every later call is a [Call].
//
// Start. To start an iteration, Python assigns it an ID, and specifies the first epoch, the number of batches to
// skip, and the epoch at which to stop. A goroutine (server.runIteration) then reads the batches and sends them in
// order. An iteration usually continues into the next epoch, so that the first batches of that epoch are ready when
// Python needs them. Several iterations may run concurrently.
//
// Consume. Flow control is credit-based. An iteration starts with Table.MaxAhead credits, and sending a batch costs
// one. Python returns credits as the training loop consumes batches. A slow training loop therefore pauses the
// pipeline, and memory usage stays bounded.
//
// Seek. An iteration only moves forward. To change position, Python ends it and starts another. To resume from a
// saved state, Python first sends Call.Resume, which converts the cursor to an epoch and a number of batches to skip.
// If the dataset contains streams, Python also sends Call.Seek each time it starts iterating. That call does not set
// the position: it lets failed lanes retry, and warns if reaching the first step is slow.
//
// End. No message marks the end of an epoch, because Python counts up to Table.Batches. When Python ends an
// iteration, Go cancels its reads. Python frees any batches that were still in flight without reading them.
//
// # Buffer ownership
//
// A buffer is in one of three states. While it is free, the arena owns it. From arena.Get until its batch is sent, Go
// owns it. After that, it is lent to Python (server.lendBatch), and Go neither writes to it nor reuses it. Once no
// array refers to the buffer, in the Python process or in any fork, Python sends a message to free it.
// server.freeBuffers then returns it to the arena.
//
// Freeing a buffer is independent of returning a credit, although one message does both. A program may keep any
// number of batches: the arena grows instead of waiting. Batches also stay valid after the child has exited, because
// Python still maps their memory.
//
// # Example
//
// A Loader reads 100 rows in batches of 32. Each row has an int64 label and 28×28 bytes of pixels. A batch therefore
// contains 256 bytes of labels, 25,088 bytes of pixels, and then its sample indices, starting at byte 25,344. It
// needs a 32 KiB buffer. With 2 workers that prefetch 2 batches each, MaxAhead is 2. A batch message lists the
// iteration, the buffer, the row count, the number of padding rows, the offset of the sample indices, and the offset
// of each column. Right arrows are messages from Python to Go:
//
//	→ 3                               a call socket is attached
//	→ {"Path": "data", …}             the Request, on that socket
//	← {"rows": 100, "window": 2, …}   the Table; "window" is MaxAhead
//	→ 0, 1, 0, 0, 1<<62               start iteration 1 at epoch 0, batch 0, with no end
//	← -1, 32768, 16                   memory for buffers 0 to 15, with its descriptor attached
//	← 1, 15, 32, 0, 25344, 0, 256     batch 0 is in buffer 15: 32 rows, none of them padding
//	← 1, 14, 32, 0, 25344, 0, 256     batch 1 is in buffer 14; Go has no credit left
//	→ 2, 1, 1                         the training loop took batch 0
//	← 1, 13, 32, 0, 25344, 0, 256     batch 2
//	→ 2, 1, 1                         it took batch 1, while the loop variable still held batch 0
//	← …                               batch 3, whose 4 rows use a smaller buffer
//	→ 2, 1, 1, 15                     it took batch 2, and buffer 15 is free
//	← …                               batch 0 of epoch 1
//	→ 1, 1                            end iteration 1
//
// # Errors and warnings
//
// If a read fails, the iteration sends all earlier batches, then a [Failure], and ends. Python thus raises the
// exception at the batch that failed, however far Go has read ahead. Failure.Kind selects the exception type, and
// failure.go translates Go option names to their Python equivalents. A failed Request makes Serve return, but a
// failed Call does not. If the child dies, Python sees the socket close.
//
// A warning must reach Python before the batches that it concerns. It is sent on the message socket if Go builds the
// batches, and otherwise with the response to a call. See warnings.go for the rules.
//
// # Running user-defined Python code
//
// In the description above, Go builds complete batches. The following modes involve user code, and can be combined.
//
// Sample indices for workers. With a transform or a collate function (Request.AsRows), an iteration's batches contain
// only sample indices, and no columns. Python passes each list of indices to a worker, which fetches the rows with
// Call.Rows, in the encoding of package rows. The worker builds the batch in separate shared memory. For a
// user-defined Dataset (Request.Length), Go only computes the sampling order.
//
// Python sampler. With Request.OwnSampler, the indices flow in the opposite direction: Python sends the samples of
// each step, and the iteration reads them. To replace a bad row, Go must know which rows the sampler may yield. It
// requests that set only when it encounters a bad row (allowed.go).
//
// Raw rows for a Stream's transform. The transform runs before Go packs and batches the rows, so Go has to call
// Python. Each worker turns its call socket into a job socket with Call.Enlist. It then receives raw rows on that
// socket, and returns the transformed rows: see package jobs.
//
// # ServeTables
//
// In this role, the process runs many pipelines, called tables, and uses no iterations or shared memory. Python opens
// a table with a message that carries the table's ID and a call socket for its Request. Each later Call identifies
// its table in Call.Table, and may arrive on any call socket. Dataset.__getitem__ maps to Call.Rows. With
// Request.Scan, a table instead reads its files once, sequentially and without counting their rows first, for
// shardfeed.write (scan.go).
//
// # ServeImages
//
// In this role, the process opens no dataset, and serves [ImageCall] requests on a single call socket. Python
// allocates and owns the shared memory, and fills it with encoded files or pixels. A call specifies the [ByteRange]
// of each input and output, and Go accesses those bytes only during the call. If Go cannot produce exactly the image
// that Pillow or torchvision would, the result flags that image, and Python computes it instead.
package feed
