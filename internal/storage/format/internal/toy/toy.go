// Package toy is the example format in docs/development/adding-a-format.md. It is registered only in its tests.
//
// A file starts with the magic bytes 2PRT and two one-byte section lengths. The two sections follow. Each byte of a
// section is one row.
package toy

import (
	"bytes"
	"context"
	"io"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Format is the toy format. Each section is a part.
var Format = &format.Format{
	Name:     "twopart",
	Suffixes: []string{".twopart"},
	Sniff:    func(head []byte) bool { return bytes.HasPrefix(head, []byte("2PRT")) },
	Open:     openAll,
}

func openAll(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	return format.EachFile(open)(ctx, notes, set)
}

func open(ctx context.Context, _ note.Sink, in *format.File, _ *format.Set) ([]format.Part, error) {
	head, err := format.Head(ctx, in.File)
	if err != nil {
		return nil, err
	}
	if len(head) < 6 {
		return nil, in.Err(format.ExplainEOF(io.EOF))
	}
	first, second := int(head[4]), int(head[5])
	return []format.Part{section(in, 6, first), section(in, 6+first, second)}, nil
}

// section returns a part that reads n one-byte rows, starting at the given file offset.
func section(in *format.File, offset, n int) format.Part {
	read := func(ctx context.Context, _ note.Sink, write func([]format.Column) error) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		r, _, err := in.Open(ctx)
		if err != nil {
			return err
		}
		defer r.Close()
		values, err := format.ReadMost(io.NewSectionReader(r, int64(offset), int64(n)), nil, n)
		if err != nil {
			return in.Err(format.ExplainEOF(err))
		}
		rows := format.NewRows(in.Name, write)
		for _, v := range values {
			if err := rows.Set("n", int64(v)); err != nil {
				return err
			}
			if err := rows.End(); err != nil {
				return err
			}
		}
		return rows.Flush()
	}
	return format.Part{Rows: n, Read: read}
}
