package mds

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

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// hashes lists the checksum algorithms that are verified for shards. Other algorithms in index.json are ignored.
var hashes = map[string]func() hash.Hash{"md5": md5.New, "sha1": sha1.New, "sha256": sha256.New, "sha512": sha512.New}

// inferColumns infers the column types from the shard's first row, and warns about unsupported encodings.
func (s *shard) inferColumns(ctx context.Context, notes note.Sink) (columns []format.Column, err error) {
	for i, c := range s.columns {
		if c.isOpaque() {
			notes.Warnf("column %q has unsupported encoding %s; its values are returned as raw bytes",
				c.name, c.encoding)
		}
		if c.encoding == "pil" {
			s.columns[i].isImage = s.imageShapesDiffer(ctx, notes, c.name)
		}
	}
	err = s.readRows(ctx, notes, 1, func(rows []format.Column) error {
		for _, c := range rows {
			if c.Kind == ipcfile.Bytes && format.IsImage(c.Data) {
				c.Kind = ipcfile.Image
			}
			columns = append(columns, c.Empty())
		}
		return nil
	})
	return columns, err
}

func (s *shard) read(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
	return s.readRows(ctx, notes, s.Samples, write)
}

// readRows decodes the first n rows of the shard, and passes them to write in blocks.
func (s *shard) readRows(ctx context.Context, notes note.Sink, n int, write func([]format.Column) error) error {
	bad := format.ColumnErrors{}
	rows := format.NewRows(s.file.Name, bad.WrapWrite(write))
	rows.TrackColumnKeys()
	objects := json.NewDecoder(notes, s.mode, rows)
	set := func(c column, data []byte) error {
		if c.encoding == "json" {
			return objects.SetMember(c.name, data)
		}
		value, err := c.decode(notes, data)
		if err != nil {
			return err
		}
		return rows.Set(c.name, value)
	}
	err := s.eachRow(ctx, notes, n, func(row []byte) error {
		err := s.eachValue(row, func(c column, data []byte) error {
			if err := set(c, data); err != nil {
				return bad.Add(s.mode, rows, c.name, fmt.Errorf("column %q: %w", c.name, err))
			}
			return nil
		})
		if err != nil {
			return rows.Err(err)
		}
		return rows.End()
	})
	if err != nil {
		return err
	}
	return rows.Flush()
}

// eachRow calls use with the raw bytes of each of the first n rows. If it reads all rows, it also verifies the file's
// size and checksums.
//
// A shard starts with the row count, the start offset of each row and the end offset of the last row, all as uint32
// values.
func (s *shard) eachRow(ctx context.Context, notes note.Sink, n int, use func(row []byte) error) error {
	file, err := s.file.OpenSequential(ctx)
	if err != nil {
		return err
	}
	defer file.Close()
	in := io.Reader(file)
	sums := map[string]hash.Hash{}
	for name := range s.Raw.Hashes {
		if hashes[name] != nil {
			sums[name] = hashes[name]()
			in = io.TeeReader(in, sums[name])
		}
	}
	var offsets bytes.Buffer
	var row []byte
	at, err := io.CopyN(&offsets, in, 4*(int64(s.Samples)+2))
	if err != nil {
		return s.file.Err(format.ExplainEOF(err))
	}
	offset := func(i int) int64 { return int64(binary.LittleEndian.Uint32(offsets.Bytes()[4*i:])) }
	if offset(0) != int64(s.Samples) {
		return s.file.Err(fmt.Errorf("the shard has %d rows, but index.json declares %d", offset(0), s.Samples))
	}
	if offset(1) < at {
		return s.file.Err(fmt.Errorf("the shard is corrupt: the first row starts at offset %d, inside the %d-byte header",
			offset(1), at))
	}
	if _, err := io.CopyN(io.Discard, in, offset(1)-at); err != nil { // skip the shard's copy of the column metadata
		return s.file.Err(format.ExplainEOF(err))
	}
	for i := range n {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if offset(i+2) < offset(i+1) {
			return &format.RowError{File: s.file.Name, Row: i, Err: errors.New("the shard is corrupt: the row's end " +
				"offset is before its start offset")}
		}
		if row, err = format.ReadMost(in, row[:0], int(offset(i+2)-offset(i+1))); err != nil {
			return &format.RowError{File: s.file.Name, Row: i, Err: format.ExplainEOF(err)}
		}
		if err := use(row); err != nil {
			return err
		}
	}
	if n == s.Samples {
		rest, err := io.Copy(io.Discard, in)
		if err != nil {
			return s.file.Err(format.ExplainEOF(err))
		}
		if s.Raw.Bytes > 0 {
			format.CompareSize(notes, s.file.Name, offset(n+1)+rest, "index.json", s.Raw.Bytes)
		}
		for name, sum := range sums {
			if hex.EncodeToString(sum.Sum(nil)) != s.Raw.Hashes[name] {
				return s.file.Err(format.ErrChecksum)
			}
		}
	}
	return nil
}

var errSize = format.Mark(errors.New("the row is corrupt: its size does not match the sizes of its values"), format.ErrWholeRow)

// eachValue calls use with the raw bytes of each column in row. A row consists of the uint32 sizes of its
// variable-size values, followed by all values.
func (s *shard) eachValue(row []byte, use func(c column, data []byte) error) error {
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
		if err := use(c, row[:size:size]); err != nil {
			return err
		}
		row = row[size:]
	}
	if len(row) > 0 {
		return errSize
	}
	return nil
}
