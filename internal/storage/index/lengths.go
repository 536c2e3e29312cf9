package index

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

var lengthsField = lazy.Regexp(` lengths:([1-9]\d{0,11})\n?$`)

// cutLengths removes the optional " lengths:N" field from an index's header line. It returns the rest of the line and
// N, the size of the sequence length section in bytes (0 if absent).
func cutLengths(line []byte) (rest []byte, size int64) {
	m := lengthsField().FindSubmatch(line)
	if m == nil {
		return line, 0
	}
	size, _ = strconv.ParseInt(string(m[1]), 10, 64) // cannot fail: at most 12 digits
	return line[:len(line)-len(m[0])], size
}

// readHeaderAndBody returns the content of an index file without its trailing sequence length section. That section
// is validated only if it is at most 64 KiB. size is the size of the whole file.
func readHeaderAndBody(r io.Reader, name string, size int64) ([]byte, error) {
	in := bufio.NewReader(r)
	line, err := in.ReadSlice('\n')
	if err != nil && err != io.EOF && err != bufio.ErrBufferFull {
		return nil, err
	}
	_, lengths := cutLengths(line)
	front := append([]byte(nil), line...)
	body, err := io.ReadAll(io.LimitReader(in, min(maxSize, size-int64(len(line))-lengths)))
	if err == nil && 0 < lengths && lengths <= 64<<10 {
		var data []byte
		if data, err = io.ReadAll(io.LimitReader(in, lengths)); err == nil {
			_, err = parseLengths(name, data, 0)
		}
	}
	return append(front, body...), err
}

func parseLengths(name string, data []byte, shards int) ([]histogram.Shard, error) {
	all, err := histogram.Parse(data, shards)
	if err != nil {
		return nil, fmt.Errorf("%s: the index is corrupt: %w; copy it again, or run shardfeed index again", name, err)
	}
	return all, nil
}

// ReadLengths reads the sequence length histograms stored in the index file. It returns nil if there are none.
func (x *Index) ReadLengths(ctx context.Context) ([]histogram.Shard, error) {
	if x.lengthsSize == 0 {
		return nil, nil
	}
	f, key := x.File, x.File
	key.Name += "#lengths"
	data, err := source.Head(ctx, key, func() ([]byte, error) {
		r, err := source.Open(ctx, f)
		if err != nil {
			return nil, err
		}
		defer r.Close()
		data, err := io.ReadAll(bufio.NewReaderSize(io.NewSectionReader(r, f.Size-x.lengthsSize, x.lengthsSize), int(min(x.lengthsSize, 16<<20))))
		if err == nil { // validate first, so that corrupt data is not cached
			_, err = parseLengths(f.Name, data, 0)
		}
		return data, err
	})
	if err != nil {
		return nil, err
	}
	return parseLengths(f.Name, data, len(x.Flat.Shards))
}
