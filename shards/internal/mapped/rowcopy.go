package mapped

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// rowCopy is a row-wise copy of a table's narrow columns, with nulls replaced. A random row costs
// a few cache misses there, instead of one for each column.
//
// Its file has the packed rows, and then a seal: a hash of their checksums, their layout and the
// versions of the shards. Each process checks the seal, so the file needs no sync.
type rowCopy struct {
	table   *Table
	packing ipcfile.Packing
	columns []int  // the packed ones of Table.columns
	size    int    // of all rows
	layout  string // describes the packed columns

	file   *mmap.File
	data   []byte
	seal   []byte
	alone  []int // as in Table
	gather gather
}

const (
	// hugePage is how much is written at once, so that Linux can keep it in a huge page.
	hugePage = 2 << 20
	// A seal ends in a byte that isn't 0: the rest of a truncated page reads as zeros.
	sealEnd  = "rows/1"
	sealSize = sha256.Size + len(sealEnd)
)

var errCopyLost = errors.New("shards: the cached copy of the dataset is corrupt or out of date")

// newRowCopy plans a copy. It returns nil if one wouldn't pay.
func newRowCopy(t *Table) *rowCopy {
	c := &rowCopy{table: t, packing: ipcfile.NewPacking(fieldsOf(t.columns), ipcfile.Options{})}
	var layout []byte
	var others int64 // bytes of the other columns
	for k, column := range t.columns {
		if at := c.packing.Offset(k); at >= 0 {
			c.columns = append(c.columns, k)
			layout = fmt.Appendf(layout, "%q %v %v %d %x\n", column.Field.Name, column.Field.Type, column.Field.Shape, at, column.Fill)
			continue
		}
		for _, r := range t.records {
			others += int64(len(r.values[k].Data))
		}
	}
	const miss = 1 << 10 // copying this many bytes takes about as long as a cache miss
	size := int64(t.rows) * int64(c.packing.Size)
	if size < MinCopy || size > Memory()/2 || others/int64(t.rows) > miss*int64(len(c.columns)) {
		return nil
	}
	if source.HasUnknownTime(t.requests.In(context.Background()), t.shards[0].Name) { // the seal couldn't tell an old copy
		return nil
	}
	c.size, c.layout = int(size), string(layout)
	return c
}

// load maps the copy, and first writes it if the cache has no valid one.
func (c *rowCopy) load(ctx context.Context, entry cachedir.Rows) error {
	if err := c.checkShards(); err != nil {
		return err
	}
	entry.Layout, entry.Bytes = c.layout, int64(c.size+sealSize)
	for _, s := range c.table.shards {
		entry.Files = append(entry.Files, cachedir.Absolute(s.Name))
	}
	if err := entry.Load(ctx, c.open, c.write); err != nil {
		return err
	}
	c.alone, c.gather = c.table.plan(c)
	return nil
}

// checkShards fails if a shard has changed since the table opened it.
func (c *rowCopy) checkShards() error {
	for _, s := range c.table.shards {
		if now, err := os.Stat(s.Name); err != nil || disk.VersionOf(now) != s.Version() {
			return s.Err(mmap.ErrChanged)
		}
	}
	return nil
}

// unsettled returns the longest disk.Version.Unsettled of the shards.
func (c *rowCopy) unsettled() (wait time.Duration) {
	for _, s := range c.table.shards {
		wait = max(wait, s.Version().Unsettled())
	}
	return wait
}

// open maps a file, if it has the right seal.
func (c *rowCopy) open(ctx context.Context, f *os.File) (err error) {
	if c.file, err = mmap.Map(f); err != nil {
		return err
	}
	if c.data = c.file.Bytes(); len(c.data) == c.size+sealSize {
		mmap.Huge(c.data)
		c.seal, err = c.sealOf(ctx, func(begin, end int, _ *[]byte) ([]byte, error) { return c.data[begin:end], nil })
		valid := false
		if err == nil && ipcfile.Guard(func() error { valid = c.intact(); return nil }) == nil && valid {
			return nil
		}
	}
	return errors.Join(errCopyLost, err, c.file.Close())
}

// intact reports whether the file ends with the seal. It may fault if the file was truncated.
func (c *rowCopy) intact() bool { return bytes.Equal(c.data[c.size:], c.seal) }

// write writes the rows and the seal.
func (c *rowCopy) write(ctx context.Context, f *os.File) error {
	select {
	case <-time.After(c.unsettled()):
	case <-ctx.Done():
	}
	size := c.packing.Size
	seal, err := c.sealOf(ctx, func(begin, end int, buffer *[]byte) ([]byte, error) {
		if *buffer == nil {
			*buffer = make([]byte, min(c.size, hugePage+2*size))
		}
		c.pack(*buffer, begin/size, (end+size-1)/size)
		data := (*buffer)[begin%size:][:end-begin]
		_, err := f.WriteAt(data, int64(begin))
		return data, err
	})
	if err = errors.Join(err, c.checkShards()); err == nil {
		_, err = f.WriteAt(seal, int64(c.size))
	}
	return err
}

// sealOf returns the seal of the blocks that get returns. It calls get on a quarter of the
// cores, each with its own buffer.
func (c *rowCopy) sealOf(ctx context.Context, get func(begin, end int, buffer *[]byte) ([]byte, error)) ([]byte, error) {
	sums := make([]uint32, (c.size+hugePage-1)/hugePage)
	workers := max(1, cores.Of(ctx)/4)
	err := parallel.For(ctx, workers, workers, func(ctx context.Context, w int) error {
		return ipcfile.Guard(func() error {
			var buffer []byte
			for i := w * len(sums) / workers; i < (w+1)*len(sums)/workers && ctx.Err() == nil; i++ {
				data, err := get(i*hugePage, min(c.size, (i+1)*hugePage), &buffer)
				if err != nil {
					return err
				}
				sums[i] = crc32.Checksum(data, ipcfile.CRC32C)
			}
			return ctx.Err()
		})
	})
	if err != nil {
		return nil, err
	}
	hash := sha256.New()
	fmt.Fprintln(hash, c.layout, sums)
	for _, s := range c.table.shards {
		fmt.Fprintln(hash, s.Version())
	}
	return append(hash.Sum(nil), sealEnd...), nil
}

// pack packs the table's rows from first to end into dst.
func (c *rowCopy) pack(dst []byte, first, end int) {
	t := c.table
	columns, converted := make([]batch.Column, len(t.columns)), make([][]byte, len(t.columns))
	for first < end {
		r := &t.records[t.recordOf(first)]
		row, n := first-r.first, min(end, r.end)-first
		for _, k := range c.columns {
			v, field := &r.values[k], t.columns[k].Field
			size := field.RowBytes()
			data := v.Stored(row, row+n, size)
			if t.cold.Load() > 0 { // a page fault would keep a core from the readers
				pages := inflight.Pages{Limiter: t.requests, Cold: true}
				r.file.Announce(&pages, data)
				_ = pages.Load(context.Background()) // which never ends
			}
			if v.Converted != nil {
				converted[k] = slices.Grow(converted[k], n*size)
				data = converted[k][:n*size]
				v.Copy(data, row, row+n, size)
			}
			columns[k] = batch.Column{Field: field, Rows: n, Data: data}
		}
		c.packing.Pack(dst[:n*c.packing.Size], columns)
		dst, first = dst[n*c.packing.Size:], first+n
	}
}
