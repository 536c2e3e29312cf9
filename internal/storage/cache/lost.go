package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// LostError reports a range of rows that cannot be read because their source file is missing. See shards.LostError
// for details.
type LostError struct {
	File       string
	First, End int
	Err        error
}

// Error returns the text of Err.
func (e *LostError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *LostError) Unwrap() error { return e.Err }

func isLost(err error) bool {
	_, lost := errors.AsType[*LostError](err)
	return lost
}

// WrapIfLost wraps err, an error from reading row, in a *LostError if the row's source file is confirmed to be
// missing.
func WrapIfLost(ctx context.Context, r mapped.Reader, row int, err error) error {
	switch r.(type) {
	case *mapped.Table, *mapped.Joined, *sparseReader:
		return wrapIfShardLost(ctx, r, row, err)
	}
	d := datasetOf(r)
	if d == nil {
		return err
	}
	if d.folder != nil { // in a folder, a missing file is a single bad row, unless the whole mount is unavailable
		missing, isMissing := source.MissingFile(err)
		if !isMissing {
			return err
		}
		if why := d.confirmLost(ctx, missing, -1); why != nil {
			return fault.MarkTransient(fmt.Errorf("%w; %v", err, why))
		}
		return err
	}
	for i, chunk := range d.meta.Chunks {
		row -= sum(chunk.Rows)
		if row < 0 {
			return d.wrapIfLost(ctx, i, err)
		}
	}
	return err
}

// wrapIfLost wraps err, an error from reading chunk i, in a *LostError if one of the chunk's source files is
// confirmed to be missing.
func (d *dataset) wrapIfLost(ctx context.Context, i int, err error) error {
	missing, ok := source.MissingFile(err)
	if !ok || d.opts.indexScan != nil || strings.HasPrefix(missing.Name, slashpath.Clean(d.root)+"/") {
		return err
	}
	group, number := d.findFileGroup(ctx, d.meta.Chunks[i], missing)
	if why := d.confirmLost(ctx, missing, number); why != nil {
		return fmt.Errorf("%w; %v", err, why)
	}
	if d.index == nil && d.opts.Counts == nil {
		err = fmt.Errorf("%w (checkpoints saved in this epoch cannot be resumed until you restore the missing file, "+
			"because the dataset has no index that records the file's row count)", err)
	}
	lost := &LostError{File: missing.Name, First: -1, Err: err}
	rows := 0
	for k, chunk := range d.meta.Chunks {
		first := rows
		rows += sum(chunk.Rows)
		if k != i && (group < chunk.First.Group || group > chunk.Last.Group) {
			continue
		}
		if lost.First < 0 {
			lost.First = first
		}
		lost.End = rows
	}
	return lost
}

// confirmLost returns nil if the missing file is really gone, and an error if its storage may just be unreachable. It
// decides by probing other files of the dataset. fileIndex is the file's position in the listing, or -1 if unknown.
func (d *dataset) confirmLost(ctx context.Context, missing source.File, fileIndex int) error {
	witnesses, err := d.filesByNumber(ctx, source.FilesToProbe(fileIndex, d.numFiles()))
	if err != nil {
		return err
	}
	return source.ConfirmLost(ctx, missing, witnesses)
}

// findFileGroup returns the file group that needs f, a source file of chunk, and f's position in the listing. group
// is -1 if it cannot be determined. If f is not found, fileIndex refers to another file of the dataset.
func (d *dataset) findFileGroup(ctx context.Context, chunk chunkInfo, f source.File) (group, fileIndex int) {
	if d.meta.Groups.All {
		return -1, 0
	}
	name := cachedir.Absolute(f.Name)
	for g := chunk.First.Group; g <= chunk.Last.Group; g++ {
		numbers := d.meta.Groups.FileIndices(g, d.numFiles())
		files, _ := d.filesByNumber(ctx, numbers) // the caller looks up files again, and reports any error
		fileIndex = numbers[0]
		if k := slices.IndexFunc(files, func(other source.File) bool { return cachedir.Absolute(other.Name) == name }); k >= 0 {
			return g, numbers[k]
		}
	}
	if chunk.First.Group == chunk.Last.Group { // f is an unlisted companion of the group, such as a label file
		return chunk.First.Group, fileIndex
	}
	return -1, fileIndex
}

// wrapIfShardLost is WrapIfLost for files that are read in place. Deleting a memory-mapped file causes errors only if
// the file must be mapped again, or is on a network file system.
func wrapIfShardLost(ctx context.Context, r mapped.Reader, row int, err error) error {
	name := r.File(row)
	if _, missing := os.Stat(name); !errors.Is(missing, fs.ErrNotExist) { // in doubt, err is reported
		return err
	}
	shards := mapped.NewSubtables(r.Rows())
	var witnesses []source.File
	for _, i := range source.FilesToProbe(shards.At(row), len(shards.All)) {
		witnesses = append(witnesses, source.File{Name: r.File(shards.All[i].First)})
	}
	if source.ConfirmLost(ctx, source.File{Name: name}, witnesses) != nil { // likewise
		return err
	}
	return &LostError{File: name, First: shards.ForRow(row).First, End: shards.ForRow(row).End, Err: err}
}
