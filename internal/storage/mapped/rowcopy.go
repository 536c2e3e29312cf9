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
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// rowCopy is a cached row-major copy of a table's small columns, with nulls already replaced. Reading a random row
// from it costs a few CPU cache misses, instead of one per column.
//
// The file contains the rows followed by a fingerprint: a hash of the data checksums, the row layout and the shard
// versions. Every process verifies the fingerprint, so the file does not need to be synced to disk.
type rowCopy struct {
	table   *Table
	packing ipcfile.Packing
	columns []int  // indexes in Table.columns of the copied columns
	size    int    // total size of the rows in bytes
	layout  string // a text description of the row layout, included in the fingerprint

	file          *mmap.File
	data          []byte
	fingerprint   []byte
	directColumns []int // batch columns that are still copied directly from the shards
	gather        gatherPlan
}

const (
	// hugePage is the size of each write, which lets Linux cache the file in huge pages.
	hugePage = 2 << 20
	// The fingerprint must end in a nonzero byte, because the remainder of a truncated page reads as zeros.
	fingerprintSuffix = "rows/1"
	fingerprintSize   = sha256.Size + len(fingerprintSuffix)
)

var errInvalidCopy = errors.New("shards: the cached copy of the dataset is corrupt or out of date")

// newRowCopy computes the layout for a row-major copy of t, without creating the file. It returns nil if a copy would
// not be worthwhile or could not be validated.
func newRowCopy(t *Table) *rowCopy {
	c := &rowCopy{table: t, packing: ipcfile.NewPacking(fieldsOf(t.columns), ipcfile.Options{})}
	var layout []byte
	var unpackedBytes int64 // total size of the columns that are not copied
	for k, column := range t.columns {
		if at := c.packing.Offset(k); at >= 0 {
			c.columns = append(c.columns, k)
			layout = append(layout, stabletext.Sprintf("%q %v %v %d %x\n", column.Field.Name, column.Field.Type, column.Field.Shape, at, column.Fill)...)
			continue
		}
		for _, r := range t.records {
			unpackedBytes += int64(len(r.values[k].Data))
		}
	}
	const bytesPerMiss = 1 << 10 // copying this many bytes takes about as long as a cache miss
	size := int64(t.rows) * int64(c.packing.Size)
	if size < MinCopy || size > Memory()/2 || unpackedBytes/int64(t.rows) > bytesPerMiss*int64(len(c.columns)) {
		return nil
	}
	if source.HasUnknownTime(t.requests.NewContext(context.Background()), t.shards[0].Name) { // the fingerprint would miss a stale copy
		return nil
	}
	c.size, c.layout = int(size), string(layout)
	return c
}

// load memory-maps the row-major copy from the cache, creating it first if no valid copy exists.
func (c *rowCopy) load(ctx context.Context, entry cachedir.Rows) error {
	if err := c.checkShards(); err != nil {
		return err
	}
	entry.Layout, entry.Bytes = c.layout, int64(c.size+fingerprintSize)
	for _, s := range c.table.shards {
		entry.Files = append(entry.Files, cachedir.Absolute(s.Name))
	}
	if err := entry.Load(ctx, c.open, c.write); err != nil {
		return err
	}
	c.directColumns, c.gather = c.table.planCopy(c)
	return nil
}

// checkShards returns an error if any shard file has changed since the table was opened.
func (c *rowCopy) checkShards() error {
	for _, s := range c.table.shards {
		if now, err := disk.StatVersion(s.Name); err != nil || now != s.Version() { // in doubt, the copy is not used
			return s.WrapError(mmap.ErrChanged)
		}
	}
	return nil
}

// timestampDelay returns how long to wait until any further write to a shard is certain to change its timestamp. The
// wait is needed on file systems with coarse timestamps.
func (c *rowCopy) timestampDelay() (wait time.Duration) {
	for _, s := range c.table.shards {
		wait = max(wait, s.Version().TimeUntilStable())
	}
	return wait
}

// open memory-maps f and verifies its size and fingerprint. It returns an error wrapping errInvalidCopy if they do
// not match.
func (c *rowCopy) open(ctx context.Context, f *os.File) (err error) {
	if c.file, err = mmap.Map(f); err != nil {
		return err
	}
	c.data = c.file.Bytes()
	if len(c.data) == c.size+fingerprintSize {
		mmap.Huge(c.data)
		c.fingerprint, err = c.computeFingerprint(ctx, func(begin, end int, _ *[]byte) ([]byte, error) { return c.data[begin:end], nil })
		valid := false
		if err == nil && ipcfile.Guard(func() error { valid = c.isIntact(); return nil }) == nil && valid {
			return nil
		}
	}
	return errors.Join(errInvalidCopy, err, c.file.Close())
}

// isIntact reports whether the mapped file ends with the expected fingerprint. It may cause a memory fault if the
// file was truncated.
func (c *rowCopy) isIntact() bool { return bytes.Equal(c.data[c.size:], c.fingerprint) }

// write writes the row-major data to f, followed by the fingerprint that validates it.
func (c *rowCopy) write(ctx context.Context, f *os.File) error {
	select {
	case <-time.After(c.timestampDelay()):
	case <-ctx.Done():
	}
	size := c.packing.Size
	fingerprint, err := c.computeFingerprint(ctx, func(begin, end int, buffer *[]byte) ([]byte, error) {
		if *buffer == nil {
			*buffer = make([]byte, min(c.size, hugePage+2*size))
		}
		c.pack(*buffer, begin/size, (end+size-1)/size)
		data := (*buffer)[begin%size:][:end-begin]
		_, err := f.WriteAt(data, int64(begin))
		return data, err
	})
	if err = errors.Join(err, c.checkShards()); err == nil {
		_, err = f.WriteAt(fingerprint, int64(c.size))
	}
	return err
}

// computeFingerprint hashes the copy's data, its row layout and the shard versions. get must return the data in the
// byte range [begin, end). It is called concurrently on a quarter of the CPU cores, with a separate reusable buffer
// per goroutine.
func (c *rowCopy) computeFingerprint(ctx context.Context, get func(begin, end int, buffer *[]byte) ([]byte, error)) ([]byte, error) {
	sums := make([]uint32, (c.size+hugePage-1)/hugePage)
	workers := max(1, cores.FromContext(ctx)/4)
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
	return append(hash.Sum(nil), fingerprintSuffix...), nil
}

// pack writes table rows [first, end) to dst in row-major layout.
func (c *rowCopy) pack(dst []byte, first, end int) {
	t := c.table
	columns, converted := make([]batch.Column, len(t.columns)), make([][]byte, len(t.columns))
	for first < end {
		r := &t.records[t.findRecord(first)]
		row, n := first-r.first, min(end, r.end)-first
		for _, k := range c.columns {
			v, field := &r.values[k], t.columns[k].Field
			size := field.RowBytes()
			data := v.StoredBytes(row, row+n, size)
			if t.prefetchesLeft.Load() > 0 { // a page fault would tie up a core that readers need
				pages := inflight.Pages{Limiter: t.requests, Cold: true}
				r.file.QueueRange(&pages, data)
				_ = pages.Load(context.Background()) // this context is never canceled
			}
			if v.Conversion != nil {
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
