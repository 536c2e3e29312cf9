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

// window is a run of stored rows that are shuffled together. It has a span for each of its files.
type window struct {
	*shards.Window
	order *order
	start bookmark.Position // of the first section to make
	// rows has the rows of the table that belong to the lane's share, in shuffled order. The position of a
	// row is its index here.
	rows      []int
	positions []int32 // of each row of the table

	picked bookmark.Runs // the positions that the lane takes: all, unless it has a selection
	// partial is selection.partial. It belongs to the window's first section.
	partial []bookmark.Unit

	// These have an element for each span.
	names []string // of its file
	seeds []uint64 // from which the seeds of its rows follow
	ends  []int    // the row of the table after its last
}

// newWindow shuffles a share of a window that was read from some files. It doesn't use the window's table.
func newWindow(o *order, read *shards.Window, files []string, pass int, own bookmark.Share) *window {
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
	if own != (bookmark.Share{}) {
		w.rows = slices.DeleteFunc(w.rows, func(row int) bool { return !own.Has(int(w.counterOf(w.locate(row)) >> 32)) })
	}
	w.positions = make([]int32, end)
	for position, row := range w.rows {
		w.positions[row] = int32(position)
	}
	w.picked = bookmark.Between(0, len(w.rows))
	return w
}

// pick restricts a window to what the selections of a stretch have of it. Each selection describes a window
// that was read earlier. That is the same as w, unless a file has changed.
func (w *window) pick(in bookmark.Stretch, files []string) {
	if i := slices.IndexFunc(in.Windows, func(old bookmark.Selection) bool { return slices.Equal(old.Spans, w.Spans) }); i >= 0 {
		w.picked = in.Windows[i].Whole.Within(0, len(w.rows))
		w.partial = in.Windows[i].Partial
		return
	}
	w.picked = nil
	positions := make(map[bookmark.FileRow]int, len(w.rows))
	for position := range w.rows {
		positions[w.fileRowAt(position)] = position
	}
	start := bookmark.FileRow{File: w.start.File, Row: w.start.Row}
	for _, old := range in.Windows {
		if old.End().Compare(start) <= 0 || old.Start().Compare(bookmark.EndOf(w.Spans)) >= 0 || old.End().File >= len(files) {
			continue
		}
		before := newWindow(w.order, &shards.Window{Spans: old.Spans}, files, in.Pass, in.Share)
		moved := func(some bookmark.Runs) bookmark.Runs {
			var found []int
			for position := range some.Within(0, len(before.rows)).All() {
				if now, ok := positions[before.fileRowAt(position)]; ok {
					found = append(found, now)
				}
			}
			return bookmark.RunsOf(found)
		}
		w.picked = w.picked.Union(moved(old.Whole))
		for _, u := range old.Partial {
			if u.Positions = moved(u.Positions); len(u.Positions) > 0 {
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
	if len(positions) == 1 {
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

// origin says where a row is stored, and has the row's seed in the current pass.
type origin struct {
	file     string
	row      int
	seed     uint64
	position int // in its window
}

func (w *window) originOf(row int) origin {
	span, inFile := w.locate(row)
	return origin{file: w.names[span], row: inFile, seed: scramble(w.counterOf(span, inFile)), position: int(w.positions[row])}
}

// locate returns the span that has a row of the table, and the number of the row in its file.
func (w *window) locate(row int) (span, inFile int) {
	span, _ = slices.BinarySearch(w.ends, row+1)
	return span, w.Spans[span].Row + w.Spans[span].Rows - (w.ends[span] - row)
}

// counterOf returns the state of SplitMix64 for a row of a span's file. Consecutive rows spread very evenly
// over its range, so a share has close to its fraction of any run of rows.
func (w *window) counterOf(span, inFile int) uint64 {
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
	most := 256
	if s.Transform != nil && s.packing == nil {
		most = 32
	}
	if s.keepsColumns() {
		most = 4
	}
	fit := (256 << 10) * int64(len(w.positions)) / max(1, w.Size)
	return min(most, 1<<(bits.Len64(uint64(max(1, fit)))-1))
}

// sectionRows returns how many rows of a window make a section, before a packed one takes in others.
func (s *Stream) sectionRows(w *window) int {
	if s.packsWholeWindows() {
		return max(1, len(w.rows))
	}
	return s.transformBatchRows(w)
}

// readComplete returns a batch with some rows of a window. It leaves out incomplete rows, such as a
// sample of a tar archive that lacks a member, as far as Options.SkipBad allows.
func (s *Stream) readComplete(ctx context.Context, w *window, rows []int) (*batch.Batch, error) {
	rows = slices.Clone(rows)
	for {
		b, err := w.Read(ctx, batch.Step{Epoch: w.start.Pass, Samples: rows})
		bad, ok := errors.AsType[*batch.SampleError](err)
		if !ok {
			return b, err
		}
		from := w.originOf(bad.Sample) // its number means nothing outside the window
		if !errors.Is(bad, fault.ErrIncomplete) {
			return nil, fmt.Errorf("pipeline: %s: %w", s.where(from), bad.Err)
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

// where names a row in a message.
func (s *Stream) where(o origin) string {
	file, row := s.locateRow(o)
	return fmt.Sprintf("row %d of %s", row, file)
}

// locateRow returns the file that has a row, without secrets, and the number of the row there. In a
// folder of images, o.file is only the first of several files that are read together.
func (s *Stream) locateRow(o origin) (file string, row int) {
	first := s.files.Path(o.file)
	if file, row := s.files.Locate(o.file, o.row); redact.Path(file) != first {
		return redact.Path(file), row
	}
	return first, o.row
}
