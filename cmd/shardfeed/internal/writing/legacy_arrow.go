package writing

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// Arrow input consists of one or more messages in the Arrow IPC stream format, each of which becomes a table. If the
// job has a single table, one message contains all of the part's rows. Otherwise, there is one message per shard.
//
// A message is split into frames, each with an 8-byte length prefix, and is terminated by an empty frame. A JSON line
// with its arrowRows follows. A message that consists only of an empty frame ends the input.

// arrowRows gives the row count of an Arrow message, and the index of the first row to write. Earlier rows are
// included only so that all messages have the same column types.
type arrowRows struct{ Rows, First int }

// receiveArrow reads Arrow IPC streams from Python until the input ends, and commits each one as a separate table.
func (p *part) receiveArrow(ctx context.Context) error {
	for {
		dir := p.committer.Dir(p.state.Tables)
		rows, err := p.receiveArrowTable(ctx, dir)
		if err != nil || rows == 0 {
			return errors.Join(err, os.RemoveAll(dir))
		}
		p.total.Rows += rows
		p.total.Used += rows
		p.state.Tables++
		if err := p.committer.commit(dir, totals{Rows: rows, Used: rows}, nil); err != nil {
			return err
		}
	}
}

// receiveArrowTable reads the next Arrow IPC stream from Python, writes it as a table under dir, and returns the
// number of rows written. It goes through a temporary file, so that it supports the same types as shards.Open.
func (p *part) receiveArrowTable(ctx context.Context, dir string) (rows int, err error) {
	input := filepath.Join(dir, "input")
	if err := os.MkdirAll(input, 0o777); err != nil {
		return 0, err
	}
	name := filepath.Join(input, "table.arrow")
	size, err := saveFrames(name, p.in)
	if err != nil || size == 0 {
		return 0, err
	}
	var a arrowRows
	if err := readJSONLine(p.in, &a); err != nil {
		return 0, err
	}
	if err := p.copyArrow(ctx, name, size, a, filepath.Join(dir, tableName)); err != nil {
		return 0, err
	}
	return a.Rows - a.First, os.RemoveAll(input)
}

// saveFrames copies the contents of length-prefixed frames to the named file, until it reads an empty frame. It
// returns the number of bytes written.
func saveFrames(name string, in io.Reader) (size int64, err error) {
	file, err := os.Create(name)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	out := bufio.NewWriterSize(struct{ io.Writer }{file}, 1<<20) // hides ReadFrom, which would bypass the buffer
	for {
		var frame int64
		if err := binary.Read(in, binary.LittleEndian, &frame); err != nil {
			return 0, fmt.Errorf("%w: %w", errIncomplete, err)
		}
		if frame == 0 {
			return size, out.Flush()
		}
		_, err := io.CopyN(out, in, frame)
		if errors.Is(err, io.EOF) {
			return 0, fmt.Errorf("%w: %w", errIncomplete, err)
		}
		if err != nil {
			return 0, err
		}
		size += frame
	}
}

// copyArrow copies rows [a.First, a.Rows) of the named Arrow file to a new table in dir. size is the file's size in
// bytes.
func (j Job) copyArrow(ctx context.Context, name string, size int64, a arrowRows, dir string) (err error) {
	defer func() {
		if _, system := errors.AsType[syscall.Errno](err); err != nil && !system {
			err = inputErrorf("%s", strings.ReplaceAll(err.Error(), name, "the table"))
		}
	}()
	table, err := storage.Open(name, storage.Options{Context: ctx, Nulls: true, Cache: filepath.Join(filepath.Dir(name), "cache"), CacheSize: math.MaxInt64 / 2})
	if err != nil {
		return err
	}
	defer table.Close()
	if table.Len() != a.Rows {
		return fmt.Errorf("the input is incomplete: received %d of %d rows", table.Len(), a.Rows)
	}
	w, err := storage.Create(dir, storage.WriterConfig{RowsPerShard: j.shardRows()})
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close

	batchRows := int(min(max(1, 4<<20*int64(a.Rows)/size), 4096)) // copy about 4 MiB at a time
	for first := a.First; first < a.Rows; first += batchRows {
		if err := w.Copy(ctx, table, stepForRange(first, min(first+batchRows, a.Rows))); err != nil {
			return err
		}
	}
	return w.Close()
}
