// Package shards opens data sets, and gives random rows of them at the speed of memory.
//
// [Open] takes Arrow files, Parquet, images, JSON lines, CSV, tar archives, tokens and
// others, on a disk or in an object store. Arrow files of this machine are mapped into
// memory as they lie; everything else is decoded into such files once. [Table.Read] copies
// rows from there into a batch. [Create] writes shards.
//
// A row of a column is a number, an array of numbers of a fixed shape, such as an
// image, or a list of any length, such as tokens, binary or text. Binary, text and
// booleans are columns of uint8; [Table.Columns] tells them apart. The fields of a
// struct are columns of their own, such as "position.x".
//
// The format is https://arrow.apache.org/docs/format/Columnar.html#ipc-file-format.
package shards

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/mmap"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/strips"
)

// ErrUnsupported is wrapped by errors about valid Arrow files that this package
// can't read: nulls, and columns of other types.
var ErrUnsupported = ipcfile.ErrUnsupported

var errClosed = errors.New("shards: the table is closed")

// Options configure a Table. The zero value reads all columns.
type Options struct {
	// Columns are the names of the columns to read, in the order that batches
	// have. If it is empty, batches have all columns, in the order of the files.
	Columns []string
	// Matrices are columns made of others, by name: {"x": {"age", "income"}} gives batches
	// a column x whose rows have two numbers. Without names, a matrix has all columns that
	// aren't read otherwise. Matrices come last, unless Columns names them.
	//
	// Integers of one type keep it. Otherwise, a matrix has numbers of type float32.
	Matrices map[string][]string
	// Fill has a value for the nulls of a column, by its name. Without it, nulls are
	// an error. Null rows of text, bytes and lists become empty, whatever the value is.
	Fill map[string]float64
	// Pad has a value for columns whose rows are lists of different lengths, by name. Their
	// rows get the length of the longest in the batch, and the value fills the others.
	Pad map[string]float64
	// MaxLength cuts longer lists of numbers. 0 means that none are cut.
	MaxLength int
	// Checksums makes Open read all files and compare them with the checksums in
	// index.json. Open fails if there are none.
	Checksums bool
	// Alloc allocates the memory of batches. If it is nil, they use the Go heap.
	Alloc batch.Allocator

	// Nulls makes Open accept nulls that have no value in Fill. They become zero, or an
	// empty row. Table.Nulls counts them.
	Nulls bool

	// The other fields are for data that has to be decoded first: see Open.

	// Cache is the directory for decoded data. The default is $SHARDFEED_CACHE, or
	// shardfeed/data in the user's cache directory.
	Cache string
	// CacheSize limits the bytes of decoded data on disk. The default is
	// $SHARDFEED_CACHE_SIZE, such as 500GB, or to leave a tenth of the disk free.
	CacheSize int64
	// Tokens is the number of tokens in a row, for files that only have tokens. 0 means
	// 1024.
	Tokens int
	// TokenType is the type of the tokens in files that don't say it. 0 means uint16 for
	// nanoGPT's train.bin and val.bin, and an error for others.
	TokenType batch.Type
	// Documents ends rows of tokens where documents end. Then rows have up to Tokens tokens.
	// Megatron's index says where documents end. In other files, they end with the token
	// EndOfText, which is 50256 for GPT-2.
	Documents bool
	EndOfText int
	// Types has the types of columns of CSV files, by name: bool, int64, float64 or string.
	// Other columns have the type that fits all their values.
	Types map[string]string
	// SkipBad is how many rows may be left out because they can't be decoded, such as
	// lines that aren't JSON. Skipped is called for each, if it isn't nil.
	SkipBad int
	Skipped func(error)
	// Context ends the decoding early. If it is nil, only Close does.
	Context context.Context
	// Progress is called while Open decodes data. Several goroutines may call it.
	Progress func(Progress)
	// Warn is called with messages for the user, such as a wait for a server's rate limit.
	// Several goroutines may call it, until the table is closed.
	Warn func(string)
}

