package feed

import (
	"context"
	"io"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards"
)

// transformBatchSize is the number of rows that shardfeed.write passes to a batched transform in one call. Each file
// starts a new batch.
const callRows = 64

// writeScanLimit limits the window of rows that a scan reads at once for shardfeed.write. Neither a block nor a
// transform batch ever spans two windows.
var heldWindow = shards.WindowLimit{Rows: 16 * callRows, Bytes: 2 << 20}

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
	s.warnOfExceptions(&files.request.Options)
	s.writes.mu.Lock()
	s.writes.scan = files
	s.writes.mu.Unlock()
	if err := files.open(ctx, caller{}); err != nil {
		return nil, openingError(err)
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
func (w *writeState) advance(ctx context.Context, by Advance) (result scanned, err error) {
	w.mu.Lock()
	files := w.scan
	w.mu.Unlock()
	if files == nil || files.scan == nil {
		return result, errUnknownCall
	}
	c := files.scan
	for held := (shards.WindowLimit{}); by.Rows > 0 && held.Rows < heldWindow.Rows && held.Bytes < heldWindow.Bytes; {
		if err = files.nextWindow(ctx); err != nil {
			break
		}
		left := c.window.Len() - c.at
		if skipped := min(left, by.Skip-result.Skipped); skipped > 0 {
			result.Skipped += skipped
			c.at += skipped
			continue
		}
		n := min(left, by.Rows, evenBlock(left+c.at%callRows, by.Block)-c.at%callRows)
		b, err := input.ReadRows(ctx, c.window.Table, c.at, n)
		if err != nil {
			return result, err
		}
		block := heldBlock{File: redact.Text(c.stream.Path(c.name())), First: c.files[0]<<rowBits | (c.window.Spans[0].Row + c.at), Rows: n}
		for i := range b.Samples { // sample indices seed the random crops
			b.Samples[i] = block.First + i
		}
		block.Number = w.hold(heldSource{rows: files.rows.HoldBatch(b, block.File), declared: files.writes.declared})
		result.Blocks = append(result.Blocks, block)
		c.at += n
		by.Rows -= n
		held.Rows += n
		held.Bytes += int64(len(b.Slab))
	}
	result.Names = files.table.Names
	result.Bad = c.bad.Load()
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
func evenBlock(rows, most int) int {
	calls := (rows + callRows - 1) / callRows
	blocks := (rows + most - 1) / most
	return (calls + blocks - 1) / blocks * callRows
}

// addPendingRows stores source until a worker has transformed its rows. It returns the ID with which the worker
// requests them.
func (w *writeState) hold(source heldSource) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.scanned == nil {
		w.scanned = map[int64]heldSource{}
	}
	w.last++
	source.number = w.last
	w.scanned[w.last] = source
	return w.last
}

// ensureWindow loads the scan's next window of rows, unless the current window still has unread rows. It returns
// io.EOF at the end of the scan.
func (s *server) nextWindow(ctx context.Context) (err error) {
	c := s.scan
	if c.window != nil && c.at < c.window.Len() {
		return nil
	}
	c.closeWindow()
	if c.window, err = c.next(ctx); err != nil || s.rows != nil {
		return err
	}
	c.first = c.window
	if err := s.readLike(ctx, c.first.Table); err != nil {
		return invalidRequest{err}
	}
	return nil
}

func (c *scan) closeWindow() {
	if c.window != nil && c.window != c.first {
		c.window.Close()
	}
	c.window = nil
	c.at = 0
}
