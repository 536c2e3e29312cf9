package format

import (
	"cmp"
	"context"

	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// Part is a range of rows that is read sequentially, such as a file or a Parquet row group. Only Rows and Read are
// required. Parts may be read in any order, concurrently, and more than once.
type Part struct {
	// Name identifies the part in error messages. It is the file name, with a suffix if the file has several parts.
	// It defaults to the file name.
	Name string

	// Rows is the number of rows, or -1 if it is unknown until they are read.
	Rows int

	// Columns is the schema, as a list of empty columns. It is nil if the schema is unknown until the rows are read.
	Columns []Column

	// Read reads all rows, and calls write for each block of about [BlockBytes]. write must not retain the block. All
	// blocks have the same column names in the same order, except that later blocks may append new columns. A
	// column's type may differ between blocks: see [Merge].
	//
	// Read stops when write fails or ctx is done. If it returns [ErrAgain], discard the rows written so far and call
	// it again. Warnings about the rows go to notes, and not to the sink that Format.Open has received.
	Read func(ctx context.Context, notes note.Sink, write func([]Column) error) error

	// Bytes estimates the size of the rows in memory. It defaults to the part's share of the file size.
	Bytes int64

	// Skipped is the portion of Bytes that belongs to columns that Read skips. See [Wanted].
	Skipped int64

	// Input estimates how many bytes Read fetches from the files. It defaults to Bytes-Skipped.
	Input int64

	// Continues indicates that the part continues the previous part, and belongs to the same shard.
	Continues bool

	// Flat guarantees that Mode.Whole and Options.ImageNames do not affect the part's columns.
	Flat bool

	// Unplanned is set by the cache if the part contains JSON that is read without a [Plan]. A block that needs a
	// Plan then causes an error.
	Unplanned bool

	// File is the file that the part's [Ref] values point into.
	File source.File

	// Raw describes the layout of the whole file, if its rows can be read in place. It is set in every part of that
	// file.
	Raw *ipcfile.Raw

	// FileOf returns the file that contains a row, and the row's number within that file. It is nil if Name
	// identifies the file.
	FileOf func(row int) (file string, rowThere int)

	// Slice returns a part with n of the rows, starting at first. It is nil unless each row has its own files. If
	// one of those cannot be read, Read returns a [FileError].
	Slice func(first, n int) Part

	// Declared, if not nil, returns the types that the file declares for the top-level fields of its rows.
	Declared func() ([]coltype.Type, error)

	// Typed returns a version of the part that uses the types of the given columns instead of inferring them. It
	// is nil if the part does not infer types. See [TypeInference].
	Typed func(columns []Column) Part

	// SplitKeys, if not nil, returns examples of an archive's sample keys that name a split. Read must have succeeded.
	SplitKeys func() []string
}

// FileError records which of a part's files could not be read. The message of Err already names the file.
type FileError struct {
	File string
	Err  error
}

// Error returns the message of e.Err.
func (e *FileError) Error() string { return e.Err.Error() }

// Unwrap returns e.Err.
func (e *FileError) Unwrap() error { return e.Err }

// setPartDefaults fills in the Name and Bytes of each part where they are unset. Name defaults to the first file's
// name, and Bytes to an equal share of the total size of files.
func setPartDefaults(parts []Part, files []source.File) {
	size := source.TotalSize(files)
	for i := range parts {
		p := &parts[i]
		p.Name = cmp.Or(p.Name, files[0].Name)
		p.Bytes = cmp.Or(p.Bytes, (size+int64(len(parts))-1)/int64(len(parts)))
	}
}

// mapColumns wraps p so that its column types, and each block that it reads, pass through convert.
func (p Part) mapColumns(convert func([]Column) []Column) Part {
	read, typed := p.Read, p.Typed
	p.Columns = convert(p.Columns)
	p.Read = func(ctx context.Context, notes note.Sink, write func([]Column) error) error {
		return read(ctx, notes, func(columns []Column) error { return write(convert(columns)) })
	}
	if typed != nil {
		p.Typed = func(columns []Column) Part { return typed(columns).mapColumns(convert) }
	}
	return p
}
