package format

import (
	"bytes"
	"context"
	"errors"
	"io"
	"unicode/utf8"
)

// texts are files of plain text. Each line is a row of the column text, as in Python's datasets:
// empty lines count, and lines end with \n, \r\n or \r.
var texts = Format{
	Name:     "text",
	Suffixes: []string{".txt", ".text"},
	Open: eachFile(func(_ context.Context, in *File, _ Options) ([]Part, error) {
		read := func(ctx context.Context, write func([]Column) error) error { return readLines(ctx, in, write) }
		return []Part{{Name: in.Name, Rows: -1, Read: read}}, nil
	}),
}

func readLines(ctx context.Context, in *File, write func([]Column) error) error {
	l, err := openLines(ctx, in)
	if err != nil {
		return err
	}
	defer l.Close()
	rows := NewRows(in.Name, write)
	for {
		text, err := l.record(ctx, endOfLine)
		if errors.Is(err, io.EOF) {
			return rows.Flush()
		} else if err != nil {
			return err
		}
		for line := range bytes.SplitSeq(bytes.TrimSuffix(bytes.TrimSuffix(text, newline), []byte("\r")), []byte("\r")) {
			if !utf8.Valid(line) {
				err = rows.Skip(ctx, rows.ErrAt(l.line, errEncoding))
			} else if err = rows.Set("text", Text(line)); err == nil {
				err = rows.End()
			}
			if err != nil {
				return err
			}
		}
	}
}
