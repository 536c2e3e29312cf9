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
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// A sample number of a scan has the row in its low rowBits bits, and the file's number above them.
const rowBits = 36

// scanWindow limits the rows of one call. Decoded images are much larger than their files.
var scanWindow = shards.WindowLimit{Rows: 256, Bytes: 4 << 20}

// scan reads each row of some files once: see Request.Scan.
type scan struct {
	cfg     pipeline.Config
	stream  *shards.Stream
	scanner *shards.Scanner
	files   []int          // the numbers of the files that are left; the first is being read
	first   *shards.Window // stays open, because the rows.Reader uses its table; may be nil
	bad     atomic.Int64   // rows that were left out

	limit    shards.WindowLimit
	multiple int // see shards.Scanner.EndAtMultiples

	// With Call.Advance, window has the next rows from row at on. It may be nil.
	window *shards.Window
	at     int
}

// scanned describes the result of Call.Next or Call.Advance.
type scanned struct {
	File  string   `json:"file"`  // all rows of a call are from this file; "" after the last file
	Names []string `json:"names"` // the keys of the rows
	Bad   int64    `json:"bad"`   // rows that were left out so far

	// These answer Call.Advance. Blocks is empty only after the last file.
	Skipped int         `json:"skipped"`
	Blocks  []heldBlock `json:"blocks"`
}

// openScan opens the files of Request.Scan.
func (s *server) openScan(ctx context.Context, cfg pipeline.Config) (err error) {
	r, t := s.request, &s.table
	c := &scan{cfg: cfg, files: r.Scan.Files, limit: scanWindow, multiple: 1}
	if r.Keep == rows.KeepSource {
		c.limit, c.multiple = heldWindow, callRows
	}
	s.scan = c
	opts := rows.Options(cfg.Options)
	opts.Context = ctx
	if r.Scan.OnlyList {
		listing, err := shards.List(r.Path, opts)
		t.Listing = &listing
		return err
	}
	opts.Skipped = func(err error) {
		if r.Scan.Rows { // otherwise, the process that reads the rows will report it
			c.bad.Add(1)
			r.Warn("skipping a row: " + redact.Text(err.Error()))
		}
	}
	if c.stream, err = shards.OpenExact(r.Path, opts, r.Scan.Known); err != nil {
		return err
	}
	if c.stream.Head() != nil {
		if err := s.readLike(ctx, c.stream.Head()); err != nil {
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

// readLike prepares to encode rows that have the columns of a table.
func (s *server) readLike(ctx context.Context, t *shards.Table) (err error) {
	if s.rows, err = rows.Open(ctx, pipeline.Borrowed(t, s.request.Path), s.scan.cfg); err != nil {
		return err
	}
	s.rows.Keep = s.request.Keep
	s.pipeline = s.rows.Pipeline
	if err := s.setColumns(); err != nil {
		return err
	}
	s.describeWhole(ctx)
	return s.declare(ctx)
}

// nextRows returns the result of Call.Next: the size of a scanned in JSON as an int64, that JSON, and
// a payload of package rows unless all files are read. Its samples are file<<rowBits | row.
func (s *server) nextRows(ctx context.Context) ([]byte, error) {
	var result scanned
	var payload []byte
	w, err := s.scan.next(ctx)
	if err == nil {
		result.File = redact.Text(s.scan.stream.Path(s.scan.name()))
		payload, err = s.encodeWindow(ctx, w)
	}
	if fault.KindOf(err) == fault.BadOption {
		return nil, invalidRequest{err}
	}
	if err != nil && (w != nil || err != io.EOF) {
		return nil, err
	}
	result.Names = s.table.Names
	result.Bad = s.scan.bad.Load()
	text, err := json.Marshal(result)
	return append(append(encode(nil, int64(len(text))), text...), payload...), err
}

// encodeWindow returns the payload with the rows of a window of the current file, and closes the window,
// unless it is the first.
func (s *server) encodeWindow(ctx context.Context, w *shards.Window) ([]byte, error) {
	c := s.scan
	if s.rows == nil {
		c.first = w
		if err := s.readLike(ctx, w.Table); err != nil {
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
	for i := range b.Samples { // random crops depend on them
		b.Samples[i] = c.files[0]<<rowBits | (w.Spans[0].Row + i)
	}
	return s.rows.Encode(ctx, b, false, w.File)
}

// name returns the name of the current file.
func (c *scan) name() string { return c.stream.Files()[c.files[0]].Name }

// next returns the next window, or io.EOF. A window has rows of one file, so that its rows don't depend on
// which other files are read.
func (c *scan) next(ctx context.Context) (*shards.Window, error) {
	for ; len(c.files) > 0; c.files = c.files[1:] {
		if c.files[0] < 0 || c.files[0] >= len(c.stream.Files()) {
			return nil, fmt.Errorf("feed: internal error: file index %d is out of range for the stream's files", c.files[0])
		}
		if c.scanner == nil {
			c.scanner = c.stream.Scan(ctx, []string{c.name()}, 0, c.limit)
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

// close may be called on nil.
func (c *scan) close() {
	if c == nil || c.stream == nil {
		return
	}
	c.closeWindow()
	if c.first != nil {
		c.first.Close()
	}
	c.stream.Close()
}
