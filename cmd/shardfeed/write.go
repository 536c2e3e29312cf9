package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/shards"
)

// newWrite returns the command that Python's shardfeed.write starts. It writes
// the blocks of rows on standard input to a directory of shards.
//
// The first line of the input is a JSON object with options for the writer. Then
// come blocks: a line with a JSON object, which is a blockHeader, and the data of
// its columns. A block without rows ends the input. If the input ends earlier,
// because Python has died, the directory doesn't appear.
//
// If the first line has arrow_rows, an Arrow IPC stream with that many rows follows
// instead of blocks.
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
			return writeBlocks(cmd.Context(), bufio.NewReaderSize(cmd.InOrStdin(), 1<<20), dir, rows)
		},
	}
	cmd.Flags().IntVar(&rows, "rows", 0, "rows in a shard (0 means about 128 MiB)")
	return cmd
}

// blockHeader describes a block. In a ragged column, the offsets come before the
// values, as in a batch.Column.
type blockHeader struct {
	Rows    int           `json:"rows"`
	Columns []batch.Field `json:"columns"`
}

// writeBlocks writes all blocks to a new directory.
func writeBlocks(ctx context.Context, in *bufio.Reader, dir string, rowsPerShard int) error {
	var options struct {
		Kinds     map[string]string `json:"kinds"`
		ArrowRows int               `json:"arrow_rows"`
	}
	if err := readLine(in, &options); err != nil {
		return err
	}
	if options.ArrowRows > 0 {
		return writeArrow(ctx, in, options.ArrowRows, dir, rowsPerShard)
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

func readLine(in *bufio.Reader, v any) error {
	line, err := in.ReadBytes('\n')
	if err != nil {
		return fmt.Errorf("the input is incomplete: %w", err)
	}
	return json.Unmarshal(line, v)
}

// rewritable writes a table whose columns may become ragged: only the last row
// tells whether all have the same length.
type rewritable struct {
	dir    string
	cfg    shards.WriterConfig
	fields []batch.Field
	w      *shards.Writer
}

func (t *rewritable) writeAll(ctx context.Context, in *bufio.Reader) (err error) {
	defer func() {
		if t.w != nil {
			t.w.Abort() // does nothing after Close
		}
	}()
	for {
		var b blockHeader
		if err := readLine(in, &b); err != nil {
			return err
		}
		if b.Rows == 0 && t.w != nil {
			return t.w.Close()
		}
		columns, err := readColumns(in, b)
		if err != nil {
			return err
		}
		if err := t.setFields(ctx, b.Columns); err != nil {
			return err
		}
		if err := t.w.Write(columns...); err != nil {
			return err
		}
	}
}

// readColumns reads the data of a block.
func readColumns(in io.Reader, b blockHeader) ([]batch.Column, error) {
	var columns []batch.Column
	for _, f := range b.Columns {
		c := batch.Column{Field: f, Rows: b.Rows}
		size := b.Rows * f.RowBytes()
		if f.Ragged() {
			c.Offsets = make([]int32, b.Rows+1)
			if err := binary.Read(in, binary.NativeEndian, c.Offsets); err != nil {
				return nil, fmt.Errorf("the input is incomplete: %w", err)
			}
			size = int(c.Offsets[b.Rows]) * f.Item().RowBytes()
		}
		if size < 0 || size > math.MaxInt32 {
			return nil, fmt.Errorf("column %s has %d bytes in a block of %d rows: rows can have 1 GiB", f.Name, size, b.Rows)
		}
		c.Data = make([]byte, size)
		if _, err := io.ReadFull(in, c.Data); err != nil {
			return nil, fmt.Errorf("the input is incomplete: %w", err)
		}
		columns = append(columns, c)
	}
	return columns, nil
}

// setFields sets the columns of the next rows. If they have changed, some are
// ragged now, and the rows written before are written again.
func (t *rewritable) setFields(ctx context.Context, fields []batch.Field) error {
	if slices.EqualFunc(t.fields, fields, batch.Field.Equal) {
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
	if err := copyRagged(ctx, w, old, fields); err != nil {
		return err
	}
	return os.RemoveAll(old)
}

// copyRagged writes the rows of a table to w, whose columns are the fields.
func copyRagged(ctx context.Context, w *shards.Writer, dir string, fields []batch.Field) error {
	table, err := shards.Open(dir, shards.Options{})
	if err != nil {
		return err
	}
	defer table.Close()
	const rows = 64
	for first := 0; first < table.Len(); first += rows {
		b, err := readRows(ctx, table, first, min(rows, table.Len()-first))
		if err != nil {
			return err
		}
		var columns []batch.Column
		for i, f := range fields {
			columns = append(columns, ragged(b.Layout.At(b.Slab, i), f))
		}
		err = w.Write(columns...)
		b.Release()
		if err != nil {
			return err
		}
	}
	return nil
}

// ragged returns the column as field f, which may be ragged.
func ragged(c batch.Column, f batch.Field) batch.Column {
	if f.Ragged() && !c.Ragged() {
		c.Offsets = make([]int32, c.Rows+1)
		for i := range c.Offsets {
			c.Offsets[i] = int32(i * c.Shape[0])
		}
	}
	c.Field = f
	return c
}
