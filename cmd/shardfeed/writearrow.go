package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"syscall"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/shards"
)

// arrowRows says how many rows a stream has, and which of them to write.
type arrowRows struct{ Rows, First, End int }

// writeArrow writes rows of an Arrow IPC stream to a new directory.
// It saves the stream beside the directory and opens it, so it takes the same
// types as shards.Open. Data that can't be stored is a usageError.
func writeArrow(ctx context.Context, in io.Reader, a arrowRows, dir string, rowsPerShard int) (err error) {
	temp, err := atomicdir.New(dir)
	if err != nil {
		return err
	}
	defer closing(&err, temp.Remove)
	name := filepath.Join(temp.Name, "table.arrow")
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	size, err := io.Copy(file, in)
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	defer func() {
		if _, system := errors.AsType[syscall.Errno](err); err != nil && !system {
			err = usageError{reword(err, []string{name, "the table"})}
		}
	}()
	table, err := shards.Open(name, shards.Options{Context: ctx, Nulls: true, Cache: filepath.Join(temp.Name, "cache"), CacheSize: math.MaxInt64 / 2})
	if err != nil {
		return err
	}
	defer closing(&err, table.Close)
	if table.Len() != a.Rows {
		return fmt.Errorf("the input is incomplete: it has %d of %d rows", table.Len(), a.Rows)
	}
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: rowsPerShard})
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close

	most := int(min(max(1, 4<<20*int64(a.Rows)/size), 4096)) // rows in about 4 MiB
	for first := a.First; first < a.End; first += most {
		step := batch.Step{Samples: make([]int, min(most, a.End-first))}
		for i := range step.Samples {
			step.Samples[i] = first + i
		}
		if err := w.Copy(ctx, table, step); err != nil {
			return err
		}
	}
	return w.Close()
}
