package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/writing"
	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/shards"
)

// newWrite returns the command that Python's shardfeed.write starts. It writes
// the blocks of rows on standard input to a directory of shards.
//
// The first line of the input is a JSON object with options for the writer. Then
// come blocks: see writing.Block. A block without rows ends the input. If the input ends
// earlier, because Python has died, the directory doesn't appear.
//
// If the first line has arrow, an Arrow IPC stream follows instead of blocks. If it has a
// job, writing.Job.Run reads the rest.
func newWrite() *cobra.Command {
	var rows int
	cmd := &cobra.Command{
		Use:    "write DIR",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := filepath.Abs(args[0])
			if err != nil {
				return err
			}
			return writeBlocks(cmd.Context(), bufio.NewReaderSize(cmd.InOrStdin(), 1<<20), cmd.OutOrStdout(), dir, rows)
		},
	}
	cmd.Flags().IntVar(&rows, "rows", 0, "rows in a shard (0 means about 128 MiB)")
	return cmd
}

// writeBlocks writes all blocks to a new directory.
func writeBlocks(ctx context.Context, in *bufio.Reader, answer io.Writer, dir string, rowsPerShard int) error {
	var options struct {
		Kinds map[string]string `json:"kinds"`
		Arrow *arrowRows        `json:"arrow"`
		Job   *writing.Job      `json:"job"`
	}
	if err := writing.ReadLine(in, &options); err != nil {
		return err
	}
	if job := options.Job; job != nil {
		job.RowsPerShard = rowsPerShard
		if a := options.Arrow; a != nil {
			job.Table = func(dir string) (int, error) { return a.End - a.First, writeArrow(ctx, in, *a, dir, rowsPerShard) }
		}
		err := job.Run(ctx, dir, in, answer)
		if _, refused := errors.AsType[writing.Refusal](err); refused {
			return usageError{err}
		}
		return err
	}
	if options.Arrow != nil {
		return writeArrow(ctx, in, *options.Arrow, dir, rowsPerShard)
	}
	temp, err := atomicdir.New(dir)
	if err != nil {
		return err
	}
	t := rewritable{dir: filepath.Join(temp.Name, "0"), cfg: shards.WriterConfig{RowsPerShard: rowsPerShard, Kinds: options.Kinds}}
	err = t.writeAll(ctx, in)
	if err == nil {
		err = moveUp(t.dir)
	}
	if err == nil {
		err = temp.Rename(dir)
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

// rewritable writes a table whose columns may become ragged: only the last row
// tells whether all have the same length.
type rewritable struct {
	dir    string
	cfg    shards.WriterConfig
	fields []writing.Column
	w      *shards.Writer
}

func (t *rewritable) writeAll(ctx context.Context, in *bufio.Reader) (err error) {
	defer func() {
		if t.w != nil {
			t.w.Abort() // does nothing after Close
		}
	}()
	for {
		b, err := writing.ReadBlock(in)
		if err != nil {
			return err
		}
		if b.Rows == 0 && t.w != nil {
			return t.w.Close()
		}
		if err := t.setFields(ctx, b.Columns); err != nil {
			return err
		}
		if err := t.w.Write(b.Data...); err != nil {
			return err
		}
	}
}

// setFields sets the columns of the next rows. If they have changed, some are
// ragged now, and the rows written before are written again.
func (t *rewritable) setFields(ctx context.Context, fields []writing.Column) error {
	if slices.EqualFunc(t.fields, fields, writing.Column.Equal) {
		return nil
	}
	old, before := t.dir, t.w
	t.dir, t.fields = old+"0", fields
	w, err := shards.Create(t.dir, t.cfg)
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
	if err := writing.Copy(ctx, w, old, fields); err != nil {
		return err
	}
	return os.RemoveAll(old)
}
