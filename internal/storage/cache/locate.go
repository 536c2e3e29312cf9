package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// layout records how a dataset's rows are distributed over its source files. This cannot be derived from the chunks
// or shards, because they join small files and split large ones.
type layout struct {
	Groups []int `json:"groups"` // file group index of each part, in ascending order
	Rows   []int `json:"rows"`   // row count of each part, excluding bad rows
	// Damaged lists, in ascending order, the file groups that belong to a chunk with bad rows.
	Damaged []int `json:"damaged,omitempty"`
}

// layout returns the distribution of rows over source files. All chunks must have been counted.
func (s *scan) layout() *layout {
	l := new(layout)
	l.Rows, _ = s.partSizes()
	for i, r := range s.ranges {
		for _, p := range s.parts[r.first:r.end] {
			l.Groups = append(l.Groups, p.addr.Group)
			if c := s.counts[i]; c != nil && c.Bad > 0 {
				l.Damaged = append(l.Damaged, p.addr.Group)
			}
		}
	}
	return l
}

// locator maps the rows of a cached dataset back to their source files.
type locator struct {
	dataset *dataset
	layout  *layout
	parts   func() *mapped.Subtables // returns the row range of each part in layout

	openParts lazyValue[[]format.Part] // opened parts; used only if all files form one group
	badRows   sync.Map                 // maps a file group index to its *lazyValue[format.BadRows]
}

// lazyValue caches a value that is computed on first use. A failed computation is retried on the next use.
type lazyValue[T any] struct {
	mu    sync.Mutex
	done  bool
	value T
}

func (r *lazyValue[T]) get(compute func() (T, error)) (_ T, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.done {
		r.value, err = compute()
		r.done = err == nil
	}
	return r.value, err
}

// LocateFunc implements storage.Table.Locate. row must be in range.
type LocateFunc func(row int) (file string, rowInFile int, err error)

// NewLocator returns the LocateFunc for r. All setup is deferred until the function is first called.
func NewLocator(r mapped.Reader) LocateFunc {
	d := datasetOf(r)
	if d == nil {
		return newShardLocator(r)
	}
	l := &locator{dataset: d, layout: d.meta.Layout}
	if d.index != nil {
		l.layout = &layout{Groups: d.view.Parts.Groups, Rows: d.view.Parts.Rows}
	}
	l.parts = sync.OnceValue(func() *mapped.Subtables { return mapped.NewSubtables(l.layout.Rows) })
	return l.locate
}

// newShardLocator is NewLocator for Arrow files that are read in place.
func newShardLocator(r mapped.Reader) LocateFunc {
	shards := sync.OnceValue(func() *mapped.Subtables { return mapped.NewSubtables(r.Rows()) })
	var names sync.Map // caches the file name of each shard, because Reader.File slows down with many shards
	return func(row int) (string, int, error) {
		i := shards().At(row)
		name, ok := names.Load(i)
		if !ok {
			name = r.File(row)
			names.Store(i, name)
		}
		return name.(string), row - shards().All[i].First, nil
	}
}

func (l *locator) locate(row int) (file string, rowInFile int, err error) {
	parts := l.parts()
	part := parts.At(row)
	if l.dataset.meta.Groups.All {
		return l.locateInPart(part, row-parts.All[part].First)
	}
	group := l.layout.Groups[part]
	first, _ := slices.BinarySearch(l.layout.Groups, group)
	row -= parts.All[first].First
	if !l.mayHaveBadRows(group) {
		return l.dataset.groupName(group), row, nil
	}
	end, _ := slices.BinarySearch(l.layout.Groups, group+1)
	known, _ := l.badRows.LoadOrStore(group, new(lazyValue[format.BadRows]))
	bad, err := known.(*lazyValue[format.BadRows]).get(func() (format.BadRows, error) {
		return l.dataset.findBadRows(group, sum(l.layout.Rows[first:end]))
	})
	return l.dataset.groupName(group), bad.RowInFile(row), err
}

// locateInPart returns the source file and the row number in that file for a row of the given part. It is used when
// all files form one group, so that the group index does not identify the file.
func (l *locator) locateInPart(part, row int) (string, int, error) {
	d := l.dataset
	parts, err := l.openParts.get(func() ([]format.Part, error) {
		return d.partsBetween(d.ctx, partAddress{}, partAddress{Nth: len(l.layout.Rows) - 1})
	})
	if err != nil {
		return "", 0, err
	}
	file, rowInFile := d.format.Locate(&parts[part], row)
	return file, rowInFile, nil
}

func (l *locator) mayHaveBadRows(group int) bool {
	if l.dataset.index != nil { // an index does not record which files have bad rows
		return l.dataset.skipsBadRows()
	}
	_, found := slices.BinarySearch(l.layout.Damaged, group)
	return found
}

// findBadRows rereads a file group, and returns the row numbers of its bad rows. goodRows is the expected number of
// remaining rows.
func (d *dataset) findBadRows(group, goodRows int) (format.BadRows, error) {
	ctx, notes := source.WithScanning(d.ctx), note.Discard // decoding has already emitted the warnings
	files, err := d.groupFiles(ctx, group)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var bad format.BadRows
	mode := d.opts.mode
	mode.Skip = func(row *format.RowError) error {
		mu.Lock()
		defer mu.Unlock()
		bad = append(bad, row.Row)
		return nil
	}
	parts, err := d.format.Parts(ctx, notes, &format.Set{Files: files, Options: d.opts.Format, Mode: mode, Shared: d.meta.Groups.Shared})
	if err != nil {
		return nil, err
	}
	// rows are never skipped in files that declare their row count
	if !slices.ContainsFunc(parts, func(p format.Part) bool { return p.Rows < 0 }) {
		return nil, nil
	}
	rows, err := countRows(ctx, notes, parts, func() { bad = nil })
	if err != nil {
		return nil, err
	}
	if rows != goodRows {
		return nil, d.fileChangedError(d.groupName(group), fmt.Sprintf("found %d rows instead of %d", rows, goodRows))
	}
	slices.Sort(bad)
	return slices.Compact(bad), nil
}

// countRows reads parts, and returns their total row count. The format may ask for reading to be restarted, so reset
// is called before each attempt.
func countRows(ctx context.Context, notes note.Sink, parts decode.Parts, reset func()) (rows int, err error) {
	all := parts.Concat(func(int) {})
	for again := true; again; again = errors.Is(err, format.ErrAgain) {
		reset()
		rows = 0
		err = all.Read(ctx, notes, func(columns []format.Column) error {
			rows += columns[0].Rows
			return nil
		})
	}
	return rows, err
}
