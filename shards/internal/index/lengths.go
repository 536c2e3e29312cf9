package index

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/histogram"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

var lengthsField = lazy.Regexp(` lengths:([1-9]\d{0,11})\n?$`)

// cutLengths returns the first line of an index without the size of its lengths, and that size.
func cutLengths(line []byte) (rest []byte, size int64) {
	m := lengthsField().FindSubmatch(line)
	if m == nil {
		return line, 0
	}
	size, _ = strconv.ParseInt(string(m[1]), 10, 64) // it has few digits
	return line[:len(line)-len(m[0])], size
}

// readFront reads an index up to its lengths. It checks those only if that costs next to nothing.
func readFront(r io.Reader, name string, size int64) ([]byte, error) {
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

// ReadLengths reads what Lengths was when the index was written.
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
		if err == nil { // so that damaged ones aren't stored
			_, err = parseLengths(f.Name, data, 0)
		}
		return data, err
	})
	if err != nil {
		return nil, err
	}
	return parseLengths(f.Name, data, len(x.Flat.Shards))
}
