package cache

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// addDiskFullAdvice wraps an ENOSPC error with advice for the user. It returns other errors unchanged.
func (d *dataset) addDiskFullAdvice(err error) error {
	if !fault.Is(err, syscall.ENOSPC) {
		return err
	}
	return fmt.Errorf("the disk containing cache directory %s is full: %w; "+
		"free some space, or set SHARDFEED_CACHE to a directory on another disk", slashpath.Dir(d.dir), err)
}

// checkShardColumns returns the first error that was recorded for any of columns when the shard file was decoded. It
// also emits the warnings recorded for those columns.
func (d *dataset) checkShardColumns(shard string, columns []ipcfile.Column) error {
	types, err := decode.ReadColumns(slashpath.Dir(shard))
	if err != nil {
		return err
	}
	return checkFaults(d.path, types, columns, d.notes)
}

// checkFaults looks up each of columns in types, and returns an error if one is marked as unreadable (Column.Fault).
// It passes any conversion warnings (Column.Note) to notes, prefixed with path.
func checkFaults(path string, types []format.Column, columns []ipcfile.Column, notes note.Sink) error {
	for _, c := range types {
		if c.Fault+c.Note == "" || !slices.ContainsFunc(columns, func(read ipcfile.Column) bool { return read.Field.Name == c.Name }) {
			continue
		}
		if c.Fault != "" {
			return errors.New("shards: " + c.Fault)
		}
		notes.Warn(path + ": " + c.Note)
	}
	return nil
}

// sourceFile returns the name of the source file that contains row, or "" if row is past the end.
func (d *dataset) sourceFile(row int) string {
	for i, p := range d.meta.Chunks {
		if rows := sum(p.Rows); row >= rows {
			row -= rows
			continue
		}
		name, _ := d.locateInChunk(i, row)
		return name
	}
	return ""
}

// locateInChunk maps a row of chunk i to the name of its source file and its row number in that file.
func (d *dataset) locateInChunk(i, row int) (string, int) {
	if parts, err := d.chunkParts(d.ctx, i); err == nil {
		return parts.FileOf(d.ctx, row)
	}
	return d.meta.Chunks[i].Name, row
}

// attributeToSource rewrites an error about a cache file so that it refers to the original source file and row.
func (d *dataset) attributeToSource(err error) error {
	if err == nil {
		return nil
	}
	fileErr, ok := errors.AsType[*ipcfile.Error](err)
	if !ok {
		return err
	}
	i := slices.IndexFunc(d.meta.Chunks, func(p chunkInfo) bool { return slashpath.Join(d.dir, p.Dir) == slashpath.Dir(fileErr.File) })
	if i < 0 {
		fileErr.File = d.path
		return err
	}
	name := d.meta.Chunks[i].Name
	if null, ok := errors.AsType[*ipcfile.NullError](fileErr.Err); ok && null.Row >= 0 {
		var shard int
		fmt.Sscanf(filepath.Base(fileErr.File), "part-%d.arrow", &shard)
		if written, err := manifest.Read(d.chunkDir(i)); err == nil { // this only adds detail to an error
			for _, before := range written.Shards[:min(shard, len(written.Shards))] {
				null.Row += before.Rows
			}
		}
		name, null.Row = d.locateInChunk(i, null.Row)
	}
	fileErr.File, fileErr.Batch = name, -1
	if _, null := errors.AsType[*ipcfile.NullError](fileErr.Err); null && d.format.Archive {
		return d.explainNulls(err)
	}
	return err
}

// explainNulls appends the likely cause to an error about null values, if a warning from decoding suggests one.
func (d *dataset) explainNulls(err error) error {
	for i := range d.meta.Chunks {
		warnings, _ := decode.ReadWarnings(d.chunkDir(i)) // the chunk may not be decoded
		for _, n := range warnings {
			if n.Kind == note.KindDottedName {
				return fmt.Errorf("%w; possible cause: %s", err, n.Text)
			}
		}
	}
	return err
}
