package stream

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/shards"
)

// window is a shuffle window: consecutive rows of the files that are loaded into one table and shuffled
// together. The rows that come from one file form a span. A row can be identified in three ways:
//
//   - by its row number in its file,
//   - by its row number in the table,
//   - by its position, which is its index in the shuffled order.
//
// For example, a window has rows 8 and 9 of file a, and row 0 of file b. These are rows 0, 1 and 2 of the table.
// If they are shuffled to 2, 0, 1, the row from b has position 0.
//
// A window is read by one lane (one of a stream's independent sequences of rows), and is transformed in chunks
// called sections. The lane normally uses all rows. After a resume with a change, it may use only its share of
// a file that several lanes divide, or only a selection of rows that were not delivered before.
type window struct {
	*shards.Window
	order *order
	start bookmark.Position // where in the files the first section to make begins
	// rows has the rows of the table that belong to the lane's share, in shuffled order. The position of a
	// row is its index here.
	rows      []int
	positions []int32 // the inverse of rows: the position of each row of the table

	picked bookmark.Runs // the positions that the lane takes: all, unless it has a selection
	// partial lists the rows whose output was partially delivered before a change. The window's first section
	// delivers the rest.
	partial []bookmark.Unit

	// These have an element for each span.
	names []string // the name of the span's file
	seeds []uint64 // the file's seed in this pass, which gives the seeds of its rows
	ends  []int    // the row of the table at which the span ends
}

// newWindow shuffles the rows of read, and keeps those in the lane's share. It uses only read.Spans, so
// pick can also call it to recompute the order of a window that is no longer in memory.
func newWindow(o *order, read *shards.Window, files []string, pass int, laneShare bookmark.Share) *window {
	first := read.Spans[0]
	w := &window{Window: read, order: o, start: bookmark.Position{Pass: pass, File: first.File, Row: first.Row}}
	end := 0
	for _, span := range read.Spans {
		end += span.Rows
		w.ends = append(w.ends, end)
		w.names = append(w.names, files[span.File])
		w.seeds = append(w.seeds, hashOf(o.Seed, "rows", pass, strings.TrimPrefix(files[span.File], o.Folder)))
	}
	w.rows = w.shuffle(end, "window")
	if !laneShare.IsAll() {
		w.rows = slices.DeleteFunc(w.rows, func(row int) bool {
			randomNumber := int(w.randomState(w.locate(row)) >> 32)
			return !laneShare.Has(randomNumber)
		})
	}
	w.positions = make([]int32, end)
	for position, row := range w.rows {
		w.positions[row] = int32(position)
	}
	w.picked = bookmark.Between(0, len(w.rows))
	return w
}

// pick restricts the window to the rows that were not delivered before a change. saved.Windows has one selection
// for each old window, that is, each window that was being read before the change. A selection lists the positions
// of the entirely undelivered rows (Whole) and of the partly delivered ones (Partial).
//
// Usually, one selection has exactly the spans of w, and its positions apply directly. If a file has changed,
// the windows may have different boundaries, and thus a different shuffle. pick then recomputes the shuffle of
// each old window that overlaps w, and maps each old position to a row of a file, and that row to its new
// position.
func (w *window) pick(saved bookmark.Stretch, files []string) {
	hasSameSpans := func(old bookmark.Selection) bool { return slices.Equal(old.Spans, w.Spans) }
	if i := slices.IndexFunc(saved.Windows, hasSameSpans); i >= 0 {
		w.picked = saved.Windows[i].Whole.Within(0, len(w.rows))
		w.partial = saved.Windows[i].Partial
		return
	}
	w.picked = nil
	newPositionOf := make(map[bookmark.FileRow]int, len(w.rows))
	for position := range w.rows {
		newPositionOf[w.fileRowAt(position)] = position
	}
	start := bookmark.FileRow{File: w.start.File, Row: w.start.Row}
	for _, old := range saved.Windows {
		overlaps := old.End().Compare(start) > 0 && old.Start().Compare(bookmark.EndOf(w.Spans)) < 0
		if !overlaps || old.End().File >= len(files) {
			continue
		}
		oldWindow := newWindow(w.order, &shards.Window{Spans: old.Spans}, files, saved.Pass, saved.Share)
		translate := func(oldPositions bookmark.Runs) bookmark.Runs {
			var newPositions []int
			for position := range oldPositions.Within(0, len(oldWindow.rows)).All() {
				if newPosition, ok := newPositionOf[oldWindow.fileRowAt(position)]; ok {
					newPositions = append(newPositions, newPosition)
				}
			}
			return bookmark.RunsOf(newPositions)
		}
		w.picked = w.picked.Union(translate(old.Whole))
		for _, u := range old.Partial {
			u.Positions = translate(u.Positions)
			if len(u.Positions) > 0 {
				w.partial = append(w.partial, u)
			}
		}
	}
}

// fileRowAt returns the stored row at a position.
func (w *window) fileRowAt(position int) bookmark.FileRow {
	span, row := w.locate(w.rows[position])
	return bookmark.FileRow{File: w.Spans[span].File, Row: row}
}

