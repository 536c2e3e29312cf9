package feed

import (
	"encoding/binary"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// The messages from Python. Each begins with its kind, and the comment lists the numbers that follow. A long
// step or set of samples takes several messages: more is 1 in all but the last.
const (
	startMessage   = 0 // iteration, first epoch, batches to skip, end epoch: start an iteration
	endMessage     = 1 // iteration: end it
	takenMessage   = 2 // iteration, n, buffers…: return n credits, and free these buffers
	socketMessage  = 3 // a call socket comes with this message
	stepMessage    = 4 // iteration, more, samples…: the next step of Python's sampler
	allowedMessage = 7 // iteration, more, words…: the bit set of the samples that it allows; no words mean all

	// Only for ServeTables:
	openMessage  = 5 // table: open it; the call socket for its Request comes with this message
	closeMessage = 6 // table: close it, or stop opening it

	// Only for ServeImages:
	shareMessage = 7 // number: the descriptor of the shared memory with this number comes with this message
)

// The messages to Python. Their kinds are negative, because the message of a batch begins with the number of
// its iteration: see server.lend.
const (
	memoryMessage  = -1 // size, count: there are count more buffers; their descriptor comes with this message
	failureMessage = -2 // iteration, and then a Failure in JSON: the iteration has failed
	warningMessage = -3 // warningAnswer or resumeWarningAnswer, and then the text of a warning
	askMessage     = -4 // iteration, step: that step has a bad sample, and waits for an allowedMessage
)

// The kinds of answers on a call socket.
const (
	resultAnswer  = 0 // the result, which ends the call
	failureAnswer = 1 // a Failure in JSON, which ends the call
	warningAnswer = 2 // the text of a warning; another answer follows
	arrayAnswer   = 3 // the number of an Array as text; Python sends its values, and another answer follows
	stuckAnswer   = 4 // names what the opening has waited for during Request.OpenTimeout
	arrivedAnswer = 5 // nothing: it is the first on each socket, and says that Go has the socket; another answer follows

	resumeWarningAnswer = 6 // like warningAnswer, but warns that a resume may lose, repeat or reorder rows
)

// Request describes a pipeline to open. Python sets the fields of Config by their names.
type Request struct {
	pipeline.Config
	// Fill and Pad replace those of Config. Their numbers are text, because JSON has no infinity. Pad
	// has nil for lists that stay ragged.
	Fill, Pad map[string]*string

	Path string
	// Stream is set beside Path to read the files as a pipeline.Stream.
	Stream *Streaming
	// Scan is set beside Path to read each row of some files once, without counting them.
	Scan *Scanning
	// Operation is set instead of Path for data that is made of other data.
	Operation *Operation
	// Length is set instead of Path if Python has the data. Batches then have no columns.
	Length *int
	// AsRows is set if Python gets rows with Call.Rows. Batches then have no columns either.
	AsRows bool
	// OnlyListing is set if Python only wants the Table of streams. Their bad rows aren't reported then,
	// because the process that reads the streams will report them.
	OnlyListing bool
	// Declared is Table.Declared of an earlier process for the same files, or nil.
	Declared []byte
	// Keep applies to the rows of Call.Rows, and to those that the transforms of streams get.
	Keep rows.Keep
	// OwnSampler is set if Python says which samples to read.
	OwnSampler bool

	// RanksOnCores is the number of ranks that share the cores of this process. It decides the default of
	// Workers. It is 1 for a rank that is bound to its own cores, and 0 means all LocalRanks.
	RanksOnCores float64

	// OpenTimeout is how long the opening may wait for a store or a stopped process. After that, Python
	// gets a stuckAnswer, and gives up. 0 means no limit.
	OpenTimeout time.Duration

	PrefetchFactor int // Config.Prefetch is this times the number of workers
	Parent         int // the ID of Python's process; if it isn't 0, Serve exits when that process does
	// Temporary is the path at which the portable path creates each file of shared memory, and removes it at once.
	// Python removes it too, after it has killed the process.
	Temporary string
}

// Streaming has the fields of pipeline.Streaming that aren't options for reading.
type Streaming struct {
	Transform             int // the index among the Loader's transforms, or -1 for none
	Name                  string
	Length, Lanes, Window int
}

// Scanning says what to do with the files of a path. If no field is set, the Table describes the files, with
// their columns, Files and Known.
type Scanning struct {
	// OnlyList asks for nothing but Table.Listing.
	OnlyList bool
	// Rows is set if Python will read the rows, with Call.Next.
	Rows bool
	// Known is Table.Known of an earlier process, and Files has the numbers of the files to read. If
	// they are nil, all files are read.
	Known []byte
	Files []int
}

// Table is the result of a Request. It describes the data, and the batches of an epoch.
type Table struct {
	Columns    []Column            `json:"columns"` // of the batches
	Stored     []Column            `json:"stored"`  // of the pipeline, even if the batches have none
	Names      []string            `json:"names"`   // the keys of a row, with Request.AsRows
	Classes    map[string][]string `json:"classes"` // class names, by column
	Version    string              `json:"version"` // changes if the rows do; for shardfeed.write
	Rows       int                 `json:"rows"`
	Batches    int                 `json:"batches"` // of this rank in an epoch
	Order      string              `json:"order"`   // as in a sampler.Cursor
	Samples    int                 `json:"samples"` // pipeline.Pipeline.Samples
	Sources    bool                `json:"sources"` // whether a batch has the source of each sample
	Origins    bool                `json:"origins"` // whether a batch has the file and row of each sample
	Dropped    bool                `json:"dropped"` // whether a batch lists its dropped samples
	Contiguous bool                `json:"slots"`   // whether a rank gets consecutive rows of the global batch
	Buckets    string              `json:"buckets"` // pipeline.Pipeline.Buckets
	Streams    bool                `json:"streams"` // pipeline.Pipeline.HasStreams
	Endless    bool                `json:"endless"` // pipeline.Pipeline.Endless
	Workers    int                 `json:"workers"`
	Cores      int                 `json:"cores"` // this rank's share
	Prefetch   int                 `json:"prefetch"`
	MaxAhead   int                 `json:"window"` // the most batches that Go sends before the loop takes them

	// Snapshots are those of pipeline.Pipeline.Snapshots. Python sends them back in later requests.
	Snapshots [][]byte `json:"snapshots"`

	// Declared has the types that the source of a write declares, with rows.KeepSource.
	Declared []byte `json:"declared,omitempty"`

	// These answer Request.Scan.
	Listing *shards.Listing     `json:"listing,omitempty"`
	Files   []shards.StreamFile `json:"files,omitempty"`
	Known   []byte              `json:"known,omitempty"`
}

// Resumed is the result of Call.Resume.
type Resumed struct {
	Epoch    int
	Skip     int    // the batches of that epoch that are done
	Order    string // the new value of Table.Order
	Recorded bool   // as in pipeline.SavedOrder: a new process needs the cursor too
}

// Column describes a column of the batches.
type Column struct {
	batch.Field
	Kind string `json:"kind"` // as in pipeline.Pipeline.Columns
	Pad  bool   `json:"pad"`  // rows are padded to the length of the longest in the batch

	// See describeWhole for these.
	Unit   time.Duration         `json:"unit,omitempty"`   // of times
	Fields map[string]batch.Type `json:"fields,omitempty"` // of the numbers in objects, by flat name
}

// Call asks an open pipeline for one thing. Results are JSON, unless a field says otherwise.
type Call struct {
	// Table is the number of the table that the call is for, in [ServeTables].
	Table int64

	// Resume continues a run from a cursor. The result is a [Resumed].
	Resume *sampler.Cursor
	// ParseOrder asks for the pipeline.SavedOrder of a cursor's order.
	ParseOrder *string
	// Stats asks for the times of the pipeline's stages, and the pace of its workers.
	Stats bool
	// Rows asks for the rows of a step, in the encoding of package rows.
	Rows *batch.Step
	// Replacement asks for a row that may replace a bad one. The result is null if none is left.
	Replacement *Replacement
	// Allowed has the samples that Python's sampler allows, for Rows and Replacement. If it is empty, all are.
	Allowed skipping.Bits
	// Next asks for the next rows of Request.Scan: see server.nextRows.
	Next bool
	// Files names the columns whose images Rows should leave undecoded.
	Files []string
	// Photos lets Rows leave JPEG files to the caller, in place of Files: see rows.Reader.RowsWithPhotos.
	Photos bool
	// Resolve asks for a step with its sources, and with rows in place of buckets.
	Resolve *batch.Step
	// Stamp asks for pipeline.Pipeline.Stamp.
	Stamp bool
	// Units asks for pipeline.Pipeline.Units.
	Units bool
	// Lost asks for pipeline.Pipeline.LostRows.
	Lost bool
	// Waiting asks what the reads are waiting for, for the message of a timeout. The result is a text.
	Waiting bool
	// Warnings asks only for the queued warnings. The loop calls it if a worker has seen one.
	Warnings bool

	// Seek says at which step a loop over streams begins. Go warns if it takes long to get there.
	Seek *batch.Step
	// Jump has the arguments of pipeline.Pipeline.Jump.
	Jump *[2]batch.Step
	// Describe asks for the Table again, with the columns that the transforms of streams make. Go runs the
	// transforms on a few rows, so a worker must have enlisted.
	Describe bool
	// Bookmarks asks for the bookmarks of the cursor that resumes with this step.
	Bookmarks *batch.Step
	// Origin asks for pipeline.Pipeline.Origin of a sample.
	Origin *int
	// Origins asks for pipeline.Pipeline.Origins of some samples, as appendOrigins encodes them.
	Origins []int
	// Enlist turns the socket into a job socket. The value is the worker's number, or jobs.Loop.
	Enlist *int

	// The other calls are for shardfeed.write: see write.go.

	// Scan opens some files, in place of those of the Scan before. The result is their Table.
	Scan *Request
	// Advance holds the next rows of these files, and asks for a [scanned].
	Advance *Advance
	// Held asks for the payload of the rows that an Advance has held under this number.
	Held int64
	// HeldFiles asks for rows.Held.Files of the socket's last payload.
	HeldFiles bool
	// Put is the size of a block that follows the call. The block refers to the rows of the socket's last
	// payload. The result is its number.
	Put int64
	// Digest asks for writing.Held.Digest.
	Digest *Digest
	// Write turns the socket into the input and the answers of writing.Write.
	Write *Writing
}

// Advance says how many rows to skip, and how many to hold after those at most. Block, a multiple of 64,
// limits the rows that are held under one number.
type Advance struct{ Skip, Rows, Block int }

// Digest has the arguments of writing.Held.Digest.
type Digest struct {
	Block int64
	Drop  bool
}

// Writing has the arguments of writing.Write.
type Writing struct {
	Out          string
	RowsPerShard int
}

// Replacement names one of the rows that pipeline.Pipeline.Replacements yields. Try counts from 0.
type Replacement struct{ Epoch, Sample, Try int }

// Failure is an error, as Python receives it.
type Failure struct {
	Error string `json:"error"`
	// Kind chooses the exception:
	//
	//	missing    there is no such file
	//	value      an option is wrong
	//	data       the data can't be read
	//	closed     Call.Table isn't open
	//	transform  a Stream's transform has raised an exception; Error names the transform and the row
	//	worker     a worker of that transform has ended; Error names its job, if it had one
	Kind string `json:"kind"`
	// Exception is the pickle of the transform's exception.
	Exception []byte `json:"exception,omitempty"`
	// OfRow is set if a bad row or a lost file is the cause, and not the machine or a store.
	OfRow bool `json:"of_row,omitempty"`
}

// encode appends numbers to a message.
func encode(to []byte, values ...int64) []byte {
	for _, v := range values {
		to = binary.NativeEndian.AppendUint64(to, uint64(v))
	}
	return to
}

// decode returns the numbers of a message.
func decode(message []byte) (values []int64) {
	for ; len(message) >= 8; message = message[8:] {
		values = append(values, int64(binary.NativeEndian.Uint64(message)))
	}
	return values
}
