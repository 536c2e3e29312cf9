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
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// When shardfeed.write reads from files, the reader process also writes the shards, so Python never has to send back
// the values that a transform leaves unchanged.
//
// A worker requests a group of rows, and the reader process keeps them in memory ("holds" them) for that worker's
// socket. The worker then sends Call.Put with a block, which contains the values that the transform created, and
// refers to the held rows for the rest. The worker passes the block's ID to the Python process that called write.
// That process sends the IDs, in order, to writing.Write over the Call.Write socket.
//
// If the rows have been counted, workers request them by index with Call.Rows. Otherwise, the files must be read
// sequentially, so the calling process drives a scan (writescan.go), and gives each worker the ID of a group of held
// rows.

// writeState is the server state used by shardfeed.write.
type writeState struct {
	declared []coltype.Type // column types from the source dataset's schema
	blocks   writing.BlockStore

	mu          sync.Mutex
	scan        *server // reads the files of the most recent Call.Scan; may be nil
	lastID      int64
	pendingRows map[int64]heldSource // rows read by Call.Advance and not yet transformed, keyed by ID
	sockets     []callConn           // the connections on which writing.Write has been started
	running     sync.WaitGroup       // tracks the writing.Write calls in progress
}

// heldSource is a group of source rows and their column types, kept in memory while a Python worker transforms them.
// The zero value holds no rows.
type heldSource struct {
	rows     *rows.Held
	declared []coltype.Type
	id       int64 // key in writeState.pendingRows, or 0 if the rows were not read by Call.Advance
	hasBlock bool  // whether the worker has returned the transformed rows with Call.Put
}

// loadDeclaredTypes determines the column types in the source dataset's schema, and stores them in s.writes and
// s.table. It does nothing unless the dataset is being read for shardfeed.write.
func (s *server) loadDeclaredTypes(ctx context.Context) (err error) {
	r := s.request
	if r.Keep != rows.KeepSource {
		return nil
	}
	s.table.Declared = r.Declared
	if r.Declared != nil {
		return json.Unmarshal(r.Declared, &s.writes.declared)
	}
	columns := s.rows.KeyColumns()
	s.writes.declared = write.Declare(columns, s.table.Classes, r.schemaLoaders(ctx, storage.Options{})...)
	for i, c := range columns {
		if c.Kind == "value" || c.Kind == "json" {
			s.writes.declared[i].Facts |= coltype.Mixed
		}
		table := s.rows.Table()
		if table != nil {
			s.writes.declared[i].Hash = table.Traits().Encodings[c.Name].Hash()
		}
		if table != nil && slices.Contains(table.PandasIndex(), c.Name) {
			s.writes.declared[i].Facts |= coltype.Index
		}
	}
	s.table.Declared, err = json.Marshal(s.writes.declared)
	return err
}

// schemaLoaders returns one function per dataset path in r, which reads the column types from the files at that path.
// outer holds the options of the enclosing request, which supply the default column selection.
func (r Request) schemaLoaders(ctx context.Context, outer storage.Options) (all []func() []coltype.Type) {
	opts := r.Options
	opts.Context = ctx
	if opts.Columns == nil {
		opts.Columns = outer.Columns
	}
	if r.Operation == nil {
		return append(all, func() []coltype.Type { return write.DeclaredInFiles(r.Path, opts) })
	}
	for _, source := range r.Operation.Of {
		all = append(all, source.schemaLoaders(ctx, opts)...)
	}
	return all
}

