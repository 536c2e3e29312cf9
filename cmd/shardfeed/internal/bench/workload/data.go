package workload

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/shards"
)

// Data holds the samples of a workload for one seed, both in shards and in memory.
type Data struct {
	Workload
	Dir string // directory that contains the shard files

	rows    []byte // the bytes of all samples, concatenated
	rowSize int    // bytes per sample, or 0 if samples vary in length
	ends    []int  // end offset of each sample in rows; used only if rowSize is 0

	images [][]byte // decoded images; sample i uses image i%numImages
}

// Dir returns the default directory for the data: shardfeed/bench in the user's cache
// directory.
func Dir() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("workload: cannot determine the default data directory: %w; specify a directory", err)
	}
	return filepath.Join(cache, "shardfeed", "bench"), nil
}

// version is part of the data directory's name. It must be incremented whenever the samples generated for a given
// seed change.
const version = 1

// Make generates the samples in memory, and writes them as shards to a subdirectory of dir, unless
// that subdirectory already exists. It fails early if there is not enough disk space or memory.
func (w Workload) Make(ctx context.Context, dir string, seed uint64) (*Data, error) {
	d := &Data{Workload: w}
	for _, f := range w.Fields {
		d.rowSize += f.RowBytes()
		if f.Ragged() {
			d.rowSize = 0 // only the last column can be ragged
		}
	}
	d.Dir = filepath.Join(dir, fmt.Sprintf("%s-v%d-seed%d-%d", w.Name, version, seed, w.Rows))
	if w.Shards > 0 {
		d.Dir += fmt.Sprintf("-in-%d", w.Shards)
	}
	_, err := os.Stat(d.Dir)
	written := err == nil
	if err := w.checkSpace(dir, max(d.rowSize, w.meanRowSize)*w.Rows, written); err != nil {
		return nil, err
	}
	if err := d.generate(ctx, seed); err != nil {
		return nil, err
	}
	if err := d.decodeImages(); err != nil {
		return nil, err
	}
	if !written {
		if err := d.write(ctx); err != nil {
			return nil, fmt.Errorf("workload %s: %w", w.Name, err)
		}
	}
	return d, nil
}

// checkSpace returns an error if there is not enough disk space or memory for a dataset of size bytes. Memory must
// hold both the generated samples and the cached shard files. The disk check is skipped if the shards are already
// written.
func (w Workload) checkSpace(dir string, size int, written bool) error {
	const margin = 256 << 20
	required, parent := int64(size+size/10+margin), existingParent(dir)
	if free, _ := disk.Free(parent); !written && free < required {
		return fmt.Errorf("workload %s requires %d MB of disk space, but %s has only %d MB free; "+
			"use a different directory or a smaller workload", w.Name, required/1e6, parent, free/1e6)
	}
	if free, ok := availableMemory(); ok && free < required+int64(size) {
		return fmt.Errorf("workload %s requires %d MB of memory, but only %d MB is available; use a smaller workload",
			w.Name, (required+int64(size))/1e6, free/1e6)
	}
	return nil
}

// existingParent returns dir, or its nearest parent that exists.
func existingParent(dir string) string {
	for {
		_, err := os.Stat(dir)
		parent := filepath.Dir(dir)
		if err == nil || parent == dir {
			return dir
		}
		dir = parent
	}
}

// generate generates the samples in parallel.
func (d *Data) generate(ctx context.Context, seed uint64) error {
	d.rows = make([]byte, d.Rows*d.rowSize)
	if d.rowSize == 0 {
		d.ends = make([]int, d.Rows)
	}
	workers, ctx := errgroup.WithContext(ctx)
	parts := make([][]byte, runtime.GOMAXPROCS(0))
	for k := range parts {
		first, end := d.Rows*k/len(parts), d.Rows*(k+1)/len(parts)
		workers.Go(func() error {
			sample, part := d.newGenerator(seed), d.rows[first*d.rowSize:first*d.rowSize:end*d.rowSize]
			for i := first; i < end; i++ {
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				part = sample(i, part)
				if d.rowSize == 0 {
					d.ends[i] = len(part)
				}
			}
			if d.rowSize > 0 && len(part) != (end-first)*d.rowSize {
				panic(fmt.Sprintf("workload %s: generated %d samples totaling %d bytes, expected %d bytes per sample", d.Name, end-first, len(part), d.rowSize))
			}
			parts[k] = part
			return nil
		})
	}
	if err := workers.Wait(); err != nil || d.rowSize > 0 {
		return err
	}
	for k, offset := 0, 0; k < len(parts); k++ {
		for i := d.Rows * k / len(parts); i < d.Rows*(k+1)/len(parts); i++ {
			d.ends[i] += offset
		}
		offset += len(parts[k])
	}
	d.rows = slices.Concat(parts...)
	return nil
}

