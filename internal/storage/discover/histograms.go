package discover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// ArrowFiles returns the dataset's files in row order, or nil if they are not Arrow files.
func (d *Found) ArrowFiles() (files []source.File) {
	if d.Format != nil && d.Format.Native {
		return d.Files
	} else if d.Shards == nil {
		return nil
	}
	at := make(map[string]int, len(d.Files))
	for i, f := range d.Files {
		at[f.Name] = i
	}
	for _, name := range d.Shards {
		i, ok := at[name]
		if !ok {
			return nil
		}
		files = append(files, d.Files[i])
	}
	return files
}

// Histograms reads the sequence length histograms stored next to shards. It returns nil if any shard has no
// histogram.
func Histograms(ctx context.Context, notes note.Sink, shards []source.File) (all []histogram.Shard, err error) {
	dirs := map[string]map[nameAndSize]histogram.Shard{}
	for _, f := range shards {
		dir, name := filepath.Split(f.Name)
		if dirs[dir] == nil {
			if dirs[dir], err = readDirHistograms(ctx, notes, f); err != nil {
				return nil, err
			}
		}
		s, ok := dirs[dir][nameAndSize{name, f.Size}]
		if !ok {
			return nil, nil
		}
		all = append(all, s)
	}
	return all, nil
}

type nameAndSize struct {
	name string
	size int64
}

// readDirHistograms reads the sequence length histograms of all shards in the same directory as shard. It returns nil
// if they are missing or do not match the directory's manifest.
func readDirHistograms(ctx context.Context, notes note.Sink, shard source.File) (map[nameAndSize]histogram.Shard, error) {
	name, data, err := readSiblingFile(ctx, shard, histogram.FileName)
	var text []byte
	if err == nil {
		_, text, err = readSiblingFile(ctx, shard, manifest.Name)
	}
	damaged := &ipcfile.Error{File: name, Batch: -1, Err: fmt.Errorf("cannot load the sequence length file: %w; copy "+
		"the file again, or remove it", histogram.ErrDamaged)}
	if errors.Is(err, histogram.ErrDamaged) {
		return nil, damaged
	} else if err != nil { // not fatal: the lengths can be computed from the rows, which may be cached
		if !errors.Is(err, fs.ErrNotExist) && ctx.Err() == nil {
			notes.Warnf("ignoring the stored sequence lengths: %v", err)
		}
		return nil, context.Cause(ctx)
	}
	index, err := manifest.Parse(manifest.Name, text)
	if err != nil { // not a shardfeed manifest
		return nil, nil
	}
	stored, err := histogram.Parse(data, len(index.Shards))
	if errors.Is(err, histogram.ErrDamaged) {
		return nil, damaged
	}
	found := map[nameAndSize]histogram.Shard{}
	for i, s := range stored {
		if listed := index.Shards[i]; listed.CRC32C == s.Sum && listed.Rows == s.Rows {
			found[nameAndSize{listed.Name, listed.Bytes}] = s
		}
	}
	if len(found) < len(index.Shards) {
		notes.Warn(name + ": ignoring this file of precomputed sequence lengths because it does not match the dataset's current shards")
		return nil, nil
	}
	return found, nil
}

// readSiblingFile returns the path and full content of the file called name in the same directory as sibling. A
// remote file is cached for offline use.
func readSiblingFile(ctx context.Context, sibling source.File, name string) (path string, data []byte, err error) {
	f, err := source.Sibling(ctx, sibling, name)
	if err != nil {
		return "", nil, err
	}
	key := f
	key.Name += "#whole"
	data, err = source.Head(ctx, key, func() ([]byte, error) {
		data, err := filelist.ReadUpTo(ctx, f, math.MaxInt64)
		if err == nil && name == histogram.FileName { // validate first, so that a corrupt file is not cached
			_, err = histogram.Parse(data, 0)
		}
		return data, err
	})
	return f.Name, data, err
}

// HistogramLoader reads the stored sequence-length histograms of a table. It returns nil if there are none.
type HistogramLoader func(context.Context) ([]histogram.Shard, error)

// HistogramLoader returns a function that reads the dataset's sequence-length histograms on demand. openCtx
// supplies the settings for remote files; its cancellation is ignored.
func (d *Found) HistogramLoader(openCtx context.Context, notes note.Sink) HistogramLoader {
	files, index := d.ArrowFiles(), d.Index
	return func(caller context.Context) ([]histogram.Shard, error) {
		ctx, cancel := context.WithCancelCause(context.WithoutCancel(openCtx))
		defer cancel(nil)
		defer context.AfterFunc(caller, func() { cancel(context.Cause(caller)) })()
		if index != nil {
			return index.ReadLengths(ctx)
		}
		return Histograms(ctx, notes, files)
	}
}
