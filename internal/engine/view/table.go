package view

import (
	"context"
	"iter"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/internal/engine/orderedopen"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	rowtraits "github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file defines the leaves of the tree of sets (see Set). A leaf reads one of four kinds of data:
//
//   - Files whose rows have been counted (OpenFiles and Borrowed, in files.go).
//   - A stream of files (OpenStream, in stream.go).
//   - Custom data: a user's Data, in an adapter that supports the same operations as files (OpenCustom, in custom.go).
//   - Passthrough data: a user's Data that was passed to pipeline.New. Its batches are returned unchanged
//     (Passthrough).

// sourceTable is one data source of a dataset: a collection of files, a stream, or a custom dataset.
type sourceTable struct {
	Table                      // the rows; for a stream, only its first rows; nil for passthrough data
	stream      *stream.Stream // nil unless the source is a stream
	passthrough Data           // a user's dataset whose batches are forwarded unchanged, or nil

	path         string
	name         string          // for messages
	opts         storage.Options // the user's options
	readMode     ReadMode
	isBorrowed   bool        // whether the caller is responsible for closing Table
	isStandalone bool        // whether this is custom data that is not mixed, packed or bucketed
	hasBeenRead  atomic.Bool // whether the first read has finished

	hasReorderedMatrix bool              // see alignMatrices
	openScope          orderedopen.Scope // see Set.SetOpenScope

	// open opens the same rows again with other options.
	open func(storage.Options) (Table, error)
	// openStream is storage.OpenStream, or nil if there are no files. Calling it indirectly keeps the file
	// formats from being linked into programs that use only custom data.
	openStream func(string, storage.Options) (*storage.Stream, error)

	// Packing and bucketing set these fields.
	tokenColumn  string // the column that is packed or bucketed
	lengthReader Table  // reads the token column as lists, to measure them; often the same as Table
	packingState        // set only by packing: see pack_inputs.go

	// NewReader and the schema set these fields to relate the table to the others, and to the columns of the batches.
	index             int        // the index in schema.tables
	fileTableIndex    int        // the index in Set.Tables, or -1
	columnMap         []int      // for each of schema.Columns, its index in effectiveColumns(), or -1
	emptyColumns      []int      // the indices in schema.Columns for which the table has only empty lists
	warned            *once.Keys // deduplicates warnings across all tables
	columnConversions            // how the columns are converted to match the other tables: see adapt.go
}

// Data is a dataset that the user implements. It mirrors the public interface pipeline.Data.
type Data interface {
	Len() int
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
}

// Table is the interface that operations require of a leaf. It is implemented by *shards.Table and customTable.
// The methods are documented on shards.Table.
type Table interface {
	Data
	Rows() []int
	Units() []int
	Columns() []storage.Column
	Paths() map[string][]string
	Categories() map[string][]string
	Traits() rowtraits.Traits
	LengthsIn(ctx context.Context, column string, first, end int) ([]int, error)
	StoredLengths(ctx context.Context, column string) (histogramFunc, error)
	File(row int) string
	ValueFile(column string, row int) string
	Locate(row int) (file string, rowThere int, err error)
	Version() string
	Remote() bool
	Follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error
	Close() error
}

// ReadMode specifies how a table's rows will be consumed, which determines how the table is opened. If several
// operations apply to a table, the highest mode wins.
type ReadMode int

// These are the read modes, from lowest to highest.
const (
	Direct         ReadMode = iota // the table pads and allocates batches, which go straight to the training loop
	Copied                         // a Reader copies its rows into the batches
	Bucketed                       // like Copied, but lists are read as variable-length even if all are equally long
	Packed                         // only its tokens and other per-token columns are read
	PackedWithKeep                 // like Packed, but the columns of Packing.Keep are read too
)

// isPacked reports whether rows read in this mode are packed into fixed-length sequences.
func (mode ReadMode) isPacked() bool { return mode == Packed || mode == PackedWithKeep }

// Passthrough returns a dataset that forwards the batches of data unchanged. It supports only selection; use OpenCustom
// for other operations.
func Passthrough(data Data) *Set {
	return &Set{
		table:           &sourceTable{passthrough: data},
		numSamples:      data.Len(),
		sizes:           oneShard(data.Len()),
		inheritedFields: inheritedFields{name: "the data"},
	}
}

// newSet returns a dataset that contains all of the table's rows.
func (t *sourceTable) newSet() *Set {
	s := &Set{
		table:           t,
		numSamples:      t.Len(),
		sizes:           Sizes{Shards: t.Rows(), Units: t.Units()},
		inheritedFields: inheritedFields{name: t.name},
	}
	s.addProperty("%d rows", t.Len())
	s.addFormatProperty()
	s.addHashProperties()
	return s
}

// addFormatProperty adds the user-specified file format to the dataset description stored in checkpoints, because two
// formats may parse the same file into different rows. An auto-detected format is omitted for compatibility with older
// checkpoints.
func (s *Set) addFormatProperty() {
	if files, ok := s.table.Table.(interface{ ExplicitFormat() string }); ok && files.ExplicitFormat() != "" {
		s.addProperty("the format %s", files.ExplicitFormat())
	}
}

// read reads the rows requested by step from the table's underlying files, stream or user-implemented dataset.
func (t *sourceTable) read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if t.passthrough != nil {
		return t.passthrough.Read(ctx, step)
	}
	if t.stream != nil {
		// Only packing needs the discarded result, and rowGatherer.readTable calls stream.Read directly.
		b, _, err := t.stream.Read(ctx, step)
		return b, err
	}
	if len(t.jsonMasks) > 0 {
		return t.readWithJSONMasks(ctx, step)
	}
	return t.Read(ctx, step)
}

// Columns describes the rows that read returns.
func (t *sourceTable) Columns() []storage.Column {
	if t.stream != nil {
		return t.describeJSONMasks(t.stream.Columns())
	}
	return t.describeJSONMasks(t.Table.Columns())
}

// mappedColumn returns the column of t that supplies the given column of the output batches.
func (t *sourceTable) mappedColumn(outputIndex int) storage.Column {
	return t.effectiveColumns()[t.columnMap[outputIndex]]
}

// File returns the name of the file that contains row.
func (t *sourceTable) File(row int) string {
	if t.stream != nil {
		return t.stream.File(row)
	}
	return t.Table.File(row)
}

// isTransformed reports whether t is a stream whose rows pass through a user-supplied transform.
func (t *sourceTable) isTransformed() bool { return t.stream != nil && t.stream.Transform != nil }

// fillValue returns the number that replaces nulls in the named column, and whether one is configured.
func (t *sourceTable) fillValue(column string) (fill float64, ok bool) {
	if fill, ok = t.opts.Fill[column]; !ok {
		fill, ok = t.opts.Fill["*"] // the default for all columns
	}
	return fill, ok
}