// rowsAt returns the rows of the table at some positions.
func (w *window) rowsAt(positions bookmark.Runs) []int {
	if len(positions) == 1 { // a single range needs no copy
		return w.rows[positions[0].First:positions[0].End]
	}
	var rows []int
	for position := range positions.All() {
		rows = append(rows, w.rows[position])
	}
	return rows
}

// shuffle returns a permutation of 0 to n-1 that depends on the seed, the pass, the file and row at
// which the window begins, and a purpose.
func (w *window) shuffle(n int, purpose string) []int {
	return w.order.shuffle(n, purpose, w.seeds[0], w.start.Row)
}

// origin identifies a stored row, and has the row's seed in the current pass.
type origin struct {
	file     string
	row      int
	seed     uint64
	position int // the row's index in its shuffled window
}

// originOf returns the origin of a row of the table.
func (w *window) originOf(row int) origin {
	span, inFile := w.locate(row)
	return origin{file: w.names[span], row: inFile, seed: scramble(w.randomState(span, inFile)), position: int(w.positions[row])}
}

// locate returns the span that has a row of the table, and the number of the row in its file.
func (w *window) locate(row int) (span, inFile int) {
	span, _ = slices.BinarySearch(w.ends, row+1)
	spanStart := w.ends[span] - w.Spans[span].Rows
	return span, w.Spans[span].Row + row - spanStart
}

// randomState returns the state of the random generator SplitMix64 for a row of a span's file. It has two
// uses: scramble turns it into the row's seed, and its top 32 bits assign the row to a share. The states of
// consecutive rows spread very evenly, so a share of one half gets close to half of any run of rows.
func (w *window) randomState(span, inFile int) uint64 {
	return w.seeds[span] + uint64(inFile)*0x9e3779b97f4a7c15
}

// scramble is the output function of SplitMix64.
func scramble(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// transformBatchRows returns how many rows of a window are transformed together: a power of two, and about
// 256 KiB at most. A transform without packing, or with kept columns, gets fewer rows, because its results
// may be far larger than its input, as decoded images are.
func (s *Stream) transformBatchRows(w *window) int {
	maxRows := 256
	if s.Transform != nil && s.packing == nil {
		maxRows = 32
	}
	if s.keepsColumns() {
		maxRows = 4
	}
	const maxBytes = 256 << 10
	tableRows := int64(len(w.positions))
	rowsThatFit := max(1, maxBytes*tableRows/max(1, w.Size))
	powerOfTwo := 1 << (bits.Len64(uint64(rowsThatFit)) - 1) // rounds down: 100 becomes 64
	return min(maxRows, powerOfTwo)
}

// sectionRows returns how many stored rows of a window go into one call of makeSection. A packed section
// may later be merged with the following ones: see fullrows.go.
func (s *Stream) sectionRows(w *window) int {
	if s.packsWholeWindows() {
		return max(1, len(w.rows))
	}
	return s.transformBatchRows(w)
}

// readComplete returns a batch with some rows of a window. It omits incomplete rows, such as a
// sample of a tar archive that lacks a member, as far as Options.SkipBad allows.
func (s *Stream) readComplete(ctx context.Context, w *window, rows []int) (*batch.Batch, error) {
	rows = slices.Clone(rows)
	for {
		b, err := w.Read(ctx, batch.Step{Epoch: w.start.Pass, Samples: rows})
		bad, ok := errors.AsType[*batch.SampleError](err)
		if !ok {
			return b, err
		}
		from := w.originOf(bad.Sample) // report the file and row, since bad.Sample is only a row of the table
		if !errors.Is(bad, fault.ErrIncomplete) {
			return nil, fmt.Errorf("pipeline: %s: %w", s.rowName(from), bad.Err)
		}
		if err := s.files.Skip(from.file, from.row, bad.Err); err != nil {
			return nil, err
		}
		rows = slices.DeleteFunc(rows, func(row int) bool { return row == bad.Sample })
	}
}

// read returns some rows of a window, on the heap. It may leave out bad ones.
func (s *Stream) read(ctx context.Context, w *window, rows []int) (*TransformBatch, error) {
	b, err := s.readComplete(ctx, w, rows)
	if err == nil {
		b, err = s.asInput(b) // reorders the columns if necessary
	}
	if err != nil {
		return nil, err
	}
	c := &TransformBatch{Batch: b, stream: s, origins: make([]origin, len(b.Samples))}
	for i, row := range b.Samples {
		c.origins[i] = w.originOf(row)
		b.Samples[i] = c.origins[i].sample()
	}
	return c, nil
}

// sample returns the number that the transform sees for the row. It has 53 random bits, so it is
// almost surely unique, and fits into a float64.
func (o origin) sample() int { return int(o.seed >> 11) }

// rowName names a row in a message.
func (s *Stream) rowName(o origin) string {
	file, row := s.locateRow(o)
	return fmt.Sprintf("row %d of %s", row, file)
}

// locateRow returns the file that has a row, without secrets, and the number of the row there.
func (s *Stream) locateRow(o origin) (file string, row int) {
	listedFile := s.files.Path(o.file)
	actualFile, actualRow := s.files.Locate(o.file, o.row)
	// In a directory of images, o.file is only the first of several files that are read together.
	if redact.Path(actualFile) != listedFile {
		return redact.Path(actualFile), actualRow
	}
	return listedFile, o.row
}
