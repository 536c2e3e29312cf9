package feed

import (
	"encoding/binary"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// Kinds of messages from Python. A message starts with its kind, followed by the integers listed in the comment. A
// long list of samples is split into several messages, and "more" is 1 in all but the last.
const (
	startMessage   = 0 // iteration, first epoch, batches to skip, end epoch: start an iteration
	endMessage     = 1 // iteration: end the iteration
	takenMessage   = 2 // iteration, n, buffers…: return n credits, and free these buffers
	socketMessage  = 3 // no arguments: a new call socket is attached
	stepMessage    = 4 // iteration, more, samples…: the next step of Python's sampler
	allowedMessage = 7 // iteration, more, words…: bit set of the samples that the sampler may yield; empty means all

	// Only for ServeTables:
	openMessage  = 5 // table ID: open a table; the call socket for its Request is attached
	closeMessage = 6 // table ID: close the table, or cancel opening it

	// Only for ServeImages:
	shareMessage = 7 // region ID: the file descriptor of a shared memory region is attached
)

// Kinds of messages to Python. They are negative to distinguish them from batch messages, which start with an
// iteration ID: see server.lendBatch.
const (
	memoryMessage  = -1 // size, count: a file descriptor for count new buffers is attached
	failureMessage = -2 // iteration, and then a Failure in JSON: the iteration has failed
	warningMessage = -3 // warningAnswer or resumeWarningAnswer, and then the text of a warning
	askMessage     = -4 // iteration, step: the step has a bad sample, and needs an allowedMessage to replace it
)

// Kinds of responses on a call socket. Each comment describes the response body.
const (
	resultAnswer  = 0 // the result, which ends the call
	failureAnswer = 1 // a Failure in JSON, which ends the call
	warningAnswer = 2 // the text of a warning; another response follows
	arrayAnswer   = 3 // Array.Number as text; Python sends the array's values, and another response follows
	stuckAnswer   = 4 // the cause of a stall that exceeded Request.OpenTimeout
	arrivedAnswer = 5 // empty; sent first on each socket, to acknowledge that Go has received the socket

	resumeWarningAnswer = 6 // like warningAnswer, but warns that a resume may lose, repeat or reorder rows
)

// Request describes a pipeline to open. Python sets the fields of Config by their names.
type Request struct {
	engine.Config
	// Fill and Pad override the fields of Config. The numbers are sent as strings, because JSON cannot represent
	// infinity. A nil entry in Pad leaves the column ragged.
	Fill, Pad map[string]*string

	Path string
	// Stream, if set, causes the files at Path to be read as a pipeline.Stream.
	Stream *Streaming
	// Scan, if set, causes the files at Path to be read once, sequentially, without counting their rows first.
	Scan *Scanning
	// Operation is set instead of Path for a dataset that is derived from other datasets.
	Operation *Operation
	// Length is set instead of Path for a user-defined Python Dataset. Batches then contain only sample indices.
	Length *int
	// AsRows is set if Python fetches rows with Call.Rows. Batches then contain only sample indices.
	AsRows bool
	// OnlyListing is set if Python needs only the metadata (Table) of streams. Bad rows are then not reported,
	// because the process that reads the streams will report them.
	OnlyListing bool
	// Declared is the Table.Declared value that an earlier process returned for the same files, or nil.
	Declared []byte
	// Keep selects the storage details to preserve in rows sent to Python, for Call.Rows and for stream transforms.
	Keep rows.Keep
	// OwnSampler is set if a Python sampler chooses the samples to read.
	OwnSampler bool
	// ImageBytes is set if Python can convert images to floats itself, on a GPU: see Column.Lookup.
	ImageBytes bool

	// RanksOnCores is the number of ranks that share this process's cores, which determines the default for Workers.
	// It is 1 if the rank is pinned to dedicated cores. 0 means LocalRanks.
	RanksOnCores float64

	// OpenTimeout limits how long opening the dataset may wait for an object store or a stopped process. When it
	// expires, Go sends a stuckAnswer and Python gives up. 0 means no limit.
	OpenTimeout time.Duration

	PrefetchFactor int // batches to prefetch per worker
	Parent         int // PID of the Python process; if nonzero, Serve exits when that process does
	// Temporary is the path at which shared memory files are created, and immediately unlinked, on systems without
	// memfd_create. Python also removes this path after killing the reader process.
	Temporary string
}

// Streaming mirrors pipeline.Streaming, without the file reading options.
type Streaming struct {
	Transform             int // index into the Loader's transforms, or -1 for none
	Name                  string
	Length, Lanes, Window int
}

// Scanning configures a sequential scan of the files at Request.Path. If no field is set, only metadata is returned:
// the columns, Table.Files and Table.Known.
type Scanning struct {
	// OnlyList requests only Table.Listing.
	OnlyList bool
	// Rows is set if Python will read the rows, with Call.Advance.
	Rows bool
	// Known is the Table.Known value from an earlier process, and Files lists the indices of the files to read. If
	// they are nil, all files are read.
	Known []byte
	Files []int
}

// Table is the response to a Request. It contains metadata about the dataset and its batches.
type Table struct {
	Columns    []Column            `json:"columns"` // the columns included in batches
	Stored     []Column            `json:"stored"`  // the pipeline's columns, even if batches omit them
	Names      []string            `json:"names"`   // the keys of a row's dict, if Request.AsRows is set
	Classes    map[string][]string `json:"classes"` // class names, by column
	Version    string              `json:"version"` // changes when the data changes; for shardfeed.write
	Rows       int                 `json:"rows"`
	Batches    int                 `json:"batches"` // batches per epoch on this rank
	Order      string              `json:"order"`   // see sampler.Cursor.Order
	Samples    int                 `json:"samples"` // exclusive upper bound of the sample indices
	Sources    bool                `json:"sources"` // whether batches include each sample's source
	Origins    bool                `json:"origins"` // whether batches include each sample's file and row
	Dropped    bool                `json:"dropped"` // whether a batch lists its dropped samples
	Contiguous bool                `json:"slots"`   // whether a rank gets consecutive rows of the global batch
	Buckets    string              `json:"buckets"` // see engine.Pipeline.Buckets
	Streams    bool                `json:"streams"` // whether the dataset contains a stream
	Endless    bool                `json:"endless"` // whether an epoch never ends
	Workers    int                 `json:"workers"`
	Cores      int                 `json:"cores"` // CPU cores available to this rank
	Prefetch   int                 `json:"prefetch"`
	MaxAhead   int                 `json:"window"` // maximum number of batches sent but not yet consumed

	// EpochLimit says why a Loader may read only one epoch, or is "". Python enforces the limit, so that it is unaffected
	// by prefetching and by a restart of this process.
	EpochLimit string `json:"epoch_limit,omitempty"`

	// Snapshots is the result of engine.Pipeline.Snapshots. Python includes it in later requests, so that they read
	// the same files.
	Snapshots [][]byte `json:"snapshots"`

	// Declared contains the column types from the source's schema, as JSON. It is set only with rows.KeepSource.
	Declared []byte `json:"declared,omitempty"`

	// The following fields are set only in response to Request.Scan.
	Listing *storage.Listing     `json:"listing,omitempty"`
	Files   []storage.StreamFile `json:"files,omitempty"`
	Known   []byte               `json:"known,omitempty"`
}

// ResumeResult is the response to Call.Resume: the position at which to continue.
type ResumeResult struct {
	Epoch    int
	Skip     int    // number of batches already consumed in Epoch
	Order    string // the new value of Table.Order
	Recorded bool   // true if a new process needs the cursor to reproduce the order; see engine.SavedOrder
	// OldFiles is set if files were added, and Epoch finishes on the old ones. Order then applies to the other epochs.
	OldFiles *EpochTable
}

// EpochTable contains the fields of [Table] that are different for one epoch.
type EpochTable struct {
	Epoch   int    `json:"epoch"`
	Order   string `json:"order"`
	Rows    int    `json:"rows"`
	Batches int    `json:"batches"`
}

// Column describes a column of the batches.
type Column struct {
	batch.Field
	Kind string `json:"kind"` // as in pipeline.Pipeline.Columns
	Pad  bool   `json:"pad"`  // rows are padded to the length of the longest in the batch
	// Lookup is set for a column of floating-point images that a batch may contain as uint8: see server.lendBatch.
	Lookup *engine.ImageLookup `json:"lookup,omitempty"`
}

// Call is a request from Python to an open pipeline. The field that is set selects the operation. Results are JSON,
// unless noted otherwise.
type Call struct {
	// Table is the ID of the target table. Only [ServeTables] uses it.
	Table int64

	// Resume resumes a run from a cursor. The result is a [ResumeResult].
	Resume *sampler.Cursor
	// ParseOrder parses a cursor's Order string into a engine.SavedOrder.
	ParseOrder *string
	// CompareFiles has two Order strings. The result says how the second one's files differ from the first one's, and
	// is empty if they match.
	CompareFiles *[2]string
	// CheckMeanings has a saved and a current Order string. The call fails if a time's unit or a matrix's columns differ.
	CheckMeanings *[2]string
	// Stats requests the time spent in each pipeline stage, and the worker and prefetch statistics.
	Stats bool
	// Rows requests the rows of a step, in the encoding of package rows.
	Rows *batch.Step
	// Replacement requests a row to replace a bad one. The result is null if there are no more candidates.
	Replacement *Replacement
	// Allowed restricts the samples that Rows and Replacement may use as replacements. Empty means no restriction.
	Allowed skipping.Bits
	// Files names the columns whose images Rows should leave undecoded.
	Files []string
	// Photos, an alternative to Files, lets Rows defer JPEG decoding: see rows.Reader.RowsWithDeferredJPEGs.
	Photos bool
	// Resolve requests the samples of a step, with buckets expanded into rows, and the source of each sample.
	Resolve *batch.Step
	// Stamp requests the fileFingerprints of the dataset's files.
	Stamp bool
	// Units requests the result of pipeline.Pipeline.Units.
	Units bool
	// OmittedRow requests the name of a row that the dataset lacks because of a fixed draw, or "".
	OmittedRow bool
	// Lost requests the result of pipeline.Pipeline.LostRows.
	Lost bool
	// Waiting requests a string that describes what the pipeline is blocked on, for a timeout message.
	Waiting bool
	// Warnings only flushes the queued warnings. The main process sends it after a worker has seen a warning.
	Warnings bool

	// Seek announces the step at which an iteration over streams starts. Go warns if reaching it is slow.
	Seek *batch.Step
	// Jump calls engine.Pipeline.Jump with these arguments.
	Jump *[2]batch.Step
	// Describe requests an updated Table that includes the columns produced by stream transforms. Go runs the
	// transforms on a few rows, so a worker must already have registered with Enlist.
	Describe bool
	// Bookmarks requests the stream bookmarks needed to resume at this step.
	Bookmarks *batch.Step
	// Origin requests the result of pipeline.Pipeline.Origin for this sample.
	Origin *int
	// Origins requests the result of pipeline.Pipeline.Origins for these samples, encoded by appendOrigins.
	Origins []int
	// Enlist registers a worker, which then receives transform jobs on this socket. The value is the worker's ID, or
	// jobs.MainProcess.
	Enlist *int

	// The remaining calls are used by shardfeed.write: see write.go.

	// Scan closes the previous scan, and starts a sequential scan of the requested files. The result is a Table.
	Scan *Request
	// Advance reads the next rows of the scan and holds them in memory. The result is a [scanResult].
	Advance *Advance
	// Held requests the encoded rows that Advance has stored under this ID.
	Held int64
	// HeldFiles requests the image files omitted from the rows last sent on this socket: see rows.Held.Files.
	HeldFiles bool
	// Put stores a block of transformed rows, which may refer to the rows last sent on this socket. The value is the
	// size in bytes of the block, which follows the call. The result is the block's ID.
	Put int64
	// Digest requests the checksum of a stored block: see writing.BlockStore.Digest.
	Digest *Digest
	// Write runs writing.Write, with this socket as its input and output.
	Write *Writing
}

// Advance is a request to skip Skip rows of a scan, and then read up to Rows rows. The rows are split into blocks of
// at most Block rows, which must be a multiple of 64.
type Advance struct{ Skip, Rows, Block int }

// Digest holds the arguments to writing.BlockStore.Digest.
type Digest struct {
	Block int64
	Drop  bool
}

// Writing holds the arguments to writing.Write.
type Writing struct {
	Out          string
	RowsPerShard int
}

// Replacement is a request for a row to replace the bad sample Sample. Try is a zero-based index into the candidates
// that pipeline.Pipeline.Replacements yields.
type Replacement struct{ Epoch, Sample, Try int }

// Failure is the wire format of an error sent to Python.
type Failure struct {
	Error string `json:"error"`
	// Kind selects the Python exception:
	//
	//	missing    there is no such file
	//	value      an option is wrong
	//	data       the data can't be read
	//	closed     Call.Table isn't open
	//	transform  a Stream's transform has raised an exception; Error names the transform and the row
	//	worker     a transform worker has exited; Error describes its job, if it had one
	Kind string `json:"kind"`
	// Exception is the pickled exception that the transform raised.
	Exception []byte `json:"exception,omitempty"`
	// OfRow is set if the cause is a bad row or a missing file, rather than a system or object store failure.
	OfRow bool `json:"of_row,omitempty"`
}

// appendInt64s appends values to dst in native byte order.
func appendInt64s(dst []byte, values ...int64) []byte {
	for _, v := range values {
		dst = binary.NativeEndian.AppendUint64(dst, uint64(v))
	}
	return dst
}

// decodeInt64s decodes message as a sequence of int64 values in native byte order.
func decodeInt64s(message []byte) (values []int64) {
	for ; len(message) >= 8; message = message[8:] {
		values = append(values, int64(binary.NativeEndian.Uint64(message)))
	}
	return values
}
