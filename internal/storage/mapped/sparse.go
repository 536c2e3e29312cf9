package mapped

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/share"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Subtable holds rows [First, End) of a Sparse table.
type Subtable struct {
	First, End int
	Table      *Table // nil if it isn't loaded
}

// SharedSchema holds the schema of the subtable that was opened last. For a small file with many columns, the schema
// and the plan for copying its columns take far more memory than the rows. The zero value is ready to use.
type SharedSchema struct {
	file  ipcfile.SharedFields
	table share.Last[tableSchema]
}

// shareSchema makes t use the schema in s if it equals its own. All shards must have been added.
func (t *Table) shareSchema(s *SharedSchema) {
	t.shards[0].ShareFields(&s.file)
	t.tableSchema = s.table.Share(t.tableSchema)
	if len(t.records) == 1 { // a file with more record batches is much larger than its schema
		s.file.ShareConversions(t.records[0].values)
	}
}

// Subtables divides a table into consecutive row ranges.
type Subtables struct {
	All []Subtable

	// buckets speeds up lookups: the index of a row's subtable is between buckets[row>>shift] and
	// buckets[row>>shift+1], inclusive.
	buckets []int32
	shift   uint8
}

// NewSubtables returns one subtable for each row count in rows, which must not be empty.
func NewSubtables(rows []int) *Subtables {
	p, end := &Subtables{All: make([]Subtable, len(rows))}, 0
	for i, n := range rows {
		p.All[i] = Subtable{First: end, End: end + n}
		end += n
	}
	for end>>p.shift > 32*len(rows) { // At is fastest when a bucket covers a single subtable
		p.shift++
	}
	p.buckets = make([]int32, 0, end>>p.shift+2)
	for i, subtable := range p.All {
		for len(p.buckets) <= (subtable.End-1)>>p.shift {
			p.buckets = append(p.buckets, int32(i))
		}
	}
	p.buckets = append(p.buckets, int32(len(rows)-1))
	return p
}

// Len returns the number of rows.
func (p *Subtables) Len() int { return p.All[len(p.All)-1].End }

// At returns the index of the subtable that contains row, which must be in range.
func (p *Subtables) At(row int) int {
	b := p.buckets[row>>(p.shift&63):]
	i, last := b[0], b[1]
	for i < last {
		if mid := (i + last) >> 1; p.All[mid].End > row {
			last = mid
		} else {
			i = mid + 1
		}
	}
	return int(i)
}

// ForRow returns the subtable that contains row, which must be in range.
func (p *Subtables) ForRow(row int) *Subtable { return &p.All[p.At(row)] }

// Sparse reads batches across several subtables, which do not all have to be open. The caller opens and closes the
// subtables, and must keep the ones that a step needs open while the step is read.
type Sparse struct {
	head      *Table // defines the columns, but stores no rows
	subtables *Subtables
	memory    int64
}

// NewSparse returns a table that spans subtables. It takes ownership of head, an empty table with the same columns
// and options.
func NewSparse(head *Table, subtables *Subtables) *Sparse {
	head.rows, head.exceedsMemory = subtables.Len(), false
	head.prefetchesLeft.Store(0)
	return &Sparse{head, subtables, Memory()}
}

// Opened must be called on a newly opened subtable before it is read. Like Open, it decides whether Read prefetches
// file pages. totalBytes is the size of all open subtables. justWritten indicates that the subtable was just written,
// and is therefore still in memory.
func (s *Sparse) Opened(subtable *Table, justWritten bool, totalBytes int64) {
	// Shrink the row lookup table, because those of many subtables must fit in the CPU cache together.
	for subtable.rows>>subtable.shift > 16*max(0, len(subtable.records)-1) {
		subtable.shift++
	}
	subtable.buckets = nil
	subtable.buildRowLookup()

	if totalBytes > s.memory {
		s.head.prefetchesLeft.Store(alwaysPrefetch)
	} else if !justWritten || subtable.Bytes() > subtable.ShardBytes() {
		s.head.enablePrefetch(probeOnly)
	}
}

// Read is like Reader.Read.
func (s *Sparse) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	return s.head.readMasked(ctx, step, s.subtables, nil)
}

// ReadNulls is like Reader.ReadNulls.
func (s *Sparse) ReadNulls(ctx context.Context, step batch.Step) (*batch.Batch, []ipcfile.Null, error) {
	return s.head.readNulls(ctx, step, s.subtables, nil)
}

// Len returns the total number of rows in all subtables.
func (s *Sparse) Len() int { return s.head.rows }

// Fields is like Reader.Fields.
func (s *Sparse) Fields() []batch.Field { return s.head.fields }

// Columns is like Reader.Columns.
func (s *Sparse) Columns() []schema.Column { return s.head.columnInfo }

// Index is like Reader.Index.
func (s *Sparse) Index() []string { return s.head.Index() }

// Paths is like Reader.Paths.
func (s *Sparse) Paths() ipcfile.Paths { return s.head.Paths() }

// OneLength is like Reader.OneLength.
func (s *Sparse) OneLength() []string { return s.head.OneLength() }

// Verify checks the empty shard that defines the columns. It does not check the subtables.
func (s *Sparse) Verify(ctx context.Context) error { return s.head.Verify(ctx) }

// Close waits for reads in progress, and closes the table. It leaves the subtables open.
func (s *Sparse) Close() error { return s.head.Close() }
