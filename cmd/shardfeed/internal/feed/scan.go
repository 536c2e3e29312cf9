package feed

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// rowBits is the number of low bits that hold the row number in a scan's sample index. The higher bits hold the file
// index.
const rowBits = 36

// fileScan is the state of a single sequential pass over a list of files. It reads one window (a group of consecutive
// rows) at a time. See Request.Scan.
type fileScan struct {
	cfg     engine.Config
	stream  *storage.Stream
	scanner *storage.Scanner
	files   []int           // indices of the remaining files, starting with the current one
	first   *storage.Window // the first window, if kept open because the rows.Reader uses its table
	badRows atomic.Int64    // number of bad rows skipped

	// window is the window that Call.Advance is consuming, or nil. nextRow is the index of its first unread row.
	window  *storage.Window
	nextRow int
}

// scanResult is the metadata that Call.Advance returns about the rows it has read.
type scanResult struct {
	Names   []string    `json:"names"` // the keys of a row's dict
	Bad     int64       `json:"bad"`   // number of bad rows skipped so far
	Skipped int         `json:"skipped"`
	Blocks  []heldBlock `json:"blocks"` // empty only at the end of the scan
}

// openScan opens the requested files for a sequential scan, and stores their metadata in s.table.
func (s *server) openScan(ctx context.Context, cfg engine.Config) (err error) {
	r, t := s.request, &s.table
	c := &fileScan{cfg: cfg, files: r.Scan.Files}
	s.scan = c
	opts := rows.Options(cfg.Options)
	opts.Context = ctx
	if r.Scan.OnlyList {
		listing, err := storage.List(r.Path, opts)
		t.Listing = &listing
		return err
	}
	opts.Skipped = func(err error) {
		if r.Scan.Rows { // otherwise, the process that reads the rows will report it
			c.badRows.Add(1)
			r.Warn("skipping a row: " + redact.Text(err.Error()))
		}
	}
	if c.stream, err = storage.OpenExact(r.Path, opts, r.Scan.Known); err != nil {
		return err
	}
	if c.stream.Head() != nil {
		if err := s.initRowReader(ctx, c.stream.Head()); err != nil {
			return err
		}
	}
	if !r.Scan.Rows {
		t.Files = c.stream.Files()
		t.Known, err = c.stream.Known()
		return err
	}
	if c.files == nil {
		for i := range c.stream.Files() {
			c.files = append(c.files, i)
		}
	}
	return nil
}

// initRowReader sets up s.rows to encode rows with the same schema as t, and stores the column metadata in s.table.
func (s *server) initRowReader(ctx context.Context, t *storage.Table) (err error) {
	if s.rows, err = rows.Open(ctx, engine.Borrowed(t, s.request.Path), s.scan.cfg); err != nil {
		return err
	}
	s.rows.Keep = s.request.Keep
	s.pipeline = s.rows.Pipeline
	if err := s.setColumns(); err != nil {
		return err
	}
	return s.loadDeclaredTypes(ctx)
}

// fileName returns the name of the file being read.
func (c *fileScan) fileName() string { return c.stream.Files()[c.files[0]].Name }

// next returns the next window of rows, or io.EOF after the last file. A window never spans files, so its contents do
// not depend on which other files are scanned.
func (c *fileScan) next(ctx context.Context) (*storage.Window, error) {
	for ; len(c.files) > 0; c.files = c.files[1:] {
		if c.files[0] < 0 || c.files[0] >= len(c.stream.Files()) {
			return nil, fmt.Errorf("feed: internal error: file index %d is out of range for the stream's files", c.files[0])
		}
		if c.scanner == nil {
			c.scanner = c.stream.Scan(ctx, []string{c.fileName()}, 0, writeScanLimit)
			c.scanner.EndAtMultiples(transformBatchSize)
		}
		w, err := c.scanner.Next()
		if err != io.EOF { // not errors.Is: the error of a truncated file may wrap io.EOF
			return w, err
		}
		c.scanner.Close()
		c.scanner = nil
	}
	return nil, io.EOF
}

// close closes the scan's open windows and files. It does nothing if c is nil.
func (c *fileScan) close() {
	if c == nil || c.stream == nil {
		return
	}
	c.closeWindow()
	if c.first != nil {
		c.first.Close()
	}
	c.stream.Close()
}
