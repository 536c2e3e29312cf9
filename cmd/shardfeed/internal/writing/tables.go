package writing

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/storage/write/output"
	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// listsAreTensors tells coltype.Fields to store equal-length lists as tensors, so that they can be read without
// padding.
const listsAreTensors = true

// saveInterval is the minimum time between checkpoints of the shard being written. If the process is killed, the rows
// received since the last checkpoint are lost.
const saveInterval = 200 * time.Millisecond

// A saveTimer spaces out repeated saves.
type saveTimer struct {
	began time.Time     // when the last save began
	cost  time.Duration // how long it took
}

// start records that a save begins. Call stop when it has ended.
func (t *saveTimer) start() (stop func()) {
	t.began = time.Now()
	return func() { t.cost = time.Since(t.began) }
}

// isDue reports whether interval has passed since the last save. Saves include the class names, which can be very
// large, so slow saves are limited to a tenth of the time.
func (t *saveTimer) isDue(interval time.Duration) bool {
	return time.Since(t.began) > max(interval, 10*t.cost)
}

// openTable is the single-shard table that is currently being written.
type openTable struct {
	totals
	dir    string        // the working directory that contains the table
	writer *typed.Writer // nil before the first row
	saves  saveTimer
}

func (t *openTable) path() string { return filepath.Join(t.dir, output.TableName) }

// receiveBlocks reads blocks of rows from Python and writes them, until an empty block marks the end. Full shards are
// committed in the background, so that the Python workers do not wait for the disk.
func (p *part) receiveBlocks(ctx context.Context) error {
	finishing, ctx := errgroup.WithContext(ctx)
	finishing.SetLimit(1)
	finish := func() {
		t, probe := p.current, p.state.Probe
		p.current = openTable{}
		p.state.Tables++
		finishing.Go(func() error { return p.finishTable(t, probe) })
	}
	for {
		isLast, err := p.receiveMessage(ctx, finish)
		if err != nil {
			if p.state.Probe != nil {
				_ = p.saveState() // if this fails, an older probe is good enough
			}
			_ = finishing.Wait() // if the commit also fails, the table's rows are recomputed on resume
			return err
		}
		if isLast {
			if p.current.Rows > 0 {
				finish()
			}
			return finishing.Wait()
		}
	}
}

// receiveMessage reads and processes one message from Python, and reports whether it marks the end of the input. It
// calls finish whenever the current shard is full. If the message is invalid or truncated, it saves the rows received
// so far before returning the error.
func (p *part) receiveMessage(ctx context.Context, finish func()) (isLast bool, err error) {
	b, probe, err := p.readMessage()
	if err == nil && b != nil {
		defer b.free()
		err = p.widenSchema(b)
	}
	switch {
	case err != nil:
		return false, errors.Join(err, p.checkpointTable())
	case probe != nil:
		return false, p.setProbe(probe)
	case ctx.Err() != nil:
		return false, context.Cause(ctx)
	case b.isEmpty():
		return true, nil
	}
	if err := p.appendBlock(ctx, b, finish); err != nil {
		return false, err
	}
	if !p.isTemporary && p.saves.isDue(progressInterval) {
		err = p.saveState()
	}
	if err == nil && p.current.saves.isDue(saveInterval) {
		err = p.checkpointTable()
	}
	return false, err
}

// readMessage reads the next message from Python, which is either a block of rows or a probe (a fingerprint of the
// transform's output). When it takes a block from p.blocks, it notifies Python, which limits the number of pending
// blocks.
func (p *part) readMessage() (b *block, probe json.RawMessage, err error) {
	var h header
	if err := readJSONLine(p.in, &h); err != nil || h.Probe != nil {
		return nil, h.Probe, err
	}
	if h.Held == 0 || p.blocks == nil {
		b, err = readBlock(h, p.in, Source{Declared: p.declared})
		return b, nil, err
	}
	_ = p.responses.Encode(map[string]bool{"taken": true}) // if Python has exited, a later read fails
	b, err = p.blocks.find(h.Held, true)
	return b, nil, err
}

// widenSchema widens the output's column types so that they can also represent the rows of b. If that is impossible,
// it returns an InputError that identifies the first incompatible row.
func (p *part) widenSchema(b *block) error {
	if b.Rows == 0 {
		return nil
	}
	before := p.total.Keys.Keys
	rowOf := func(row int) int { return p.First + p.total.Used + b.sourceRow(row) }
	blockKeys := keyNames(b.types)
	needsSameKeys := b.hasTupleRows && before != nil && b.types != nil
	if needsSameKeys && !slices.Equal(blockKeys, keyNames(before)) {
		return inputErrorf("row %d has columns %q, but earlier rows have %q; "+
			"all rows must have the same columns", rowOf(0), blockKeys, keyNames(before))
	}
	keys, err := coltype.WidenKeys(before, b.types)
	if err != nil || b.types == nil {
		row, err := b.values.FirstClash(before)
		return inputErrorf("row %d: %v", rowOf(row), err)
	}
	p.total.Keys.Keys = keys
	return nil
}