// dispatchWriteCall executes call if it is one of the calls specific to shardfeed.write, and returns the encoded
// result. For any other call, handled is false.
func (s *server) dispatchWriteCall(ctx context.Context, c callConn, call Call) (result []byte, handled bool, err error) {
	var answer any
	switch w := &s.writes; {
	case call.Rows != nil && s.rows != nil && s.rows.Keep == rows.KeepSource:
		held, err := s.rows.Hold(ctx, *call.Rows)
		if err != nil {
			return nil, true, err
		}
		result, err = w.replaceHeldRows(ctx, c.source, heldSource{rows: held, declared: w.declared})
		return result, true, err
	case call.Held != 0:
		w.mu.Lock()
		source, found := w.pendingRows[call.Held]
		w.mu.Unlock()
		if !found {
			return nil, true, fmt.Errorf("feed: internal error: Python requested a buffer of rows with unknown ID %d", call.Held)
		}
		result, err = w.replaceHeldRows(ctx, c.source, source)
		return result, true, err
	case call.HeldFiles && c.source.rows != nil:
		return c.source.rows.Files(), true, nil
	case call.Put != 0:
		answer, err = w.putBlock(c, call.Put)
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

// replaceHeldRows releases the rows in *current and replaces them with next. It returns the new rows encoded for
// Python.
func (w *writeState) replaceHeldRows(ctx context.Context, current *heldSource, next heldSource) ([]byte, error) {
	if current.rows != nil && current.rows != next.rows {
		w.removePendingRows(current.id)
		current.rows.Release()
	}
	*current = next
	return current.rows.Payload(ctx)
}

func (w *writeState) removePendingRows(id int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.pendingRows, id)
}

// putBlock handles Call.Put. It reads size bytes of transformed rows from c, stores them as a block until they are
// written, and returns the block's ID.
func (w *writeState) putBlock(c callConn, size int64) (int64, error) {
	held := *c.source
	c.source.hasBlock = true
	w.removePendingRows(held.id)

	message := io.LimitReader(io.MultiReader(c.decoder.Buffered(), c.socket), size)
	defer func() {
		_, _ = io.Copy(io.Discard, message)     // skip any bytes left unread after an error
		*c.decoder = *json.NewDecoder(c.socket) // drop the bytes that the old decoder has buffered
	}()
	if held.rows == nil || held.hasBlock {
		return 0, errors.New("feed: internal error: Python sent transformed rows twice, or before reading the input rows")
	}
	held.rows.Retain() // c keeps its reference, since the worker may still send Call.HeldFiles
	source := writing.Source{Rows: held.rows.Len(), Declared: held.declared, Release: held.rows.Release}
	source.Column = func(key string) (typed.Column, bool, error) {
		return held.rows.Column(key, coltype.Find(held.declared, key, 0))
	}
	return w.blocks.Put(message, source)
}

// writeResult is the final message of a write, which tells Python whether it succeeded.
type writeResult struct {
	Error     string `json:"error"`     // error message, or "" on success
	Exception string `json:"exception"` // Python exception type; see writing.ExceptionName
}

// serveWrite runs writing.Write on the data that Python sends over c. It then reports the outcome and closes the
// socket.
func (s *server) serveWrite(ctx context.Context, c callConn, args Writing) {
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
	// not cancelable: the write saves its rows and stops when its input ends
	ctx = context.WithoutCancel(ctx)
	var result writeResult
	if err := writing.Write(ctx, upload.NewSession(warn), args.Out, args.RowsPerShard, c.socket, c.socket, &w.blocks); err != nil {
		result = writeResult{printable.Text(redact.Text(cmp.Or(err.Error(), "the write failed"))), writing.ExceptionName(err)}
	}
	_ = json.NewEncoder(c.socket).Encode(map[string]writeResult{"ended": result}) // Python may have exited
	_ = c.socket.CloseWrite()
	_, _ = io.Copy(io.Discard, c.socket) // closing with unread input could make Python lose the result
}

// shutdown closes the input of every write in progress, and waits for the writes to save the rows received so far.
func (w *writeState) shutdown() {
	w.mu.Lock()
	sockets := slices.Clone(w.sockets)
	w.mu.Unlock()
	for _, c := range sockets {
		_ = c.socket.CloseRead() // it may be closed already
	}
	w.running.Wait()
}
