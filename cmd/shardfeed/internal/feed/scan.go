package feed

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// rowBits is the number of low bits that hold the row number in a scan's sample index. The higher bits hold the file
// index.
const rowBits = 36

// scanWindow limits the data that one Call.Next reads. It is small because decoded images are much larger than their
// files.
var scanWindow = storage.WindowLimit{Rows: 256, Bytes: 4 << 20}

// fileScan is the state of a single sequential pass over a list of files. It reads one window (a group of consecutive
// rows) at a time. See Request.Scan.
type fileScan struct {
	cfg     engine.Config
	stream  *storage.Stream
	scanner *storage.Scanner
	files   []int           // indices of the remaining files, starting with the current one
	first   *storage.Window // the first window, if kept open because the rows.Reader uses its table
	badRows atomic.Int64    // number of bad rows skipped

	limit    storage.WindowLimit
	multiple int // see shards.Scanner.EndAtMultiples

	// window is the window that Call.Advance is consuming, or nil. nextRow is the index of its first unread row.
	window  *storage.Window
	nextRow int
}

// scanResult is the metadata that Call.Next and Call.Advance return about the rows they have read.
type scanResult struct {
	File  string   `json:"file"`  // the file that all returned rows came from; "" at the end of the scan
	Names []string `json:"names"` // the keys of a row's dict
	Bad   int64    `json:"bad"`   // number of bad rows skipped so far

	// The following fields are set only by Call.Advance. Blocks is empty only at the end of the scan.
	Skipped int         `json:"skipped"`
	Blocks  []heldBlock `json:"blocks"`
}

// openScan opens the requested files for a sequential scan, and stores their metadata in s.table.
func (s *server) openScan(ctx context.Context, cfg engine.Config) (err error) {
	r, t := s.request, &s.table
	c := &fileScan{cfg: cfg, files: r.Scan.Files, limit: scanWindow, multiple: 1}
	if r.Keep == rows.KeepSource {
		c.limit, c.multiple = writeScanLimit, transformBatchSize
	}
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
	s.setLegacyColumnTypes(ctx)
	return s.loadDeclaredTypes(ctx)
}

// nextRows handles Call.Next by reading the next rows of the scan. It returns a JSON-encoded scanResult prefixed by
// its int64 length, followed by the encoded rows unless the scan has ended. Each row's sample index is file<<rowBits
// | row.
func (s *server) nextRows(ctx context.Context) ([]byte, error) {
	var result scanResult
	var payload []byte
	w, err := s.scan.next(ctx)
	if err == nil {
		result.File = redact.Text(s.scan.stream.Path(s.scan.fileName()))
		payload, err = s.encodeWindow(ctx, w)
	}
	if fault.KindOf(err) == fault.BadOption {
		return nil, invalidRequest{err}
	}
	if err != nil && (w != nil || err != io.EOF) {
		return nil, err
	}
	result.Names = s.table.Names
	result.Bad = s.scan.badRows.Load()
	text, err := json.Marshal(result)
	return append(append(appendInt64s(nil, int64(len(text))), text...), payload...), err
}

// encodeWindow encodes the rows of w for Python and closes w. If s.rows is not set up yet, it is initialized from w,
// which then stays open.
func (s *server) encodeWindow(ctx context.Context, w *storage.Window) ([]byte, error) {
	c := s.scan
	if s.rows == nil {
		c.first = w
		if err := s.initRowReader(ctx, w.Table); err != nil {
			return nil, invalidRequest{err}
		}
	} else {
		defer w.Close()
	}
	b, err := input.ReadRows(ctx, w.Table, 0, w.Len())
	if err != nil {
		return nil, err
	}
	defer b.Release()
	for i := range b.Samples { // sample indices seed the random crops
		b.Samples[i] = c.files[0]<<rowBits | (w.Spans[0].Row + i)
	}
	return s.rows.Encode(ctx, b, false, w.File)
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
			c.scanner = c.stream.Scan(ctx, []string{c.fileName()}, 0, c.limit)
			c.scanner.EndAtMultiples(c.multiple)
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
