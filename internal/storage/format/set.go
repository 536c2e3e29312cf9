package format

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Set holds the ordered files of a dataset, which all have the same format, and the settings for reading them.
type Set struct {
	Files []source.File
	Options
	Mode Mode

	// Shared is set if Files is only one of the dataset's [Groups]. Format.Open uses it instead of inspecting the
	// other files.
	Shared *Shared
	// Learned is set while Format.Groups opens all files. Format.Open fills it with the information that each group
	// later receives as Shared.
	Learned *Shared

	partsPerFile []int // set by Concat
	// encodesColumns is set by Format.Parts. It is false if another format reads the rows, as it does for metadata files.
	encodesColumns bool
}

// NumHashCodes returns N if the caller hashes the column with the type hash:N, and 0 otherwise. A format may then return the
// codes itself, with [HashedEncodings].
func (s *Set) NumHashCodes(column string) int64 {
	if !s.encodesColumns {
		return 0
	}
	return s.Hashes[column]
}

// IsCoded reports whether the caller passes the column to [Column.Codes].
func (s *Set) IsCoded(column string) bool {
	return s.encodesColumns && (s.Hashes[column] > 0 || slices.Contains(s.Mode.Categories, column))
}

// Mode holds settings that affect the decoded rows, but that, unlike Options, are not stored in indexes.
type Mode struct {
	// Whole selects the columns that are not flattened. In Arrow and Parquet files, they get the kind ipcfile.Value.
	// JSON objects are kept as JSON text.
	Whole ipcfile.Whole

	// Categories lists the columns that the caller converts to category codes. See Set.IsCoded.
	Categories []string

	// Nested, if not nil, is set to true when a JSON object or null is read, because Whole may affect the columns of
	// those values.
	Nested *atomic.Bool

	// Plan specifies how to read irregular JSON. It may be nil.
	Plan *Plan

	// SchemaInference is set while package json builds a Plan. JSON values are then passed to it instead of being
	// added to rows.
	SchemaInference any

	// Skip, if not nil, allows parts to omit bad rows. It is called for each bad row, every time the part is read. If
	// it returns an error, reading stops with that error. See [Rows.Skip].
	Skip func(*RowError) error

	// Streamed indicates that each row is consumed as soon as it is written, and that write may block indefinitely.
	// Part.Read must then use little memory, and hold no resource that other parts wait for. It must not scan a whole
	// file to infer types, and may return ErrAgain only if the rows already written remain the same.
	Streamed bool

	// Exact makes a stream reject any value that could give its column a different type if the data were opened as a
	// table.
	Exact bool

	// StaysJSON, if not nil, reports whether an object member is kept as JSON text regardless of its values. Streams
	// use it instead of a Plan.
	StaysJSON func(column string) bool

	// IsLate, if not nil, reports whether a stream uses a column although its first rows lack it. Part.Typed has no type
	// for such a column, so the format must infer one from the rows that it has read so far.
	IsLate func(column string) bool
}

// EachFile returns an implementation of Format.Open that calls open concurrently for each file. open may return any
// number of parts, which must not depend on the other files in the set.
func EachFile(open func(ctx context.Context, notes note.Sink, in *File, set *Set) ([]Part, error)) func(context.Context, note.Sink, *Set) ([]Part, error) {
	return func(ctx context.Context, notes note.Sink, set *Set) ([]Part, error) {
		parts := make([][]Part, len(set.Files))
		err := inflight.FromContext(ctx).For(ctx, len(set.Files), parallel.Requests, func(ctx context.Context, i int) (err error) {
			parts[i], err = open(ctx, notes, &File{set.Files[i]}, set)
			return err
		})
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(parts, func(ofFile []Part) bool { return len(ofFile) > 0 }); i >= 0 {
			set.notePartitionTypes(notes, parts[i][0])
		}
		return set.Concat(parts), nil
	}
}

// Concat concatenates parts, which has one slice per file, into a result for Format.Open, and makes each file a
// separate group. It also adds the columns of Hive partition directories such as year=2026. EachFile calls it.
func (s *Set) Concat(parts [][]Part) []Part {
	s.partsPerFile = make([]int, len(parts))
	for i := range parts {
		setPartDefaults(parts[i], s.Files[i:i+1])
		s.partsPerFile[i] = len(parts[i])
	}
	s.addPartitions(parts)
	return slices.Concat(parts...)
}
