// Package tfrecord reads TFRecord files of tf.train.Example or SequenceExample records, optionally compressed with
// gzip or zlib. Each feature, which is a named list of values in a record, becomes a column. See [Format] for the
// column types.
package tfrecord

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Version is the version of this reader's output. See format.Format.Version.
const Version = 0

// Format is TensorFlow's TFRecord format. Each file is a part.
//
// A feature with at most one value per record becomes a scalar column, which is null where the value is missing.
// Other features become lists. A bytes feature is read as images if all its values are images, or as text if they are
// all text. Empty values fit both, but a feature that is always empty is read as bytes, unless
// Options.Types declares it as a string.
var Format = &format.Format{
	Name:          "tfrecord",
	Version:       Version,
	ChecksVersion: 2,
	Suffixes:      []string{"tfrecord", "tfrecords", ".tfrec"},
	Sniff:         sniff,
	Open:          openAll,
	Uncounted:     true,
	Flat:          format.Always,
}

func openAll(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	return format.EachFile(open)(ctx, notes, set)
}

func sniff(head []byte) bool {
	return len(head) >= 12 && maskedCRC(head[:8]) == binary.LittleEndian.Uint32(head[8:])
}

// maskedCRC returns the masked CRC-32C checksum of data, as stored in TFRecord files.
func maskedCRC(data []byte) uint32 {
	sum := crc32.Checksum(data, castagnoli)
	return (sum>>15 | sum<<17) + 0xa282ead8
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func open(_ context.Context, _ note.Sink, file *format.File, set *format.Set) ([]format.Part, error) {
	g := &format.TypeInference[features]{
		Infer: func(ctx context.Context, _ note.Sink, limit int) (features, error) {
			all, widest := features{}, 0
			err := eachRecord(ctx, file, limit, func(example []byte) error {
				n := 0
				return eachFeature(example, func(name string, steps []feature, inSequence bool) error {
					all[name] |= traitsOf(steps, inSequence)
					n++
					widest = max(widest, n)
					if len(all) > widest+format.MaxAbsent {
						return fmt.Errorf("the TFRecord file has too many distinct feature names (such as %q): "+
							"every record lacks more than %d of them; use the same feature names in all records",
							name, format.MaxAbsent)
					}
					return nil
				})
			})
			all.resolveBlanks(set)
			return all, err
		},
		ReadRows: func(ctx context.Context, notes note.Sink, all features, write func([]format.Column) error) error {
			return all.read(ctx, notes, file, set, write)
		},
		FromColumns: featuresOf,
		NoRescan:    set.Mode.Streamed,
	}
	return []format.Part{g.Part(file.Name)}, nil
}

// eachRecord calls do for each record in approximately the first limit bytes of file, after verifying the record's
// checksums.
func eachRecord(ctx context.Context, file *format.File, limit int, do func(record []byte) error) error {
	in, err := file.OpenSequential(ctx)
	if err != nil {
		return err
	}
	defer in.Close()
	var text []byte
	for row, read := 0, 0; read < limit; row++ {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var head [12]byte
		if _, err := io.ReadFull(in, head[:]); err == io.EOF {
			return nil
		} else if err != nil {
			return &format.RowError{File: file.Name, Row: row, Err: format.ExplainEOF(err)}
		}
		size := binary.LittleEndian.Uint64(head[:])
		if maskedCRC(head[:8]) != binary.LittleEndian.Uint32(head[8:]) {
			return &format.RowError{File: file.Name, Row: row, Err: format.ErrChecksum}
		}
		if size > format.MaxBlockBytes {
			err := fmt.Errorf("the record (%d bytes) exceeds the size limit of 1 GiB; split it into smaller records", size)
			return &format.RowError{File: file.Name, Row: row, Err: err}
		}
		if text, err = format.ReadMost(in, text[:0], int(size)+4); err != nil {
			return &format.RowError{File: file.Name, Row: row, Err: format.ExplainEOF(err)}
		}
		if maskedCRC(text[:size]) != binary.LittleEndian.Uint32(text[size:]) {
			return &format.RowError{File: file.Name, Row: row, Err: format.ErrChecksum}
		}
		if err := do(text[:size]); err != nil {
			if _, ok := errors.AsType[*format.RowError](err); !ok {
				err = &format.RowError{File: file.Name, Row: row, Err: err}
			}
			return err
		}
		read += len(text)
	}
	return nil
}