func keyNames(keys []coltype.Type) (names []string) {
	for _, key := range keys {
		names = append(names, key.Name)
	}
	return names
}

// appendBlock writes the rows of b, skipping any that an earlier attempt has stored. Whenever the current shard
// becomes full, it calls finish to commit it and start a new one.
func (p *part) appendBlock(ctx context.Context, b *block, finish func()) error {
	first, err := p.numAlreadyStored(b.sourceRows)
	if err != nil {
		return err
	}
	rest := b.sourceRows
	if first > 0 {
		_, rest = rest.splitAt(first)
	}
	for !rest.isEmpty() {
		t := &p.current
		n, bytes := 0, 0
		for ; n < rest.Rows && !p.isTableFull(t.Rows+n, t.Bytes+bytes); n++ {
			bytes += b.values.RowBytes(first + n)
		}
		t.dir = p.committer.Dir(p.state.Tables)
		if err := p.writeRows(ctx, b.values, first, first+n); err != nil {
			return err
		}
		var head sourceRows
		head, rest = rest.splitAt(n)
		added := head.counts()
		added.Bytes = bytes
		t.addCounts(added)
		p.total.addCounts(added)
		first += n
		if p.isTableFull(t.Rows, t.Bytes) {
			finish()
		}
	}
	return nil
}

// writeRows writes rows [first, end) to the current shard, widening the shard's schema first if necessary.
func (p *part) writeRows(ctx context.Context, rows typed.Rows, first, end int) error {
	if first == end {
		return nil
	}
	if err := p.current.ensureSchema(ctx, p.total.Keys); err != nil {
		return err
	}
	return p.current.writer.Write(rows, first, end)
}

// ensureSchema prepares t.writer for the column types in keys, by creating the writer or widening its schema.
func (t *openTable) ensureSchema(ctx context.Context, keys output.Keys) (err error) {
	t.Keys = keys
	fields := coltype.Fields(keys.Keys, listsAreTensors)
	if t.writer == nil {
		t.writer, err = typed.Create(t.path(), typed.Config{Keys: fields})
	} else {
		t.writer, err = t.writer.Widen(ctx, fields)
	}
	return err
}

// checkpointTable saves the rows in the unfinished shard, so that a later attempt can resume after them. It does
// nothing unless p.savesPartialShards is set.
func (p *part) checkpointTable() error {
	t := &p.current
	if !p.savesPartialShards || t.dir == "" {
		return nil
	}
	defer t.saves.start()()
	note, err := stablejson.Marshal(t.totals)
	if err != nil {
		return err
	}
	return typed.Save(t.path(), t.writer, note)
}

// finishTable closes t and commits it together with probe, the latest fingerprint of the transform's output.
func (p *part) finishTable(t openTable, probe json.RawMessage) error {
	if err := t.writer.Close(); err != nil {
		return err
	}
	if err := p.committer.commit(t.dir, t.totals, probe); err != nil || !p.savesPartialShards {
		return err
	}
	return typed.Forget(t.path())
}

// suspend stops writing an unfinished table. It keeps the checkpointed rows for resuming, and discards the rest.
func (t *openTable) suspend() {
	if t.writer != nil {
		_ = t.writer.Suspend() // the next attempt removes any leftover files
	}
	if t.dir != "" {
		_ = os.Remove(t.dir) // succeeds only if the directory is empty
	}
}

// restore loads the progress saved by earlier attempts, so that writing resumes where they stopped.
func (p *part) restore(ctx context.Context, recorded output.Part) (err error) {
	p.state, p.committer.committed, err = decodePartState(p.newState(), recorded)
	p.committer.numTables = p.state.Tables
	switch {
	case err != nil || p.state.Done:
		return err
	case p.committer.isObjectStore:
		p.total = p.committer.committed
		return nil
	}
	for _, text := range recorded.Segments {
		var t totals
		if err := unmarshalSaved(recorded.Name, text, &t); err != nil {
			return err
		}
		p.total.addCounts(t)
		p.total.Keys = t.Keys
	}
	return p.restoreTable(ctx)
}

// restoreTable reopens the first uncommitted shard from its last checkpoint, if it has one, and deletes all later
// shards.
func (p *part) restoreTable(ctx context.Context) error {
	t := openTable{dir: p.committer.Dir(p.state.Tables)}
	saved, err := typed.Restore(t.path())
	if err != nil {
		return err
	}
	if saved == nil || json.Unmarshal(saved.Note, &t.totals) != nil {
		return p.committer.Truncate(p.state.Tables)
	}
	if err := errors.Join(p.committer.Truncate(p.state.Tables+1), os.RemoveAll(t.path())); err != nil {
		return err
	}
	p.current = t
	p.total.addCounts(t.totals)
	if t.Rows == 0 {
		return nil
	}
	p.total.Keys = t.Keys
	if err := p.current.ensureSchema(ctx, t.Keys); err != nil {
		return err
	}
	return saved.CopyTo(ctx, p.current.writer)
}
