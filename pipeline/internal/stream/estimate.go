package stream

import (
	"context"
	"io"
	"slices"
	"sort"
	"sync"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/shards"
)

// This file is the fallback for resuming a changed stream from an incomplete saved state. A stream is divided
// into lanes, each of which reads one group of files per pass. A lane's saved positions are called bookmarks,
// and restarting it at a new position is called a jump.

// estimate approximates the position of a lane whose bookmarks are missing, from that of a known lane. The
// lane cannot find its position by replaying its rows from the start, because the change has altered them.
//
// All lanes are read equally fast and have about equal bytes. So if a lane with a bookmark is 40 % through
// the bytes of pass 2, the others are probably near 40 % of pass 2 as well.
type estimate struct {
	pass         int
	fractionRead float64 // the fraction of the pass's bytes that the known lane has read
	offset       int     // how many shuffled rows of its current window the known lane had used before its bookmark
	// rowsPerByte converts bytes to rows within a file. It is counted in the file that the known lane is in.
	rowsPerByte float64
}

// estimateFrom bases an estimate on the first lane whose bookmarks show progress. It returns nil if no
// lane's do.
func (s *Stream) estimateFrom(ctx context.Context, o *order, marks []bookmark.List) (*estimate, error) {
	hasMoved := func(b bookmark.Bookmark) bool {
		pointsToStart := b.IsJump() && b.Position == bookmark.Position{}
		return !pointsToStart
	}
	lane := slices.IndexFunc(marks, func(all bookmark.List) bool { return slices.ContainsFunc(all, hasMoved) })
	if lane < 0 {
		return nil, nil
	}
	// The lane's last bookmark has two positions in the input files: the start of its shuffle window
	// (mark.File and mark.Row) and the end (mark.Until). Use the start by default.
	mark := marks[lane][len(marks[lane])-1]
	at := bookmark.FileRow{File: mark.File, Row: mark.Row}

	// Use the end instead if the bookmark covers the whole window, and over half of its rows were delivered.
	// This test counts the lane's output rows, not rows in a file. For example, with Before = 100, Rows = 50 and
	// Passed = 130, the bookmark covers output rows 100 to 149, of which 30 were delivered.
	deliveredRows := mark.Passed - mark.Before
	pastHalf := 2*deliveredRows > mark.Rows
	if pastHalf && s.packsWholeWindows() && mark.HasWindowEnd() {
		at = mark.Until
	}

	// Find the list of files that the lane was reading, and convert its position to bytes within that list.
	numLanes := len(marks)
	// current.Lanes and current.Lane normally equal numLanes and lane. But after a change in the number of lanes,
	// this lane may still be finishing the files of an old lane. They are then the old count and that old lane.
	current := o.stretchAt(marks[lane].Backlog(), numLanes, lane, mark.Position)
	files := o.passFiles(current.Lanes, current.Lane, current.Pass)
	// starts has the cumulative sizes: 0, 10, 40 for files of 10 and 30 bytes.
	starts := o.fileOffsets(current.Lanes, current.Lane, current.Pass)
	at.File = min(at.File, len(files)-1)
	rows, err := s.countRows(ctx, files[at.File])
	if err != nil {
		return nil, err
	}
	fileBytes := starts[at.File+1] - starts[at.File]
	rowsPerByte := float64(max(1, rows)) / float64(fileBytes)
	bytesRead := float64(starts[at.File]) + float64(at.Row)/rowsPerByte
	totalBytes := float64(starts[len(files)])
	return &estimate{
		pass: current.Pass, fractionRead: bytesRead / totalBytes, offset: mark.Offset, rowsPerByte: rowsPerByte,
	}, nil
}

// countRows reads a file, and returns the number of its rows.
func (s *Stream) countRows(ctx context.Context, file string) (rows int, err error) {
	scanner := s.files.Scan(ctx, []string{file}, 0, shards.WindowLimit{Bytes: 8 << 20})
	defer scanner.Close()
	for {
		read, err := scanner.Next()
		if err == io.EOF {
			return rows, nil
		}
		if err != nil {
			return 0, err
		}
		rows += read.Len()
		_ = read.Close() // it was only read
	}
}

// jump returns the jump that restarts a lane at the estimated position, and numbers its rows from nextRow on.
func (e estimate) jump(o *order, numLanes, lane, nextRow int) jump {
	starts := o.fileOffsets(numLanes, lane, e.pass)
	numFiles := len(starts) - 1
	// The explicit float64 conversions prevent fused multiply-add, so that every CPU computes the same position.
	targetByte := float64(e.fractionRead * float64(starts[numFiles]))
	// Find the first file that ends after targetByte, or else the last file.
	file := sort.Search(numFiles-1, func(i int) bool { return float64(starts[i+1]) > targetByte })
	byteInFile := targetByte - float64(starts[file])
	row := int(float64(byteInFile*e.rowsPerByte) + 0.5) // the nearest row
	next := bookmark.Position{Pass: e.pass, File: file, Row: row, Offset: e.offset}
	unknownLoss := bookmark.Losses{Uncounted: 1} // the jump may skip any number of documents
	return jump{Backlog: bookmark.Backlog{Next: next}, before: nextRow, losses: unknownLoss}
}

// jumpEstimator returns a function that estimates the jump of a lane without bookmarks. An estimate reads a
// whole file, so it is made once, on the first call. The function returns nil if no lane shows progress,
// and the lane then begins at its start.
func (s *Stream) jumpEstimator(ctx context.Context, o *order, marks []bookmark.List) func(lane, before int) (*jump, error) {
	estimateOnce := sync.OnceValues(func() (*estimate, error) { return s.estimateFrom(ctx, o, marks) })
	return func(lane, before int) (*jump, error) {
		e, err := estimateOnce()
		if e == nil {
			return nil, err
		}
		return new(e.jump(o, len(marks), lane, before)), nil
	}
}
