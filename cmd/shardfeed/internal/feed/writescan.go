package feed

import (
	"context"
	"io"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards"
)

// callRows is the number of rows that a batched transform of write gets at once. The calls begin anew with each file.
const callRows = 64

// heldWindow limits the windows of a write. A block lies within one, and no call lies in two.
var heldWindow = shards.WindowLimit{Rows: 16 * callRows, Bytes: 2 << 20}

// heldBlock describes some rows that Call.Advance has held. Their samples follow each other.
type heldBlock struct {
	Number int64  `json:"number"`
	File   string `json:"file"`
	First  int    `json:"first"` // file<<rowBits | row
	Rows   int    `json:"rows"`
}

// beginScan answers Call.Scan.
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

// closeScan closes the files of the last Call.Scan. Rows that are held stay valid.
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

// advance answers Call.Advance. It stops early at an error, which the next call then gets again.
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
		for i := range b.Samples { // random crops depend on them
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

// evenBlock returns a multiple of callRows that divides some rows into about equal blocks, none above most rows.
// Workers get blocks in turn, so one of them would otherwise get all the large ones.
func evenBlock(rows, most int) int {
	calls := (rows + callRows - 1) / callRows
	blocks := (rows + most - 1) / most
	return (calls + blocks - 1) / blocks * callRows
}

// hold keeps some rows until a worker has made their block, and returns their number.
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

// nextWindow makes sure that the scan's window has more rows, or returns io.EOF.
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
