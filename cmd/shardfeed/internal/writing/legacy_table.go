package writing

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sort"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// add adds the counts in delta to t, and merges their legacy schemas. It returns an error if the schemas are
// incompatible.
func (t *totals) add(delta totals) (err error) {
	t.addCounts(delta)
	t.Columns, err = mergeSchemas(t.Columns, delta.Columns)
	return err
}

// legacyTable is a table being written in the legacy format. Any new batch may widen its schema.
type legacyTable struct {
	totals
	dir    string
	writer *storage.Writer // nil before the first row
	log    recoveryLog
}

// shardRows returns the value for shards.WriterConfig.RowsPerShard. Normally each table is a single shard, so there
// is no limit unless j.isSingleTable is set.
func (j Job) shardRows() int {
	if j.isSingleTable {
		return j.rowsPerShard
	}
	return math.MaxInt
}

// newLegacyWriter creates a legacy-format table with the given columns in dir, and returns its writer.
func (j Job) newLegacyWriter(dir string, columns []column) (*storage.Writer, error) {
	cfg := storage.WriterConfig{
		RowsPerShard: j.shardRows(),
		Kinds:        map[string]string{},
		Classes:      j.classNamesByColumn(columns),
		Meanings:     encodeMeanings(columns),
	}
	for _, c := range columns {
		if c.Kind == exactKind {
			cfg.Kinds[c.Name] = "string"
		} else if c.Kind != "" {
			cfg.Kinds[c.Name] = c.Kind
		}
	}
	return storage.Create(dir, cfg)
}

// receiveBatches reads legacy-format batches from Python and writes them, until an empty batch marks the end. Full
// shards are committed in the background, so that the Python workers do not wait for the disk.
func (p *part) receiveBatches(ctx context.Context) error {
	finishing, ctx := errgroup.WithContext(ctx)
	finishing.SetLimit(1)
	finish := func() {
		t, probe := p.rotateLegacyTable(), p.state.Probe
		finishing.Go(func() error { return p.finishLegacyTable(t, probe) })
	}
	for {
		b, err := readRowBatch(p.in)
		switch {
		case err != nil:
		case b.Probe != nil:
			err = p.setProbe(b.Probe)
		case ctx.Err() != nil:
			err = context.Cause(ctx)
		case !b.isEmpty():
			err = p.appendBatch(ctx, b, finish)
			if err == nil && !p.isTemporary && p.saves.isDue(progressInterval) {
				err = p.saveState()
			}
		default:
			if p.legacyTable.Rows > 0 {
				finish()
			}
			return finishing.Wait()
		}
		if err != nil {
			if p.state.Probe != nil {
				_ = p.saveState() // if this fails, an older probe is good enough
			}
			_ = finishing.Wait() // if the commit also fails, the table's recovery log remains
			return err
		}
	}
}

// appendBatch writes b to the current table and, if enabled, to its recovery log. It skips rows that an earlier
// attempt has stored. Whenever the table becomes full, it calls finish to commit it and start a new one.
func (p *part) appendBatch(ctx context.Context, b rowBatch, finish func()) error {
	stored, err := p.numAlreadyStored(b.sourceRows)
	if err != nil {
		return err
	}
	if stored > 0 {
		_, b = b.split(stored)
	}
	first := p.First + p.total.Used
	if err := p.total.add(b.totals()); err != nil {
		row := 0
		if c, ok := errors.AsType[typeConflictError](err); ok {
			row = b.firstNonNullRow(c.key)
		}
		return inputErrorf("row %d: %v", first+b.sourceRow(row), err)
	}
	for !b.isEmpty() {
		t := &p.legacyTable
		head, tail := b.split(sort.Search(b.Rows, func(n int) bool { return p.isTableFull(t.Rows+n, t.Bytes+b.prefixBytes(n)) }))
		err := p.writeBatch(ctx, head)
		if err == nil && p.savesPartialShards {
			err = t.log.append(filepath.Join(t.dir, logName), head)
		}
		if err != nil {
			return err
		}
		if p.isTableFull(t.Rows, t.Bytes) {
			finish()
		}
		b = tail
	}
	return nil
}

// writeBatch writes b to the current legacy table. If the schema has been widened since the last batch, it rewrites
// the table first.
func (p *part) writeBatch(ctx context.Context, b rowBatch) error {
	t := &p.legacyTable
	t.dir = p.committer.Dir(p.state.Tables)
	t.addCounts(b.totals())
	if b.Rows == 0 {
		return nil
	}
	var err error
	if t.writer == nil {
		t.writer, err = p.newLegacyWriter(filepath.Join(t.dir, tableName), p.total.Columns)
	} else if !slices.EqualFunc(t.Columns, p.total.Columns, column.equal) {
		err = p.rewriteLegacyTable(ctx)
	}
	if err != nil {
		return err
	}
	t.Columns = p.total.Columns
	return b.toRowSet().write(t.writer, t.Columns)
}

// rewriteLegacyTable rewrites the rows already in the current table with the widened schema, p.total.Columns.
func (p *part) rewriteLegacyTable(ctx context.Context) (err error) {
	t := &p.legacyTable
	dir, old := filepath.Join(t.dir, tableName), filepath.Join(t.dir, oldName)
	if err := t.writer.Close(); err != nil {
		return err
	}
	if err := atomicdir.Move(dir, old); err != nil {
		return err
	}
	t.writer, err = p.newLegacyWriter(dir, p.total.Columns)
	if err == nil {
		err = copyTable(ctx, t.writer, old, p.total.Columns)
	}
	return errors.Join(err, os.RemoveAll(old))
}

// rotateLegacyTable replaces the current table with an empty one, and returns the previous table.
func (p *part) rotateLegacyTable() legacyTable {
	t := p.legacyTable
	p.legacyTable = legacyTable{}
	p.state.Tables++
	return t
}

// finishLegacyTable closes t and commits it together with probe, the latest fingerprint of the transform's output.
func (p *part) finishLegacyTable(t legacyTable, probe json.RawMessage) error {
	if err := errors.Join(t.log.close(), t.writer.Close()); err != nil {
		return err
	}
	t.Columns = p.withClassNames(t.Columns)
	return p.committer.commit(t.dir, t.totals, probe)
}

// abort deletes the partially written table, but keeps its recovery log so that the write can be resumed.
func (t *legacyTable) abort() {
	_ = t.log.close() // the next run validates the log
	if t.writer != nil {
		_ = t.writer.Abort() // the next run removes any leftover files
	}
	_ = os.Remove(t.dir) // succeeds only if the directory is empty
}
