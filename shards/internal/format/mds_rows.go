package format

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// hashes are those of the shards that are checked. Others are ignored.
var hashes = map[string]func() hash.Hash{"md5": md5.New, "sha1": sha1.New, "sha256": sha256.New, "sha512": sha512.New}

// first returns the columns by the first row.
func (s *mdsShard) first(ctx context.Context) (columns []Column, err error) {
	err = s.rows(ctx, 1, func(rows []Column) error {
		for _, c := range rows {
			if c.Kind == ipcfile.Bytes && isImage(c.Data) {
				c.Kind = ipcfile.Image
			}
			columns = append(columns, c.Empty())
		}
		return nil
	})
	return columns, err
}

func (s *mdsShard) read(ctx context.Context, write func([]Column) error) error {
	return s.rows(ctx, s.Samples, write)
}

// rows reads the first n rows. A shard starts with their number, and the offsets where
// each begins and the last one ends, all as uint32.
func (s *mdsShard) rows(ctx context.Context, n int, write func([]Column) error) error {
	stream, err := s.file.Stream(ctx)
	if err != nil {
		return err
	}
	defer stream.Close()
	in := io.Reader(stream)
	sums := map[string]hash.Hash{}
	for name := range s.Raw.Hashes {
		if hashes[name] != nil {
			sums[name] = hashes[name]()
			in = io.TeeReader(in, sums[name])
		}
	}
	rows := NewRows(s.file.Name, write)
	objects := newObjects(rows).in(ctx)
	var offsets, row bytes.Buffer
	at, err := io.CopyN(&offsets, in, 4*(int64(s.Samples)+2))
	if err != nil {
		return s.file.wrong(short(err))
	}
	offset := func(i int) int64 { return int64(binary.LittleEndian.Uint32(offsets.Bytes()[4*i:])) }
	if offset(0) != int64(s.Samples) || offset(1) < at {
		return s.file.wrong(fmt.Errorf("it has %d rows, and index.json says %d", offset(0), s.Samples))
	}
	if _, err := io.CopyN(io.Discard, in, offset(1)-at); err != nil { // the columns again
		return s.file.wrong(short(err))
	}
	for i := range n {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		row.Reset()
		if offset(i+2) < offset(i+1) {
			return rows.Err(errors.New("it ends before it begins"))
		}
		if _, err := io.CopyN(&row, in, offset(i+2)-offset(i+1)); err != nil {
			return rows.Err(short(err))
		}
		if err := s.set(rows, objects, row.Bytes()); err != nil {
			return rows.Err(err)
		}
		if err := rows.End(); err != nil {
			return err
		}
	}
	if n == s.Samples {
		if _, err := io.Copy(io.Discard, in); err != nil {
			return s.file.wrong(short(err))
		}
		for name, sum := range sums {
			if hex.EncodeToString(sum.Sum(nil)) != s.Raw.Hashes[name] {
				return s.file.wrong(errChecksum)
			}
		}
	}
	return rows.Flush()
}

var errSize = errors.New("its values don't fill the row")

// set sets the columns from a row: the sizes of the values that need one, and then all
// values.
func (s *mdsShard) set(rows *Rows, objects *objects, row []byte) error {
	sizes := row
	for _, c := range s.columns {
		if c.size == 0 {
			if len(row) < 4 {
				return errSize
			}
			row = row[4:]
		}
	}
	for _, c := range s.columns {
		size := c.size
		if size == 0 {
			size, sizes = int(binary.LittleEndian.Uint32(sizes)), sizes[4:]
		}
		if size > len(row) {
			return errSize
		}
		value, err := c.value(row[:size:size])
		if err == nil && c.encoding == "json" {
			err = objects.setMember(c.name, row[:size])
		} else if err == nil {
			err = rows.Set(c.name, value)
		}
		if err != nil {
			return fmt.Errorf("column %q: %w", c.name, err)
		}
		row = row[size:]
	}
	if len(row) > 0 {
		return errSize
	}
	return nil
}
