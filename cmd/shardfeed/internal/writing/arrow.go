package writing

import (
	"context"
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

// arrowRows says how many rows a stream has, and which of them to write.
type arrowRows struct{ Rows, First, End int }

// receiveArrow writes all rows of the part as one table. It can't be resumed.
func (p *part) receiveArrow(ctx context.Context) error {
	dir := p.tableDir(p.Part, 0)
	input := filepath.Join(dir, "input")
	err := os.MkdirAll(input, 0o777)
	if err == nil {
		err = p.copyArrow(ctx, input, filepath.Join(dir, tableName))
	}
	if err := errors.Join(err, os.RemoveAll(input)); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	p.all.Rows = p.arrow.End - p.arrow.First
	p.state.Tables = 1
	return p.writeJSON(filepath.Join(dir, tallyName), dir, p.all)
}

// copyArrow copies rows of an Arrow IPC stream to a new table in dir. It saves the stream in the
// directory temp and opens it, so it takes the same types as shards.Open.
func (p *part) copyArrow(ctx context.Context, temp, dir string) (err error) {
	a := p.arrow
	name := filepath.Join(temp, "table.arrow")
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	size, err := io.Copy(file, p.in)
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	defer func() {
		if _, system := errors.AsType[syscall.Errno](err); err != nil && !system {
			err = refuse("%s", strings.ReplaceAll(err.Error(), name, "the table"))
		}
	}()
	table, err := shards.Open(name, shards.Options{Context: ctx, Nulls: true, Cache: filepath.Join(temp, "cache"), CacheSize: math.MaxInt64 / 2})
	if err != nil {
		return err
	}
	defer table.Close()
	if table.Len() != a.Rows {
		return fmt.Errorf("the input is incomplete: it has %d of %d rows", table.Len(), a.Rows)
	}
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: p.rowsPerShard})
	if err != nil {
		return err
	}
	defer w.Abort() // does nothing after Close

	most := int(min(max(1, 4<<20*int64(a.Rows)/size), 4096)) // rows in about 4 MiB
	for first := a.First; first < a.End; first += most {
		if err := w.Copy(ctx, table, stepOf(first, min(first+most, a.End))); err != nil {
			return err
		}
	}
	return w.Close()
}
