// Package text reads plain text files, and provides the code that text-based formats such as CSV and JSON share.
//
// A "record" is the text of one row, usually a line. [Lines] splits a file into records, and groups them into
// "segments" of about 512 KiB. [ParallelDecoder] decodes the segments on all cores.
package text

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Version is the format.Format.Version of this package's format.
const Version = 0

// Format reads plain text. Each line becomes a row with the single column "text". As in Hugging Face Datasets, empty
// lines are kept, and a line may end with \n, \r\n or \r.
var Format = &format.Format{
	Name:          "text",
	Version:       Version,
	Suffixes:      []string{".txt", ".text"},
	Open:          openAll,
	Uncounted:     true,
	LastResort:    true,
	Unparsed:      true,
	OnlyJSONNests: true,
}

func openAll(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	return format.EachFile(open)(ctx, notes, set)
}

func open(_ context.Context, _ note.Sink, in *format.File, set *format.Set) ([]format.Part, error) {
	read := func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
		return readLines(ctx, notes, in, set.Mode, write)
	}
	return []format.Part{{Rows: -1, Read: read}}, nil
}

func readLines(ctx context.Context, notes note.Sink, in *format.File, mode format.Mode, write func([]format.Column) error) error {
	l, err := Open(ctx, in)
	if err != nil {
		return err
	}
	defer l.Close()
	rows := format.NewRows(in.Name, write)
	for {
		text, err := l.Record(ctx, EndOfLine)
		if errors.Is(err, io.EOF) {
			return rows.Flush()
		} else if err != nil {
			return err
		}
		if err := l.checkMemory(text); err != nil {
			return err
		}
		for line := range bytes.SplitSeq(bytes.TrimSuffix(bytes.TrimSuffix(text, newline), []byte("\r")), []byte("\r")) {
			if !utf8.Valid(line) {
				err = rows.Skip(notes, mode, rows.ErrAt(l.Line, encodingError(text)))
			} else if err = rows.Set("text", format.Text(line)); err == nil {
				err = rows.End()
			}
			if err != nil {
				return err
			}
		}
	}
}

// encodingError returns the error for a record that is not valid UTF-8. If the record ends in the middle of a
// character, it has no line break and must be the file's last, so the error suggests truncation.
func encodingError(record []byte) error {
	if EndsWithPartialRune(record) {
		return fmt.Errorf("the file ends in the middle of a character, so it may be truncated and need to be copied again: %w", ErrEncoding)
	}
	return ErrEncoding
}
