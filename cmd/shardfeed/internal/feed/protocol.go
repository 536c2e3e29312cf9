// Package feed carries the batches of a pipeline to Python, through memory that both processes map.
//
// The processes talk over a Unix socket that keeps messages whole (SOCK_SEQPACKET). Its messages
// consist of int64 in the byte order of the machine. Python sends:
//
//	0, stream, first epoch, batches to skip, end epoch   start a stream
//	1, stream                                            end a stream
//	2, stream, n, slots…                                 n more batches were taken; the slots are free
//	3                                                    a socket for calls comes with this message
//	4, stream, more, samples…                            the next step, if Python has the sampler
//	7, stream, more, words…                              the bits of the samples that it allows, or none for all
//
// A long step or set takes several messages: more is 1 in all but the last. Python gets the batches of a
// stream in order, at most Table.Window ahead of those it has taken:
//
//	stream, slot, rows, padding rows, position of the samples, position of each column…
//	-1, size, count                                      memory for count slots follows, as a descriptor
//	-2, stream, JSON                                     a stream has failed: a Failure
//	-3, 0, text                                          a warning
//	-4, stream, text                                     a piece of a long Failure, which message -2 ends
//	-5, stream, step                                     the step has a bad sample, and waits for message 7
//
// Positions count bytes from the start of the slot. The numbers of the samples are int64. If the
// data is a mixture or concatenation, as many follow with the source of each. If
// Table.Origins is set, the size of the origins and the origins follow: see appendOrigins. After
// the positions come two more numbers for each column that is ragged in the data: the position of
// its offsets and its number of items, or, if it is padded, 0 and the length of its rows.
//
// On a socket for calls (SOCK_STREAM), Python sends JSON. An answer has two int64, its kind and its
// length, and then that many bytes. The first call on the first socket is a [Request], and its
// result a [Table]. Before that result, the process may ask for the values of each [Array]. Each
// later call is a [Call]. Python's workers have a socket each.
//
// After [Call.Enlist], a socket carries the jobs of a Stream's transform: see package jobs.
//
// The Datasets of a program share a process that has many tables and no streams. It takes message 3 and:
//
//	5, table                                             open a table; the socket for its Request comes with this message
//	6, table                                             close a table, or stop opening it
package feed

