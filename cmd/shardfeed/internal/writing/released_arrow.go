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

	"github.com/shardfeed/shardfeed/shards"
)

// Arrow data comes as one or more messages in Arrow's IPC stream format, each of which becomes a table. If the
// job has a single table, one message has all rows of the part. Otherwise there is one for each shard.
//
// A message is sent in frames, each with its size in 8 bytes before it, and ends with an empty frame. A line of
// JSON with its arrowRows follows. A message with only an empty frame ends the input.

// arrowRows says how many rows a message has. Those before First aren't written: they only give
// all tables the same types.
type arrowRows struct{ Rows, First int }

// receiveArrow writes a table for each message.
func (p *part) receiveArrow(ctx context.Context) error {
	for {
		dir := p.work.Dir(p.state.Tables)
		rows, err := p.receiveArrowTable(ctx, dir)
		if err != nil || rows == 0 {
			return errors.Join(err, os.RemoveAll(dir))
		}
		p.all.Rows += rows
		p.all.Used += rows
		p.state.Tables++
		if err := p.work.keep(dir, totals{Rows: rows, Used: rows}, nil); err != nil {
			return err
		}
	}
}

// receiveArrowTable writes the next message as a table below dir, and returns its number of rows. It
// saves the message to a file and opens that, so it accepts the same types as shards.Open.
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
	if err := readLine(p.in, &a); err != nil {
		return 0, err
	}
	if err := p.copyArrow(ctx, name, size, a, filepath.Join(dir, tableName)); err != nil {
		return 0, err
	}
	return a.Rows - a.First, os.RemoveAll(input)
}

// saveFrames writes the frames of a message to a file, and returns its size.
func saveFrames(name string, in io.Reader) (size int64, err error) {
	file, err := os.Create(name)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	out := bufio.NewWriterSize(struct{ io.Writer }{file}, 1<<20) // without ReadFrom, which would bypass the buffer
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

// copyArrow copies rows of the Arrow file name to a new table in dir.
func (j Job) copyArrow(ctx context.Context, name string, size int64, a arrowRows, dir string) (err error) {
	defer func() {
		if _, system := errors.AsType[syscall.Errno](err); err != nil && !system {
			err = refuse("%s", strings.ReplaceAll(err.Error(), name, "the table"))
		}
	}()
	table, err := shards.Open(name, shards.Options{Context: ctx, Nulls: true, Cache: filepath.Join(filepath.Dir(name), "cache"), CacheSize: math.MaxInt64 / 2})
	if err != nil {
		return err
	}
	defer table.Close()
	if table.Len() != a.Rows {
		return fmt.Errorf("the input is incomplete: received %d of %d rows", table.Len(), a.Rows)
	}
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: j.shardRows()})
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close

	most := int(min(max(1, 4<<20*int64(a.Rows)/size), 4096)) // rows in about 4 MiB
	for first := a.First; first < a.Rows; first += most {
		if err := w.Copy(ctx, table, stepOf(first, min(first+most, a.Rows))); err != nil {
			return err
		}
	}
	return w.Close()
}