// Table is a table in one or more shards. It may be used by several goroutines.
type Table struct {
	opts   Options
	fields []batch.Field
	about  []Column
	nulls  []int // in each column, if opts.Nulls is set
	sizes  []int // of rows or items: see sizesOf
	ragged bool  // whether any column is
	lists  []list
	shards []shard
	rows   int

	columns []ipcfile.Column // that are read from the files: see choose
	members [][]int          // of those, for each field
	alone   []int            // the fields that are copied one by one
	gather  gather           // how to copy the others

	records []record
	// The record of a row is one of buckets[row>>shift] to buckets[row>>shift+1].
	buckets []int32
	shift   int

	strict bool         // whether add checks the lists in tensors, for Verify
	onDisk bool         // whether the shards are larger than memory
	cold   atomic.Int64 // how many more rows Read asks the system for before it copies them
	space  *mmap.Space  // nil if all shards can be mapped at once

	last   atomic.Pointer[batch.Layout] // of the last batch: most have the same
	pieces *pieces                      // nil if the table has shards of its own
	set    *dataset                     // that was decoded into the shards, or nil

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
	apart      bool       // whether gatherRows has to copy rows before their columns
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
	for t.rows>>t.shift > max(1024, len(t.records)) { // if a bucket has one record, recordOf is fast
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
	i, last := int(t.buckets[row>>t.shift]), int(t.buckets[row>>t.shift+1])
	for i < last {
		if mid := (i + last) / 2; t.records[mid].end > row {
			last = mid
		} else {
			i = mid + 1
		}
	}
	return i
}

// Len returns the number of rows.
func (t *Table) Len() int { return t.rows }

// Bytes returns about how many bytes all rows take, also in columns that are not read.
func (t *Table) Bytes() (n int64) {
	if t.pieces != nil {
		return t.pieces.set.size()
	}
	for _, s := range t.shards {
		n += int64(len(s.Data)) + s.Original.Size
	}
	return n
}

// Rows returns the number of rows of each shard.
func (t *Table) Rows() []int {
	if t.pieces != nil {
		return t.pieces.set.rows()
	}
	rows := make([]int, len(t.shards))
	for i, s := range t.shards {
		rows[i] = s.rows
	}
	return rows
}

// File returns the name of the file that has a row, for errors. It is "" if there is no such
// row.
func (t *Table) File(row int) string {
	if t.set != nil {
		return t.set.file(row)
	}
	for _, s := range t.shards {
		if row < s.rows {
			return s.Name
		}
		row -= s.rows
	}
	return ""
}

// Follow tells the table in which order its rows will be read, so that it decodes and
// keeps what is needed next. epoch returns the steps of an epoch without the first skip,
// like the method Epoch of a batch.Plan. If there are no steps after the first epoch, the
// table removes what it has decoded as soon as no step needs it.
//
// Follow does nothing for Arrow files and data that was decoded before. It fails if the
// cache has no room for the shards that this order needs at the same time.
func (t *Table) Follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	if t.pieces == nil {
		return nil
	}
	return t.pieces.follow(epoch)
}

// Fields returns the columns of batches. The caller must not change them.
func (t *Table) Fields() []batch.Field { return t.fields }

// Columns describes the columns of batches. The caller must not change them.
func (t *Table) Columns() []Column { return t.about }

// Nulls returns the number of nulls in each column, if Options.Nulls is set. It returns
// nil if some rows aren't decoded yet.
func (t *Table) Nulls() []int {
	if t.pieces == nil {
		return t.nulls
	}
	return t.pieces.nulls(len(t.fields))
}

// Null reports whether a column is null in a row, if Options.Nulls is set or the column has
// a value in Options.Fill.
func (t *Table) Null(column, row int) bool {
	null, _, _ := t.null(column, row) // Read returns the error
	return null
}

// null reports whether a column is null in a row, or only some values in the row are.
func (t *Table) null(column, row int) (null, within bool, err error) {
	if t.pieces != nil {
		i := t.pieces.at(row)
		release, err := t.pieces.hold(t.pieces.ctx, []int{i})
		if err != nil {
			return false, false, err
		}
		defer release()
		return t.pieces.all[i].table.null(column, row-t.pieces.all[i].first)
	}
	if t.space == nil {
		t.mu.RLock()
		defer t.mu.RUnlock()
	} else { // other shards may have to make room
		t.mu.Lock()
		defer t.mu.Unlock()
	}
	if t.closed {
		return false, false, errClosed
	}
	i := t.recordOf(row)
	file := t.records[i].file
	if err = file.Load(); errors.Is(err, mmap.ErrFull) {
		err = errors.Join(t.space.Clear(), file.Load())
	}
	if err != nil {
		return false, false, file.Err(err)
	}
	row -= t.records[i].first
	err = ipcfile.Guard(func() error { // the file may be truncated
		for _, k := range t.members[column] {
			v, f := &t.records[i].values[k], t.columns[k].Field
			null = null || v.Null(row, f.Values())
			if f.Ragged() {
				f = f.Item()
			}
			within = within || v.NullWithin(row, f.Values())
		}
		return nil
	})
	return null, within, err
}

// Close waits for calls of Read to return and closes the shards. It may be called
// twice.
func (t *Table) Close() error {
	if t.pieces != nil {
		t.pieces.cancel() // calls of Read may wait for a piece
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	var errs []error
	if t.pieces != nil {
		errs = append(errs, t.pieces.close())
	}
	for _, s := range t.shards {
		errs = append(errs, s.Close())
	}
	return errors.Join(append(errs, t.space.Close())...)
}