// decodeImages decodes each distinct image into d.images. It does nothing if the workload has no encoded images.
func (d *Data) decodeImages() error {
	if d.Decoder == nil {
		return nil
	}
	for i := range min(numImages, d.Rows) {
		image := make([]byte, 3*d.Decoder.Height*d.Decoder.Width)
		if err := d.Decoder.Decode(image, d.File(i), 0, i); err != nil {
			return err
		}
		d.images = append(d.images, image)
	}
	return nil
}

func (d *Data) write(ctx context.Context) error {
	if err := os.MkdirAll(filepath.Dir(d.Dir), 0o777); err != nil {
		return err
	}
	cfg := shards.WriterConfig{}
	if d.Shards > 0 {
		cfg.RowsPerShard = (d.Rows + d.Shards - 1) / d.Shards
	}
	out, err := shards.Create(d.Dir, cfg)
	if err != nil {
		return err
	}
	defer out.Abort()
	columns := make([]batch.Column, len(d.Fields))
	for c, f := range d.Fields {
		columns[c] = batch.Column{Field: f, Rows: 1}
		if f.Ragged() {
			columns[c].Offsets = make([]int32, 2)
		}
	}
	for i := range d.Rows {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		row := d.Row(i)
		for c, f := range d.Fields {
			columns[c].Data, row = splitRow(f, row)
			if f.Ragged() {
				columns[c].Offsets[1] = int32(len(columns[c].Data) / f.Item().RowBytes())
			}
		}
		if err := out.Write(columns...); err != nil {
			return err
		}
	}
	if err := out.Close(); !errors.Is(err, fs.ErrExist) { // ErrExist means that another process wrote the same data
		return err
	}
	return nil
}

// splitRow splits row into the bytes of its first column, which f describes, and the remaining bytes.
func splitRow(f batch.Field, row []byte) (column, rest []byte) {
	n := f.RowBytes()
	if f.Ragged() {
		n = len(row)
	}
	return row[:n:n], row[n:]
}

// Row returns the concatenated bytes of a sample's columns. The caller must not modify them.
func (d *Data) Row(sample int) []byte {
	begin, end := sample*d.rowSize, (sample+1)*d.rowSize
	if d.rowSize == 0 {
		end = d.ends[sample]
		if sample > 0 {
			begin = d.ends[sample-1]
		}
	}
	return d.rows[begin:end:end]
}

// File returns the last column of a sample, which is the encoded image in workloads that have a Decoder.
func (d *Data) File(sample int) []byte {
	row := d.Row(sample)
	for _, f := range d.Fields[:len(d.Fields)-1] {
		_, row = splitRow(f, row)
	}
	return row
}

// Bytes returns the total size of all samples in bytes.
func (d *Data) Bytes() int { return len(d.rows) }

// Open opens the shards. The caller must close the table.
func (d *Data) Open(alloc batch.Allocator) (*shards.Table, error) {
	return shards.Open(d.Dir, shards.Options{Alloc: alloc})
}

// Verify compares every byte of a batch with the samples in memory. Each image must
// match the result of decoding its file separately.
func (d *Data) Verify(step batch.Step, column func(name string) batch.Column) error {
	columns := make([]batch.Column, len(d.Fields))
	for i, f := range d.Fields {
		columns[i] = column(f.Name)
		if columns[i].Rows != len(step.Samples) {
			return fmt.Errorf("workload %s: step %d of epoch %d: column %s has %d rows, want %d",
				d.Name, step.Index, step.Epoch, f.Name, columns[i].Rows, len(step.Samples))
		}
	}
	for k, sample := range step.Samples {
		rest := d.Row(sample)
		var want []byte
		for i, f := range d.Fields {
			want, rest = splitRow(f, rest)
			if d.Decoder != nil && f.Name == d.Decoder.Column {
				want = d.images[sample%numImages]
			}
			if got := columns[i].Row(k).Data; !bytes.Equal(got, want) {
				return fmt.Errorf("workload %s: step %d of epoch %d: data mismatch in column %s of sample %d (batch row %d): "+
					"got %d bytes starting with % x, want %d bytes starting with % x",
					d.Name, step.Index, step.Epoch, f.Name, sample, k, len(got), got[:min(8, len(got))], len(want), want[:min(8, len(want))])
			}
		}
	}
	return nil
}
