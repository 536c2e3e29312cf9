package stream

import (
	"context"
	"io"
	"slices"
	"sort"
	"sync"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file is the fallback for resuming a changed stream from an incomplete checkpoint. A stream is read by parallel
// readers, called lanes. Each reads one group of files per pass, and saves its position in bookmarks.
//
// A lane whose bookmarks are missing cannot find its position by producing its rows again, because the change has
// altered them. So its position is estimated from a reference lane that has bookmarks. All lanes are read equally fast
// and have about equal bytes. If the reference lane is 40 % through the bytes of pass 2, the others are probably near
// 40 % of pass 2 as well.

// restartEstimator returns a function that guesses where to resume a lane (parallel reader) that is missing from the
// checkpoint, based on the other lanes' saved positions in marks. firstRow is the number to give the lane's next output
// row. The plan is nil if no lane has made progress.
//
// The first call reads a whole file; later calls reuse the measurement.
func (s *Stream) restartEstimator(ctx context.Context, set *laneSet, marks []bookmark.List) func(lane, firstRow int) (*restartPlan, error) {
	estimateOnce := sync.OnceValues(func() (*progressEstimate, error) { return s.estimateProgress(ctx, set, marks) })
	return func(lane, firstRow int) (*restartPlan, error) {
		e, err := estimateOnce()
		if e == nil {
			return nil, err
		}
		position := e.positionIn(set.fileOffsets(len(marks), lane, e.pass))
		unknownLoss := bookmark.DropCounts{UncountedSkips: 1} // the restart may skip any number of documents
		return &restartPlan{backlog: bookmark.Backlog{Next: position}, firstRow: firstRow, totalDrops: unknownLoss}, nil
	}
}

// progressEstimate describes approximately how far a lane (parallel reader) has advanced through its files. It is used
// to position other lanes that are missing from a checkpoint.
type progressEstimate struct {
	pass         int
	fractionRead float64 // the fraction of this pass's bytes that the lane has read over the files
	offset       int     // the number of rows consumed from the current shuffle window
	rowsPerByte  float64 // measured in the current file
}

// estimateProgress estimates how far the stream had been read, using the first lane whose saved positions in marks show
// any progress. It returns nil if there is no such lane.
func (s *Stream) estimateProgress(ctx context.Context, set *laneSet, marks []bookmark.List) (*progressEstimate, error) {
	showsProgress := func(b bookmark.Bookmark) bool { return b.HasRows() || b.Position != bookmark.Position{} }
	lane := slices.IndexFunc(marks, func(all bookmark.List) bool { return slices.ContainsFunc(all, showsProgress) })
	if lane < 0 {
		return nil, nil
	}
	mark := marks[lane][len(marks[lane])-1] // the lane's latest bookmark

	// Find the files that the lane was reading. They are usually its own. But after the number of lanes has changed,
	// it first finishes the files of former lanes (its backlog), so current.Lane may differ from lane.
	current := set.fileRangeAt(marks[lane].Backlog(), len(marks), lane, mark.Position)
	files := set.filesForPass(current.Lanes, current.Lane, current.Pass)
	offsets := set.fileOffsets(current.Lanes, current.Lane, current.Pass) // 0, 10, 40 for files of 10 and 30 bytes

	// Convert its position to bytes within those files.
	at := s.approximateInputRow(mark)
	at.File = min(at.File, len(files)-1)
	fileRows, err := s.countRows(ctx, files[at.File])
	if err != nil {
		return nil, err
	}
	fileBytes := offsets[at.File+1] - offsets[at.File]
	rowsPerByte := float64(max(1, fileRows)) / float64(fileBytes)
	bytesRead := float64(offsets[at.File]) + float64(at.Row)/rowsPerByte
	totalBytes := float64(offsets[len(files)])
	return &progressEstimate{
		pass: current.Pass, fractionRead: bytesRead / totalBytes, offset: mark.Offset, rowsPerByte: rowsPerByte,
	}, nil
}

// approximateInputRow estimates the file and row that training had reached when mark was saved. Because rows are
// shuffled in windows, the result is a window boundary. It is normally the start of the current window, or the end if
// the window was packed as a unit and is more than half consumed.
func (s *Stream) approximateInputRow(mark bookmark.Bookmark) bookmark.FileRow {
	deliveredRows := mark.Passed - mark.FirstRow // training has moved past the output rows below Passed
	pastHalf := 2*deliveredRows > mark.Rows
	if pastHalf && s.packsWholeWindows() && mark.HasWindowEnd() {
		return mark.WindowEnd
	}
	return mark.WindowStart()
}

// countRows reads the whole file and returns its row count.
func (s *Stream) countRows(ctx context.Context, file string) (rows int, err error) {
	scanner := s.files.Scan(ctx, []string{file}, 0, storage.WindowLimit{Bytes: 8 << 20})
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

// positionIn returns the read position that lies e.fractionRead of the way through a list of files whose cumulative
// sizes are offsets.
func (e progressEstimate) positionIn(offsets []int64) bookmark.Position {
	numFiles := len(offsets) - 1
	// The explicit float64 conversions prevent fused multiply-add, so that every CPU computes the same position.
	targetByte := float64(e.fractionRead * float64(offsets[numFiles]))
	// Find the first file that ends after targetByte, or else the last file.
	file := sort.Search(numFiles-1, func(i int) bool { return float64(offsets[i+1]) > targetByte })
	byteInFile := targetByte - float64(offsets[file])
	row := int(float64(byteInFile*e.rowsPerByte) + 0.5) // the nearest row
	return bookmark.Position{Pass: e.pass, File: file, Row: row, Offset: e.offset}
}