import (
	"encoding/binary"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/skipping"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// The kinds of messages and answers.
const (
	startMessage, endMessage, takenMessage, socketMessage, stepMessage = 0, 1, 2, 3, 4
	openMessage, closeMessage                                          = 5, 6
	allowedMessage, askMessage                                         = 7, -5
	memoryMessage, failureMessage, warningMessage, pieceMessage        = -1, -2, -3, -4

	resultAnswer, failureAnswer, warningAnswer = 0, 1, 2 // another answer follows a warning
	stuckAnswer                                = 4       // and what the opening has waited for during Request.OpenTimeout
)

// Request describes a pipeline. Python sets the fields of Config by their names.
type Request struct {
	pipeline.Config
	// Fill and Pad stand for those of Config, with numbers as text, since JSON has no infinity. Pad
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
	// AsRows is set if Python asks for rows with calls. Batches then have no columns either.
	AsRows bool
	// OnlyListing is set if Python won't read the streams. A later process reports their bad rows.
	OnlyListing bool
	// Keep is for the rows, and for those that the transforms of streams get.
	Keep rows.Keep
	// OwnSampler is set if Python says which samples to read.
	OwnSampler bool

	// RanksOnCores is how many of the LocalRanks share the cores of this process, if Workers is 0.
	// It is 1 for a rank that is bound to its own, and 0 stands for all.
	RanksOnCores float64

	// OpenTimeout is how long the opening may wait for a store or a stopped process, unless it is 0.
	// Python is then told, and ends the opening.
	OpenTimeout time.Duration

	PrefetchFactor int // is Prefetch for each worker
	Parent         int // is the process that Serve ends with
}

// Streaming has the fields of pipeline.Streaming that aren't options for reading.
type Streaming struct {
	Transform             int // the index among the Loader's transforms, or -1 for none
	Name                  string
	Length, Lanes, Window int
}

// Scanning says what to do with the files of a path. If no field is set, the Table has their columns,
// Files and Known.
type Scanning struct {
	// OnlyList asks for nothing but Table.Listing.
	OnlyList bool
	// Rows is set if Python asks for rows with Call.Next.
	Rows bool
	// Known is Table.Known of an earlier process, and Files has the numbers of the files to read. If
	// they are nil, all files are read.
	Known []byte
	Files []int
}

// Table describes the data and the batches of an epoch.
type Table struct {
	Columns  []Column            `json:"columns"` // of the batches
	Stored   []Column            `json:"stored"`  // of the pipeline, even if the batches have none
	Names    []string            `json:"names"`   // of the values in a row, after AsRows
	Classes  map[string][]string `json:"classes"` // by column
	Version  string              `json:"version"` // changes with the rows, for shardfeed.write
	Rows     int                 `json:"rows"`
	Batches  int                 `json:"batches"` // of this rank in an epoch
	Order    string              `json:"order"`   // as in a sampler.Cursor
	Samples  int                 `json:"samples"` // pipeline.Pipeline.Samples
	Sources  bool                `json:"sources"` // whether batches have them
	Origins  bool                `json:"origins"` // the same
	Slots    bool                `json:"slots"`   // whether a rank gets neighbouring positions
	Buckets  string              `json:"buckets"` // pipeline.Pipeline.Buckets
	Streams  bool                `json:"streams"` // pipeline.Pipeline.HasStreams
	Endless  bool                `json:"endless"` // pipeline.Pipeline.Endless
	Workers  int                 `json:"workers"`
	Prefetch int                 `json:"prefetch"`
	Window   int                 `json:"window"`

	// Snapshots are those of pipeline.Pipeline.Snapshots. Python sends them back in later requests.
	Snapshots [][]byte `json:"snapshots"`

	// These answer Request.Scan.
	Listing *shards.Listing     `json:"listing,omitempty"`
	Files   []shards.StreamFile `json:"files,omitempty"`
	Known   []byte              `json:"known,omitempty"`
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

// Call asks for one thing.
type Call struct {
	// Table is the number of the table that the call is for, in [ServeTables].
	Table int64

	// Resume asks for the epoch and the number of batches to skip that continue a run, and for
	// Table.Order from now on.
	Resume *sampler.Cursor
	// Stats has the times that Python has measured. The result adds those of the pipeline, and
	// names the bottleneck.
	Stats *pipeline.Stats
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
	// Waiting asks what reads wait for, if Request.Timeout is set. The result is a text.
	Waiting bool
	// Warnings asks for nothing but the warnings that wait. The loop calls it if a worker has seen one.
	Warnings bool

	// Seek says where a pass over streams begins. It is answered with warnings.
	Seek *batch.Step
	// Jump has the arguments of pipeline.Pipeline.Jump.
	Jump *[2]batch.Step
	// Describe asks for the Table with the columns of packed streams. It needs a worker.
	Describe bool
	// Bookmarks asks for those of the cursor whose next step is this one.
	Bookmarks *batch.Step
	// Origin asks for pipeline.Pipeline.Origin of a sample.
	Origin *int
	// Origins asks for pipeline.Pipeline.Origins of some samples, as appendOrigins encodes them.
	Origins []int
	// Enlist gives the socket to the worker with this number, or with jobs.Loop to the loop.
	Enlist *int
}

// Replacement names one of the rows that pipeline.Pipeline.Replacements yields. Try counts from 0.
type Replacement struct{ Epoch, Sample, Try int }

// Failure is an error for the other process.
type Failure struct {
	Error string `json:"error"`
	// Kind is "missing" if there is no such file, "value" if an option is wrong,
	// "data" if the data can't be read, and "closed" if Call.Table isn't open. It is "transform" if a
	// Stream's transform has raised an exception, and "worker" if a worker that runs it has ended.
	// Error then names the transform and the row.
	Kind string `json:"kind"`
	// Exception is the pickle of the transform's exception.
	Exception []byte `json:"exception,omitempty"`
	// OfRow is set if a bad row or a lost file is the cause, and not the machine or a store.
	OfRow bool `json:"of_row,omitempty"`
}

func encode(to []byte, values ...int64) []byte {
	for _, v := range values {
		to = binary.NativeEndian.AppendUint64(to, uint64(v))
	}
	return to
}

func decode(message []byte) (values []int64) {
	for ; len(message) >= 8; message = message[8:] {
		values = append(values, int64(binary.NativeEndian.Uint64(message)))
	}
	return values
}
