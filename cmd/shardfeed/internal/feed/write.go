package feed

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/writing"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/typed"
	"github.com/shardfeed/shardfeed/shards/upload"
)

// If the source of shardfeed.write is files, the process that reads them also writes the shards. The values
// that a transform doesn't change then never leave it.
//
// A worker asks for the payload of some rows, and the process holds those rows for the worker's socket. The
// worker answers with Call.Put: a block that has the values which the transform has made, and refers to the held
// rows for all others. It passes the block's number on to the program that has called write. That sends the
// numbers in order to writing.Write, on the socket of Call.Write.
//
// Rows of counted files come by their numbers, with Call.Rows. Uncounted files are read in sequence, so the
// calling program advances through them (writescan.go), and gives each worker the number of some held rows.

// writeState is the part of a server that a write needs.
type writeState struct {
	declared []coltype.Type // of the server's own rows
	blocks   writing.Held

	mu      sync.Mutex
	scan    *server // of the last Call.Scan, or nil
	last    int64
	scanned map[int64]heldSource // by the number that Call.Advance has given them
	sockets []caller             // of the calls of writing.Write
	running sync.WaitGroup       // counts these
}

// heldSource is some rows of a source, with its types. The zero heldSource has none.
type heldSource struct {
	rows     *rows.Held
	declared []coltype.Type
	number   int64 // if Call.Advance has held them
	hasBlock bool  // whether Call.Put has come for them
}

// declare finds the types that the source of a write declares.
func (s *server) declare(ctx context.Context) (err error) {
	r := s.request
	if r.Keep != rows.KeepSource {
		return nil
	}
	if s.table.Declared = r.Declared; r.Declared != nil {
		return json.Unmarshal(r.Declared, &s.writes.declared)
	}
	columns := s.rows.KeyColumns()
	s.writes.declared = shards.Declare(columns, s.table.Classes, r.declaredInFiles(ctx, shards.Options{})...)
	for i, c := range columns {
		if c.Kind == "value" || c.Kind == "json" {
			s.writes.declared[i].Facts |= coltype.Mixed
		}
		if table := s.rows.Table(); table != nil && slices.Contains(table.PandasIndex(), c.Name) {
			s.writes.declared[i].Facts |= coltype.Index
		}
	}
	s.table.Declared, err = json.Marshal(s.writes.declared)
	return err
}

// declaredInFiles returns a function for each path of a request. outer has the options around it.
func (r Request) declaredInFiles(ctx context.Context, outer shards.Options) (all []func() []coltype.Type) {
	opts := r.Options
	opts.Context = ctx
	if opts.Columns == nil {
		opts.Columns = outer.Columns
	}
	if r.Operation == nil {
		return append(all, func() []coltype.Type { return shards.DeclaredInFiles(r.Path, opts) })
	}
	for _, source := range r.Operation.Of {
		all = append(all, source.declaredInFiles(ctx, opts)...)
	}
	return all
}

// callOfWrite returns the result of a call, or false if that isn't one of a write.
func (s *server) callOfWrite(ctx context.Context, c caller, call Call) (result []byte, is bool, err error) {
	var answer any
	switch w := &s.writes; {
	case call.Rows != nil && s.rows != nil && s.rows.Keep == rows.KeepSource:
		held, err := s.rows.Hold(ctx, *call.Rows)
		if err != nil {
			return nil, true, err
		}
		result, err = w.replace(ctx, c.source, heldSource{rows: held, declared: w.declared})
		return result, true, err
	case call.Held != 0:
		w.mu.Lock()
		source, found := w.scanned[call.Held]
		w.mu.Unlock()
		if !found {
			return nil, true, fmt.Errorf("feed: internal error: Python requested a buffer of rows with unknown ID %d", call.Held)
		}
		result, err = w.replace(ctx, c.source, source)
		return result, true, err
	case call.HeldFiles && c.source.rows != nil:
		return c.source.rows.Files(), true, nil
	case call.Put != 0:
		answer, err = w.put(c, call.Put)
	case call.Digest != nil:
		answer, err = w.blocks.Digest(call.Digest.Block, call.Digest.Drop)
	case call.Scan != nil:
		answer, err = s.beginScan(ctx, call.Scan)
	case call.Advance != nil:
		answer, err = w.advance(ctx, *call.Advance)
	default:
		return nil, false, nil
	}
	if err == nil {
		result, err = json.Marshal(answer)
	}
	return result, true, err
}

// replace gives a socket other rows, and returns their payload. It releases the earlier ones.
func (w *writeState) replace(ctx context.Context, h *heldSource, other heldSource) ([]byte, error) {
	if h.rows != nil && h.rows != other.rows {
		w.forget(h.number)
		h.rows.Release()
	}
	*h = other
	return h.rows.Payload(ctx)
}

func (w *writeState) forget(number int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.scanned, number)
}

// put reads a block of this size from a socket, and returns its number.
func (w *writeState) put(c caller, size int64) (int64, error) {
	held := *c.source
	c.source.hasBlock = true
	w.forget(held.number)

	message := io.LimitReader(io.MultiReader(c.calls.Buffered(), c.socket), size)
	defer func() {
		_, _ = io.Copy(io.Discard, message)   // after an error
		*c.calls = *json.NewDecoder(c.socket) // without the bytes that the old one has read ahead
	}()
	if held.rows == nil || held.hasBlock {
		return 0, errors.New("feed: internal error: Python sent transformed rows twice, or before reading the input rows")
	}
	held.rows.Retain() // the socket may still ask for their files
	source := writing.Source{Rows: held.rows.Len(), Declared: held.declared, Release: held.rows.Release}
	source.Column = func(key string) (typed.Column, bool, error) {
		return held.rows.Column(key, coltype.Find(held.declared, key, 0))
	}
	return w.blocks.Put(message, source)
}

// ended is the last answer on the socket of a write.
type ended struct {
	Error     string `json:"error"`     // "" after a success
	Exception string `json:"exception"` // see writing.Exception
}

// serveWrite runs a write on a socket, and closes that.
func (s *server) serveWrite(ctx context.Context, c caller, to Writing) {
	w := &s.writes
	w.mu.Lock()
	w.sockets = append(w.sockets, c)
	w.running.Add(1)
	w.mu.Unlock()
	defer w.running.Done()
	defer c.socket.Close()

	c.send(resultAnswer)
	warn := func(message string) {
		fmt.Fprintln(os.Stderr, "shardfeed.write:", printable.Text(redact.Text(message)))
	}
	ctx = upload.WithSession(context.WithoutCancel(ctx), warn) // the end of its input stops it, after it has saved its rows
	var result ended
	if err := writing.Write(ctx, to.Out, to.RowsPerShard, c.socket, c.socket, &w.blocks); err != nil {
		result = ended{printable.Text(redact.Text(cmp.Or(err.Error(), "the write failed"))), writing.Exception(err)}
	}
	_ = json.NewEncoder(c.socket).Encode(map[string]ended{"ended": result}) // Python may have gone
	_ = c.socket.CloseWrite()
	_, _ = io.Copy(io.Discard, c.socket) // closing it with unread input would take the answer from Python
}

// end ends the input of all writes, and waits until they have saved their rows.
func (w *writeState) end() {
	w.mu.Lock()
	sockets := slices.Clone(w.sockets)
	w.mu.Unlock()
	for _, c := range sockets {
		_ = c.socket.CloseRead() // it may be closed already
	}
	w.running.Wait()
}
