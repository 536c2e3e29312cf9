package mapped

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/strips"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Table reads rows from one or more memory-mapped shard files. It is safe for concurrent use.
type Table struct {
	// Absent, if not nil, reports whether the source file of a row lacks the named column. With Options.Whole, the
	// value is then encoded as absent.
	Absent func(column string, row int) bool

	opts Options
	tableSchema
	nulls  []int // null count of each batch column, if opts.Nulls is set
	shards []shard
	rows   int

	decodedSelection schema.Selection // see DecodedSelection
	isDecoded        []bool           // one entry per column of a Joined table; nil if no column needs decoding

	records []record
	// buckets speeds up lookups: the index of a row's record batch is between buckets[row>>shift] and
	// buckets[row>>shift+1], inclusive.
	buckets []int32
	shift   int

	strict         bool         // whether to validate the length of every list in a tensor; set by Check
	exceedsMemory  bool         // whether the shards are larger than memory
	prefetchesLeft atomic.Int64 // number of upcoming batches that prefetch file pages; see announce.go
	space          *mmap.Space  // maps shards on demand; nil if all shards can be mapped at once
	isExclusive    bool         // whether readExclusive is running, which may exceed the table's mapping share

	mappingCounter *atomic.Int64 // the process-wide counter to which mappings was added
	mappings       int64

	tuner        *tuner       // may be nil
	watcher      *fileWatcher // nil for cache files and in-memory tables
	hasWaited    atomic.Bool  // whether any read has blocked on storage
	requests     *inflight.Limiter
	copies       source.CopyOpener // nil unless the files are copied from a bucket mount
	bucketStalls stallTracker

	lastLayout atomic.Pointer[batch.Layout] // layout of the previous batch, which can usually be reused

	mu     sync.RWMutex // read-locked by Read
	closed bool
}

// tableSchema describes the columns of a table, and how to copy them. It is never modified once the table is open, so
// that tables can share it.
type tableSchema struct {
	fields     []batch.Field
	columnInfo []schema.Column
	sizes      []int // bytes per row or list item for each batch column; see schema.Sizes
	hasRagged  bool  // whether any column has variable-length rows
	lists      []schema.List

	columns       []ipcfile.Column  // the stored columns that are read; see selectColumns
	members       [][]int           // for each batch column, the indexes of its sources in columns
	fills         []schema.NullFill // null replacement for each entry of columns, except the packed rows
	directColumns []int             // the batch columns that are copied one at a time
	gather        gatherPlan        // the plan for copying the remaining batch columns
}

type shard struct {
	*ipcfile.File
	rows int
	sum  checksum // zero if no index.json lists the shard
}

// record describes a non-empty Arrow record batch in a table. The struct is kept small so that many records fit in
// the CPU cache.
type record struct {
	first, end      int        // the record batch contains table rows [first, end)
	packedRows      strips.Row // address of the first row of the packed (row-interleaved) columns, if any
	fileID          uint32     // identifies the file that contains the record batch
	needsConversion bool       // whether gatherRows must convert rows first, for example to replace nulls
	*recordData
}

// recordData holds the source file and the column data of a record batch.
type recordData struct {
	file        *ipcfile.File
	batch       int                        // index of the record batch in the file
	values      []ipcfile.Values           // the data for each entry of Table.columns
	nullColumns []int                      // indexes of the packed columns whose nulls must be replaced
	nulls       atomic.Pointer[nullMatrix] // see record.nullMatrix
}

// buildRowLookup builds t.buckets, the lookup table that findRecord uses to map a row to its record batch.
func (t *Table) buildRowLookup() {
	// Use many buckets, because findRecord is fastest when a bucket covers a single record batch.
	for t.rows>>t.shift > max(min(4096, 64*len(t.records)), 8*len(t.records)) {
		t.shift++
	}
	for i, r := range t.records {
		for len(t.buckets)<<t.shift < r.end {
			t.buckets = append(t.buckets, int32(i))
		}
	}
	t.buckets = append(t.buckets, int32(len(t.records)-1))
}

// findRecord returns the index of the record batch that contains row.
func (t *Table) findRecord(row int) int {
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
		n += int64(len(s.Data)) + s.ReferencedBytes
	}
	return n
}

// ShardBytes returns the total size of the shard files, excluding any files that they reference.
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
func (t *Table) Columns() []schema.Column { return t.columnInfo }

// Index implements Reader.
func (t *Table) Index() []string { return t.shards[0].Index() }

// HasTensors reports whether shardfeed.write stored tensors in the named column that batches deliver as JSON. See
// value.Meaning.AsArrays.
func (t *Table) HasTensors(column string) bool { return t.shards[0].Meanings()[column].AsArrays }

// OneLength implements Reader.
func (t *Table) OneLength() []string { return t.opts.OneLength }

// Close implements Reader.
func (t *Table) Close() error {
	t.tuner.stop()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	defer t.releaseMappings()
	var errs []error
	for _, s := range t.shards {
		errs = append(errs, s.Close())
	}
	return errors.Join(append(errs, t.space.Close(), t.tuner.close())...)
}
