// Package feed is Go's side of the protocol that delivers data to Python. Python's side is
// python/shardfeed/_feed. Both are released together, so the protocol may change with any release.
// If a field has a JSON tag, search Python for that name, which may differ from the field's.
//
// # Processes
//
// Python starts the hidden command "shardfeed feed" as a child process, in one of three roles:
//
//   - [Serve] runs the pipeline of one Loader on one rank.
//   - [ServeTables] reads single rows for all Datasets of a Python process.
//   - [ServeImages] decodes and augments images for one Python process, usually a worker.
//
// If a Loader reads files for shardfeed.write, its process also writes the shards: see write.go.
//
// The child ignores the signals that a scheduler sends to a whole job, so that Python can save its state
// first. Python normally kills it when it is done. It also exits if Python closes its socket, or dies.
//
// # Sockets and shared memory
//
// The child inherits the message socket, a Unix stream socket (messages.go). A message is a list of int64 in
// the machine's byte order, and has no answer. In a failure or a warning, text follows the numbers. protocol.go
// lists all messages. Each travels in a frame, which begins with the message's length in bytes.
//
// Frames must not interleave. Go holds a mutex while it sends one. Python can't, since its forks, finalizers and
// signal handlers send too. So it writes each frame with one system call, and keeps it so short that the system takes
// it whole or not at all. On Linux, it fits into one packet, which has at most half of the socket's buffer, and 32 KiB.
// Elsewhere it has at most 1 KiB, which is below the SO_SNDLOWAT of macOS. Longer lists take several messages.
//
// Requests that need an answer use call sockets. Python makes each as a socket pair, and
// passes one end with a message. Each of its workers has its own, and a goroutine serves each (calls.go).
// Python sends a call as JSON. An answer has two int64, its kind and its length, and then that many
// bytes. The last answer to a call is a result or a [Failure]. Warnings may come before it.
//
// Batches go through neither socket. The pipeline allocates each batch from an arena (arena.go), which
// divides shared memory without a name into numbered buffers. When the arena needs more memory, it
// sends the new descriptor to Python. A batch's message only says which buffer has it, and where each
// column begins. Python wraps arrays around those bytes.
//
// The protocol is the same on all Unix systems. Only the system calls differ (system_unix.go). Linux has memory
// files, gives the pages of free buffers back, and learns of Python's end at once. Other systems map a temporary
// file whose name is removed, keep the pages, and look for Python five times a second.
//
// # The life of a Loader's feed
//
// Open. The first call on the first call socket is a [Request], which has the data and the fields of
// pipeline.Config. Go opens the pipeline (open.go), and answers with a [Table]: the columns, the number of
// batches, and so on. Before it answers, it may ask Python for the values of each large [Array]. All
// later calls are a [Call].
//
// Start. Python starts an iteration: it chooses a number for it, and names the first epoch, the batches
// to skip, and the epoch at which to stop. A goroutine (server.run in iteration.go) then reads those
// batches, and sends them in order. An iteration usually goes on into the next epoch, so that Python's
// next loop finds its first batches ready. Several iterations may run at once.
//
// Take. An iteration begins with Table.MaxAhead credits, and sending a batch costs one. Python returns
// credits as its loop takes batches. So a slow loop stops the pipeline, and memory stays bounded.
//
// Seek. An iteration only moves forward. To go elsewhere, Python ends it, and starts another. To resume a
// saved state, it first calls Call.Resume, which turns the cursor into an epoch and a number of batches
// to skip. If the data has streams, it also calls Call.Seek before each loop. That sets no position: it lets
// failed lanes try again, and warns if reaching the first step is slow.
//
// End. No message marks the end of an epoch, because Python counts to Table.Batches. When Python ends an
// iteration, Go cancels its reads. Some batches may be on their way by then. Python frees those unread.
//
// # Who owns a buffer
//
// A buffer is in one of three states. While it is free, the arena has it. From arena.Get until its batch
// is sent, Go owns it. From then on it is lent to Python (server.lend), and Go neither writes to it nor
// reuses it. Python frees it by a message when no array refers to it any more, in Python's process or in a
// fork. server.free then returns it to the arena.
//
// Freeing a buffer is independent of returning a credit, although one message does both. A program may
// keep any number of batches: the arena grows instead of waiting. Batches also stay valid after the child
// has ended, because Python still maps their memory.
//
// # An example
//
// A Loader reads 100 rows in batches of 32. Each row has an int64 label and 28×28 bytes of pixels. So a
// batch has 256 bytes of labels, then 25,088 bytes of pixels, and then the numbers of its samples, from
// byte 25,344. That needs a buffer of 32 KiB. With 2 workers that prefetch 2 batches each, MaxAhead is 2.
// The message of a batch has the iteration, the buffer, the rows, the padding rows, the offset of the sample
// numbers, and the offset of each column. An arrow to the right goes from Python to Go:
//
//	→ 3                               here is a call socket
//	→ {"Path": "data", …}             the Request, on that socket
//	← {"rows": 100, "window": 2, …}   the Table; "window" is MaxAhead
//	→ 0, 1, 0, 0, 1<<62               start iteration 1 at epoch 0, batch 0, with no end
//	← -1, 32768, 16                   memory for buffers 0 to 15; with its descriptor
//	← 1, 15, 32, 0, 25344, 0, 256     batch 0 is in buffer 15: 32 rows, none of them padding
//	← 1, 14, 32, 0, 25344, 0, 256     batch 1 is in buffer 14; Go has no credit left
//	→ 2, 1, 1                         the loop has taken batch 0
//	← 1, 13, 32, 0, 25344, 0, 256     batch 2
//	→ 2, 1, 1                         it has taken batch 1, while its variable still held batch 0
//	← …                               batch 3, whose 4 rows go into a smaller buffer
//	→ 2, 1, 1, 15                     it has taken batch 2, and buffer 15 is free
//	← …                               batch 0 of epoch 1
//	→ 1, 1                            end iteration 1
//
// # Errors and warnings
//
// If a read fails, the iteration sends a [Failure] after all earlier batches, and ends. So Python raises
// the exception at the batch that has failed, however far Go has read ahead. Failure.Kind chooses the
// exception's type, and failure.go replaces Go's names of options by Python's. A failed Request ends
// Serve. A failed Call doesn't. If the child dies, Python sees its socket close.
//
// A warning must reach Python before the batches that it concerns. It travels on the message socket if
// Go makes the batches, and otherwise with the answer to a call. warnings.go has the rules.
//
// # If Python code takes part
//
// So far, Go has made whole batches. The following modes add the user's code, and can be combined.
//
// Sample numbers for workers. With a transform or a collate function (Request.AsRows), an iteration's
// batches have no columns, only the numbers of their samples. Python passes each list to a worker, which
// gets the rows with Call.Rows, in the encoding of package rows. The worker makes the batch in shared
// memory of its own. If the data is the user's own Dataset (Request.Length), Go only computes the order.
//
// Python's sampler. With Request.OwnSampler, the numbers travel the other way: Python sends the samples
// of each step, and the iteration reads those. To replace a bad row, Go must know which rows that sampler
// allows. It asks only when it meets one (allowed.go).
//
// Raw rows for a Stream's transform. The transform runs before Go packs and batches the rows, so Go has to
// call Python. Each worker turns its call socket into a job socket with Call.Enlist. On that, it gets raw
// rows, and returns the transformed ones: see package jobs.
//
// # ServeTables
//
// This process has many pipelines, and no iterations or shared memory. Python opens each table with a
// message that has a number for it, and a call socket for its Request. Each later Call names its table by
// Call.Table, and may come on any call socket. Dataset's __getitem__ is a Call.Rows. With Request.Scan, a
// table instead reads each row of some uncounted files once, for shardfeed.write (scan.go).
//
// # ServeImages
//
// This process opens no data, and has one call socket, on which it answers each [ImageCall]. Here Python
// allocates and owns the shared memory. It puts files or pixels there, and a call names the [ByteRange] of
// each input and output. Go uses those bytes only during the call. If Go can't make an image exactly as
// Pillow or torchvision would, the result says so for that image, and Python makes it.
package feed
