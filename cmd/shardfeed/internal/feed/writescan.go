package feed

import (
	"context"
	"io"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// transformBatchSize is the number of rows that shardfeed.write passes to a batched transform in one call. Each file
// starts a new batch.
const transformBatchSize = 64

// writeScanLimit limits the window of rows that a scan reads at once for shardfeed.write. Neither a block nor a
// transform batch ever spans two windows.
var writeScanLimit = storage.WindowLimit{Rows: 16 * transformBatchSize, Bytes: 2 << 20}

// heldBlock describes a range of consecutive rows that Call.Advance has read and is keeping in memory for a Python
// worker.
type heldBlock struct {
	Number int64  `json:"number"`
	File   string `json:"file"`
	First  int    `json:"first"` // sample index of the first row: file<<rowBits | row
	Rows   int    `json:"rows"`
}

// beginScan handles Call.Scan. It closes any previous scan, opens the files of r for sequential reading, and returns
// their metadata.
func (s *server) beginScan(ctx context.Context, r *Request) (*Table, error) {
	s.writes.closeScan()
	r.Warn = s.request.Warn
	files := &server{request: *r}
	s.installExceptionWarnings(&files.request.Options)
	s.writes.mu.Lock()
	s.writes.scan = files
	s.writes.mu.Unlock()
	if err := files.open(ctx, callConn{}); err != nil {
		return nil, classifyOpenError(err)
	}
	return &files.table, nil
}

// closeScan closes the files opened by the most recent Call.Scan. Rows that have already been read remain valid.
func (w *writeState) closeScan() {
	w.mu.Lock()
	files := w.scan
	w.scan = nil
	w.mu.Unlock()
	if files == nil {
		return
	}
	if files.pipeline != nil {
		files.pipeline.Close()
	}
	files.scan.close()
}

// advance handles Call.Advance. It skips req.Skip rows of the current scan, and then reads up to req.Rows rows into
// memory for the Python workers. If the scan fails after rows have been read, advance returns those rows, and the
// next call reports the error.
func (w *writeState) advance(ctx context.Context, req Advance) (result scanResult, err error) {
	w.mu.Lock()
	files := w.scan
	w.mu.Unlock()
	if files == nil || files.scan == nil {
		return result, errUnknownCall
	}
	c := files.scan
	for held := (storage.WindowLimit{}); req.Rows > 0 && held.Rows < writeScanLimit.Rows && held.Bytes < writeScanLimit.Bytes; {
		if err = files.ensureWindow(ctx); err != nil {
			break
		}
		left := c.window.Len() - c.nextRow
		if skipped := min(left, req.Skip-result.Skipped); skipped > 0 {
			result.Skipped += skipped
			c.nextRow += skipped
			continue
		}
		n := min(left, req.Rows, balancedBlockSize(left+c.nextRow%transformBatchSize, req.Block)-c.nextRow%transformBatchSize)
		b, err := input.ReadRows(ctx, c.window.Table, c.nextRow, n)
		if err != nil {
			return result, err
		}
		block := heldBlock{File: redact.Text(c.stream.Path(c.fileName())), First: c.files[0]<<rowBits | (c.window.Spans[0].Row + c.nextRow), Rows: n}
		for i := range b.Samples { // sample indices seed the random crops
			b.Samples[i] = block.First + i
		}
		block.Number = w.addPendingRows(heldSource{rows: files.rows.HoldBatch(b, block.File), declared: files.writes.declared})
		result.Blocks = append(result.Blocks, block)
		c.nextRow += n
		req.Rows -= n
		held.Rows += n
		held.Bytes += int64(len(b.Slab))
	}
	result.Names = files.table.Names
	result.Bad = c.badRows.Load()
	switch {
	case err == io.EOF || result.Blocks != nil: // not errors.Is: the error of a truncated file may wrap io.EOF
		return result, nil
	case fault.KindOf(err) == fault.BadOption:
		return result, invalidRequest{err}
	}
	return result, err
}

// balancedBlockSize returns a block size that splits rows into roughly equal blocks of at most maxRows rows. The size
// is a multiple of transformBatchSize. Blocks are assigned round-robin, so with uneven sizes one worker could get all
// the large blocks.
func balancedBlockSize(rows, maxRows int) int {
	calls := (rows + transformBatchSize - 1) / transformBatchSize
	blocks := (rows + maxRows - 1) / maxRows
	return (calls + blocks - 1) / blocks * transformBatchSize
}

// addPendingRows stores source until a worker has transformed its rows. It returns the ID with which the worker
// requests them.
func (w *writeState) addPendingRows(source heldSource) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pendingRows == nil {
		w.pendingRows = map[int64]heldSource{}
	}
	w.lastID++
	source.id = w.lastID
	w.pendingRows[w.lastID] = source
	return w.lastID
}

// ensureWindow loads the scan's next window of rows, unless the current window still has unread rows. It returns
// io.EOF at the end of the scan.
func (s *server) ensureWindow(ctx context.Context) (err error) {
	c := s.scan
	if c.window != nil && c.nextRow < c.window.Len() {
		return nil
	}
	c.closeWindow()
	if c.window, err = c.next(ctx); err != nil || s.rows != nil {
		return err
	}
	c.first = c.window
	if err := s.initRowReader(ctx, c.first.Table); err != nil {
		return invalidRequest{err}
	}
	return nil
}

func (c *fileScan) closeWindow() {
	if c.window != nil && c.window != c.first {
		c.window.Close()
	}
	c.window = nil
	c.nextRow = 0
}
