package format

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// tfrecords are TensorFlow's files of tf.train.Example or SequenceExample.
//
// A feature with at most one value in each row is a column of single values, and null
// if it has none. Others are lists. Bytes are images or text if all of them are.
var tfrecords = Format{
	Name:     "tfrecord",
	Suffixes: []string{"tfrecord", "tfrecords", ".tfrec"},
	Is:       isTFRecord,
	Open:     eachFile(openTFRecord),
}

func isTFRecord(head []byte) bool {
	return len(head) >= 12 && masked(head[:8]) == binary.LittleEndian.Uint32(head[8:])
}

// masked returns the checksum of some bytes as these files have it.
func masked(text []byte) uint32 {
	sum := crc32.Checksum(text, castagnoli)
	return (sum>>15 | sum<<17) + 0xa282ead8
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// maxAbsent limits the columns that even the widest row of a file lacks. Their nulls would take
// time and memory for the square of the rows.
const maxAbsent = 2048

func openTFRecord(_ context.Context, file *File, _ Options) ([]Part, error) {
	g := &guess[features]{
		look: func(ctx context.Context, limit int) (features, error) {
			all, widest := features{}, 0
			return all, eachRecord(ctx, file, limit, func(example []byte) error {
				n := 0
				return eachFeature(example, func(name string, steps []feature, inSequence bool) error {
					all[name] |= traitsOf(steps, inSequence)
					n++
					if widest = max(widest, n); len(all) > widest+maxAbsent {
						return fmt.Errorf("the records have ever new features, such as %q, and each would be a column: at most %d may be absent from a record: store such names as values", name, maxAbsent)
					}
					return nil
				})
			})
		},
		rows: func(ctx context.Context, all features, write func([]Column) error) error {
			return all.read(ctx, file, write)
		},
		of: featuresOf,
	}
	return []Part{g.part(file.Name)}, nil
}

// eachRecord calls do for each record in about the first limit bytes of a file.
func eachRecord(ctx context.Context, file *File, limit int, do func(record []byte) error) error {
	in, err := file.Stream(ctx)
	if err != nil {
		return err
	}
	defer in.Close()
	var record bytes.Buffer
	for row, read := 0, 0; read < limit; row++ {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var head [12]byte
		if _, err := io.ReadFull(in, head[:]); err == io.EOF {
			return nil
		} else if err != nil {
			return &RowError{file.Name, row, short(err)}
		}
		size := binary.LittleEndian.Uint64(head[:])
		if masked(head[:8]) != binary.LittleEndian.Uint32(head[8:]) || size > maxBlock {
			return &RowError{file.Name, row, errChecksum}
		}
		record.Reset()
		n, err := io.CopyN(&record, in, int64(size)+4)
		if err != nil {
			return &RowError{file.Name, row, short(err)}
		}
		text := record.Bytes()
		if masked(text[:size]) != binary.LittleEndian.Uint32(text[size:]) {
			return &RowError{file.Name, row, errChecksum}
		}
		if err := do(text[:size]); err != nil {
			if _, ok := errors.AsType[*RowError](err); !ok {
				err = &RowError{file.Name, row, err}
			}
			return err
		}
		read += int(n)
	}
	return nil
}

var errChecksum = errors.New("the checksum is wrong: copy the file again")
