package writing

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sort"
	"strconv"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/shards"
)

// shardBytes is the size of the values in a full shard. Tests change it.
var shardBytes = 128 << 20

// tally describes some blocks. That of a finished shard is its shard.json.
type tally struct {
	Rows    int      `json:"rows"`
	Used    int      `json:"used"` // rows of the source
	Bytes   int      `json:"bytes"`
	Columns []Column `json:"columns"`
}

func (t *tally) add(more tally) (err error) {
	t.Rows, t.Used, t.Bytes = t.Rows+more.Rows, t.Used+more.Used, t.Bytes+more.Bytes
	t.Columns, err = merge(t.Columns, more.Columns)
	return err
}

func (t *tally) addBlock(b Block) error {
	return t.add(tally{b.Rows, b.used(), b.bytes(b.Rows), b.Columns})
}

// accept is addBlock for new rows, which may be refused. The tally begins at row first of the source.
func (t *tally) accept(b Block, first int) error {
	row := first + t.Used + b.sourceRow(0)
	if err := t.addBlock(b); err != nil {
		return refuse("row %d: %v", row, err)
	}
	return nil
}

func (p *part) shardDir(part, shard int) string {
	return filepath.Join(p.partDir(part), strconv.Itoa(shard))
}

// full reports whether a shard of this size takes no more rows. Block boundaries don't matter,
// so a resumed run has the same shards.
func (j Job) full(rows, bytes int) bool {
	if j.RowsPerShard > 0 {
		return rows >= j.RowsPerShard
	}
	return bytes >= shardBytes
}

// restore finds what earlier runs have written, and removes what comes after a damaged block.
func (p *part) restore(ctx context.Context) error {
	for ; ; p.state.Shards++ {
		dir := p.shardDir(p.Part, p.state.Shards)
		var t tally
		err := readJSON(filepath.Join(dir, shardName), &t)
		if errors.Is(err, fs.ErrNotExist) {
			var end int64
			if end, err = replay(filepath.Join(dir, logName), t.addBlock); errors.Is(err, fs.ErrNotExist) {
				return p.removeShards(p.state.Shards)
			} else if err == nil && !p.full(t.Rows, t.Bytes) {
				p.open = t
				return errors.Join(p.all.add(t), os.Truncate(filepath.Join(dir, logName), end), p.removeShards(p.state.Shards+1))
			} else if err == nil {
				err = p.seal(ctx, dir, t)
			}
		}
		if err := errors.Join(err, p.all.add(t)); err != nil {
			return err
		}
	}
}

// removeShards removes the part's shards from first on.
func (p *part) removeShards(first int) error {
	entries, err := os.ReadDir(p.partDir(p.Part))
	for _, e := range entries {
		if shard, other := strconv.Atoi(e.Name()); other == nil && shard >= first {
			err = errors.Join(err, os.RemoveAll(p.shardDir(p.Part, shard)))
		}
	}
	return err
}

// receive writes blocks until one stands for no rows. A full shard is sealed while the next
// one arrives, so that Python's workers don't wait for the disk.
func (p *part) receive(ctx context.Context, in *bufio.Reader) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	sealing, ctx := errgroup.WithContext(ctx)
	sealing.SetLimit(1)
	next := func() error {
		dir, t := p.shardDir(p.Part, p.state.Shards), p.open
		t.Columns = p.all.Columns
		if err := p.closeLog(); err != nil {
			return err
		}
		sealing.Go(func() error { return p.seal(ctx, dir, t) })
		p.state.Shards, p.open = p.state.Shards+1, tally{}
		return nil
	}
	for err == nil {
		var b Block
		if b, err = ReadBlock(in); err == nil && b.Probe != nil {
			err = p.setProbe(b.Probe)
		} else if err != nil || b.used() == 0 {
			break
		} else if err = context.Cause(ctx); err == nil {
			err = p.append(b, next)
		}
	}
	if err == nil && p.open.Rows > 0 {
		err = next()
	}
	if err = errors.Join(err, p.closeLog()); err != nil {
		if p.state.Probe != nil {
			_ = p.save() // an older probe would do
		}
		cancel(err)
		_ = sealing.Wait() // its log stays
		return err
	}
	return sealing.Wait()
}

// append logs a block, and calls next whenever a shard is full.
func (p *part) append(b Block, next func() error) error {
	if err := p.all.accept(b, p.First); err != nil {
		return err
	}
	for b.used() > 0 {
		head, tail := b.cut(sort.Search(b.Rows, func(n int) bool { return p.full(p.open.Rows+n, p.open.Bytes+b.bytes(n)) }))
		if err := errors.Join(p.open.addBlock(head), p.writeLog(head)); err != nil {
			return err
		}
		if b = tail; p.full(p.open.Rows, p.open.Bytes) {
			if err := next(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *part) writeLog(b Block) (err error) {
	if p.log == nil {
		dir := p.shardDir(p.Part, p.state.Shards)
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return err
		}
		if p.log, err = os.OpenFile(filepath.Join(dir, logName), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666); err != nil {
			return err
		}
	}
	if p.record, err = logRecord(p.record, b); err == nil {
		_, err = p.log.Write(p.record)
	}
	return err
}

func (p *part) closeLog() (err error) {
	if p.log != nil {
		err, p.log = p.log.Close(), nil
	}
	return err
}

// seal replaces the log in dir by a table of one shard.
func (j Job) seal(ctx context.Context, dir string, t tally) error {
	log, table := filepath.Join(dir, logName), filepath.Join(dir, tableName)
	if err := os.RemoveAll(table); err != nil { // left by a killed run
		return err
	}
	err := j.writeTable(table, t.Rows, t.Columns, func(w *shards.Writer) error {
		rows := 0
		_, err := replay(log, func(b Block) error {
			if rows += b.Rows; b.Rows == 0 || ctx.Err() != nil {
				return context.Cause(ctx)
			}
			return writeFitted(w, b.Data, t.Columns)
		})
		if err == nil && rows != t.Rows {
			err = fmt.Errorf("%s is damaged after %d of %d rows: check the disk, and write again", log, rows, t.Rows)
		}
		return err
	})
	if err == nil {
		err = writeJSON(filepath.Join(dir, shardName), dir, t)
	}
	if err != nil {
		return err
	}
	return os.Remove(log)
}

// writeTable creates a table of one shard.
func (j Job) writeTable(dir string, rows int, columns []Column, fill func(*shards.Writer) error) error {
	cfg := writerConfig(rows, columns)
	cfg.Classes = j.Classes
	w, err := shards.Create(dir, cfg)
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close
	if err := fill(w); err != nil {
		return err
	}
	return w.Close()
}
