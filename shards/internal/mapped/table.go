package mapped

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
	"github.com/shardfeed/shardfeed/shards/internal/source"
	"github.com/shardfeed/shardfeed/shards/internal/strips"
)

// Table is a table in one or more shards. It may be used by several goroutines.
type Table struct {
	// Absent is nil, or reports whether the file of a row lacks a column. Whole rows then say so.
	Absent func(column string, row int) bool

	opts   Options
	fields []batch.Field
	about  []schema.Column
	nulls  []int // in each column, if opts.Nulls is set
	sizes  []int // of rows or items: see schema.Sizes
	ragged bool  // whether any column is
	lists  []schema.List
	shards []shard
	rows   int

	columns []ipcfile.Column // that are read from the files: see choose
	members [][]int          // of those, for each field
	fills   []schema.Filling // of those, without packed rows
	alone   []int            // the fields that are copied one by one
	gather  gather           // how to copy the others

	rest   schema.Selection // see Rest
	inRest []bool           // for each column of a Joined table; nil if there is no rest

	records []record
	// The record of a row is one of buckets[row>>shift] to buckets[row>>shift+1].
	buckets []int32
	shift   int

	strict bool         // whether add checks the lists in tensors, for Verify
	onDisk bool         // whether the shards are larger than memory
	cold   atomic.Int64 // for how many more batches Read announces the rows: see announce.go
	space  *mmap.Space  // nil if all shards can be mapped at once
	wide   bool         // whether a reader holds mu alone, so that it may exceed the share of the space

	counter  *atomic.Int64 // of the process, which includes the table's mappings
	mappings int64

	tuner     *tuner      // may be nil
	watch     *watch      // nil unless the files are the user's
	hasWaited atomic.Bool // whether some rows were missing from memory
	requests  *inflight.Limiter
	copies    source.Stored // nil unless the files are copied from a bucket mount
	bucket    bucketWait

	last atomic.Pointer[batch.Layout] // of the last batch: most have the same

	mu     sync.RWMutex // read-locked by Read
	closed bool
}

type shard struct {
	*ipcfile.File
	rows int
	sum  checksum // zero if no index.json lists the shard
}

// record is a record batch with at least one row. It is small, so that those of many rows
// stay in the CPU's cache.
type record struct {
	first, end int        // its rows in the table
	packed     strips.Row // the first packed row, if there are any
	number     uint32     // of the file
	irregular  bool       // whether gatherRows has to copy rows before their columns
	*origin
}

// origin says which file a record comes from, and what it has.
type origin struct {
	file   *ipcfile.File
	batch  int              // its number in the file
	values []ipcfile.Values // of each of Table.columns
	nulls  []int            // the packed columns that have nulls
}

// fillBuckets prepares for recordOf.
func (t *Table) fillBuckets() {
	for t.rows>>t.shift > max(min(4096, 64*len(t.records)), 8*len(t.records)) { // if a bucket has one record, recordOf is fast
		t.shift++
	}
	for i, r := range t.records {
		for len(t.buckets)<<t.shift < r.end {
			t.buckets = append(t.buckets, int32(i))
		}
	}
	t.buckets = append(t.buckets, int32(len(t.records)-1))
}

// recordOf returns the index of the record that has the row.
func (t *Table) recordOf(row int) int {
	bucket := row >> (t.shift & 63)
	i, last := int(t.buckets[bucket]), int(t.buckets[bucket+1])
	for i < last {
		if mid := (i + last) / 2; t.records[mid].end > row {
			last = mid
		} else {
			i = mid + 1
		}
	}
	return i
}

// Len implements Reader.
func (t *Table) Len() int { return t.rows }

// Bytes implements Reader.
func (t *Table) Bytes() (n int64) {
	for _, s := range t.shards {
		n += int64(len(s.Data)) + s.Referred
	}
	return n
}

// ShardBytes returns the size of the shards, without the files that they refer to.
func (t *Table) ShardBytes() (n int64) {
	for _, s := range t.shards {
		n += int64(len(s.Data))
	}
	return n
}

// Rows implements Reader.
func (t *Table) Rows() []int {
	rows := make([]int, len(t.shards))
	for i, s := range t.shards {
		rows[i] = s.rows
	}
	return rows
}

// File implements Reader.
func (t *Table) File(row int) string {
	for _, s := range t.shards {
		if row < s.rows {
			return s.Name
		}
		row -= s.rows
	}
	return ""
}

// Fields implements Reader.
func (t *Table) Fields() []batch.Field { return t.fields }

// Columns implements Reader.
func (t *Table) Columns() []schema.Column { return t.about }

// Index implements Reader.
func (t *Table) Index() []string { return t.shards[0].Index() }

// HasTensors reports whether write has stored a column's rows as tensors that batches don't have as such.
func (t *Table) HasTensors(column string) bool { return t.shards[0].Meanings()[column].AsArrays }

// OneLength implements Reader.
func (t *Table) OneLength() []string { return t.opts.OneLength }

// Close implements Reader.
func (t *Table) Close() error {
	t.tuner.stop()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	defer t.returnMappings()
	var errs []error
	for _, s := range t.shards {
		errs = append(errs, s.Close())
	}
	return errors.Join(append(errs, t.space.Close(), t.tuner.close())...)
}
