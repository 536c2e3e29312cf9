package writing

import (
	"bufio"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/shards"
)

// Once writes blocks to the new directory out, up to one that stands for no rows. It stores the
// same rows and columns as a Job. It keeps no log, so it is faster, and a kill leaves nothing.
func Once(ctx context.Context, out string, in *bufio.Reader, rowsPerShard int) error {
	temp, err := atomicdir.New(out)
	if err != nil {
		return err
	}
	t := rewritable{dir: filepath.Join(temp.Name, "0"), rowsPerShard: rowsPerShard}
	err = t.writeAll(ctx, in)
	if err == nil {
		err = moveUp(t.dir)
	}
	if err == nil {
		err = temp.Rename(out)
	}
	if err != nil {
		return errors.Join(err, temp.Remove())
	}
	return nil
}

// moveUp moves the files of a directory to its parent, and removes it.
func moveUp(dir string) error {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		err = errors.Join(err, os.Rename(filepath.Join(dir, f.Name()), filepath.Join(filepath.Dir(dir), f.Name())))
	}
	return errors.Join(err, os.Remove(dir))
}

// rewritable writes a table whose columns may become ragged or wider: only the last row tells.
type rewritable struct {
	dir          string
	rowsPerShard int
	rewrites     int
	columns      []Column // of w
	w            *shards.Writer
}

func (t *rewritable) writeAll(ctx context.Context, in *bufio.Reader) error {
	defer func() {
		if t.w != nil {
			t.w.Abort() // does nothing after Close
		}
	}()
	var all tally
	for {
		b, err := ReadBlock(in)
		if err != nil {
			return err
		}
		if b.Rows == 0 && t.w == nil {
			return refuse("the data has no rows: there is nothing to write")
		}
		if b.Rows == 0 {
			return t.w.Close()
		}
		if err := all.accept(b, 0); err != nil {
			return err
		}
		if err := t.setColumns(ctx, all.Columns); err != nil {
			return err
		}
		if err := writeFitted(t.w, b.Data, all.Columns); err != nil {
			return err
		}
	}
}

// setColumns sets the columns of the next rows. If they have changed, the rows written before are
// written again.
func (t *rewritable) setColumns(ctx context.Context, columns []Column) error {
	if t.w != nil && slices.EqualFunc(t.columns, columns, Column.Equal) {
		return nil
	}
	old, before := t.dir, t.w
	t.rewrites++
	t.dir = filepath.Join(filepath.Dir(old), strconv.Itoa(t.rewrites))
	t.columns = columns
	w, err := shards.Create(t.dir, writerConfig(t.rowsPerShard, columns))
	if err != nil {
		return err
	}
	t.w = w
	if before == nil {
		return nil
	}
	if err := before.Close(); err != nil {
		return err
	}
	if err := copyTable(ctx, w, old, columns); err != nil {
		return err
	}
	return os.RemoveAll(old)
}
