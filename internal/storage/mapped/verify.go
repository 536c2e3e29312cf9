package mapped

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"runtime"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// Check reads and validates the entire named shard. If decode is not nil, it is called on each image. The fields and
// the row count found so far are returned even on error. partial reports whether any columns were skipped because
// they need decoding; see Files.Partial.
func Check(name string, indexes manifest.Set, decode func([]byte) error) (fields []batch.Field, rows int, partial bool, err error) {
	t := &Table{strict: true, opts: allowNullsOptions}
	err = t.openShard(name, Files{Indexes: indexes, Partial: true})
	if err == nil {
		err = t.shards[0].readAll()
	}
	if err == nil {
		err = t.checkOffsets()
	}
	if err == nil && decode != nil {
		err = t.checkImages(decode)
	}
	return t.fields, t.rows, t.isDecoded != nil, cmp.Or(err, t.Close())
}

var allowNullsOptions = Options{Selection: schema.Selection{Nulls: true}}

// NeedsDecoding reports whether shards.Open would decode an Arrow file.
func NeedsDecoding(name string, indexes manifest.Set) bool {
	t := &Table{opts: allowNullsOptions}
	err := errors.Join(t.openShard(name, Files{Indexes: indexes}), t.Close())
	return errors.Is(err, ipcfile.ErrEncoding) && indexes.ByDir[slashpath.Dir(name)] == nil
}

// readAll reads the entire shard file, and verifies its checksum if one is known.
func (s shard) readAll() error {
	if s.sum == (checksum{}) {
		return s.Touch()
	}
	return s.sum.verify(context.Background(), s.Name)
}

// checkOffsets validates the offsets of every row in the table's variable-length columns.
func (t *Table) checkOffsets() error {
	for i, f := range t.fields {
		if !f.Ragged() {
			continue
		}
		for _, r := range t.records {
			err := ipcfile.Guard(func() error { return r.values[i].CheckRows(r.end - r.first) })
			if err != nil {
				return r.file.WrapBatchError(r.batch, fmt.Errorf("column %q: %w", f.Name, err))
			}
		}
	}
	return nil
}

// checkImages calls decode on every image in the table, and returns an error that summarizes any failures.
func (t *Table) checkImages(decode func([]byte) error) error {
	var bad BadImages
	for i, c := range t.columnInfo {
		if c.Kind != string(ipcfile.Image) {
			continue
		}
		for _, r := range t.records {
			v := &r.values[i]
			bad.Find(c.Name, r.first, r.end-r.first, func(row int) error {
				var file []byte // a copy, because decode runs outside Guard and could fault on a truncated file
				err := ipcfile.Guard(func() error {
					begin, end, _ := v.Row(row)
					file = bytes.Clone(v.Data[begin:end])
					return nil
				})
				if err != nil || len(file) == 0 { // an empty value is a null
					return err
				}
				return decode(file)
			})
		}
	}
	if bad == nil {
		return nil
	}
	return t.shards[0].WrapError(bad.Err())
}

// BadImages are images that can't be decoded.
type BadImages []BadImage

// BadImage is an image that can't be decoded.
type BadImage struct {
	Column string
	Row    int
	Err    error
}

// Find calls decode for each row in [0, rows), using all CPU cores, and appends the failures to b. first is the
// file's row index for row 0.
func (b *BadImages) Find(column string, first, rows int, decode func(row int) error) {
	errs := make([]error, rows)
	_ = parallel.For(context.Background(), rows, runtime.GOMAXPROCS(0), func(_ context.Context, row int) error {
		errs[row] = decode(row)
		return nil
	})
	for row, err := range errs {
		if err != nil {
			*b = append(*b, BadImage{column, first + row, err})
		}
	}
}

// Err returns an error that describes the first bad image and counts the rest. b must not be empty.
func (b BadImages) Err() error {
	err := fmt.Errorf("row %d: column %q: %w", b[0].Row, b[0].Column, b[0].Err)
	if len(b) > 1 {
		err = fmt.Errorf("%w (%d more images are also invalid)", err, len(b)-1)
	}
	return err
}

// Verify implements Reader.
func (t *Table) Verify(ctx context.Context) error {
	for _, s := range t.shards {
		if s.sum == (checksum{}) {
			continue
		}
		if err := s.sum.verify(ctx, s.Name); err != nil {
			return err
		}
	}
	return nil
}

// checksum holds the expected CRC-32C of a shard, and the path of the manifest that lists it.
type checksum struct{ crc32c, manifest string }

// verify reads the named file and returns an error if its checksum does not match c.
func (c checksum) verify(ctx context.Context, name string) error {
	f, err := disk.Open(name)
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	sum, buf := uint32(0), make([]byte, min(info.Size()+1, 256<<10))
	for err == nil {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var n int
		n, err = f.Read(buf)
		sum = crc32.Update(sum, ipcfile.CRC32C, buf[:n])
	}
	if err != io.EOF {
		return fmt.Errorf("shards: %w", err)
	}
	if got := manifest.FormatChecksum(sum); got != c.crc32c {
		return &ipcfile.Error{File: name, Batch: -1, Err: fmt.Errorf("file is corrupt: its checksum is %s, "+
			"but %s lists %s; copy or convert the file again, and run shardfeed verify to find other corrupt files",
			got, c.manifest, c.crc32c)}
	}
	return nil
}

// openShard opens the named Arrow file and adds it to the table.
func (t *Table) openShard(name string, files Files) error {
	file, err := ipcfile.Open(context.Background(), name, nil)
	if err != nil {
		return err
	}
	return t.addShard(file, files)
}
