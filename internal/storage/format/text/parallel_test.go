package text

import (
	"context"
	"errors"
	"io"
	"reflect"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestParallelDecoderMergesOnlyCleanSegments checks that consecutive segments are merged into one block only if they
// contain no skipped rows, unreadable columns, JSON values or errors.
//
// Each test segment holds two one-byte records. A digit is an ordinary value, 's' is skipped, 'f' makes the column
// unreadable, 'j' is a JSON value, 'e' causes a decoding error, and 'E' causes a read error.
func TestParallelDecoderMergesOnlyCleanSegments(t *testing.T) {
	failure := errors.New("failure")
	type written struct {
		values string
		ends   []int
	}
	for _, c := range []struct {
		text    string
		columns int
		want    []written
		err     error
	}{
		{"012345", 0, []written{{"01", nil}, {"23", nil}, {"45", nil}}, nil},
		{"012345", 1, []written{{"012345", []int{2, 4, 6}}}, nil},
		{"01s345", 1, []written{{"01", nil}, {"3", nil}, {"45", nil}}, nil},
		{"01f345", 1, []written{{"01", nil}, {"fault", nil}, {"45", nil}}, nil},
		{"jjjj", 1, []written{{"jj", nil}, {"jj", nil}}, nil},
		{"012e45", 1, []written{{"01", nil}}, failure},
		{"0123E5", 1, []written{{"0123", []int{2, 4}}}, failure},
	} {
		row := 0
		reader := ParallelDecoder{Columns: func(*Segment) int { return c.columns }}
		reader.Next = func(context.Context) (*Segment, error) {
			if row == len(c.text) {
				return nil, io.EOF
			}
			if c.text[row] == 'E' {
				return nil, failure
			}
			row += 2
			return &Segment{[]byte(c.text[row-2 : row]), []int{1, 2}, []int{row - 1, row}, row - 2}, nil
		}
		reader.Decode = func(_ context.Context, notes note.Sink, p *Segment, rows *format.Rows) (err error) {
			for i := range p.Ends {
				if p.Lines[i] != p.Row+i+1 {
					t.Errorf("%s: record %d is on line %d", c.text, p.Row+i, p.Lines[i])
				}
				switch value := p.Record(i)[0]; value {
				case 'e':
					return failure
				case 's':
				case 'j':
					err = errors.Join(err, rows.Set("v", format.JSON("j")), rows.End())
				case 'f':
					defer func() { rows.Lookup("v").Column = format.UnreadableColumn("v", rows.Len(), failure) }()
					fallthrough
				default:
					err = errors.Join(err, rows.Set("v", int64(value)), rows.End())
				}
			}
			return err
		}
		var got []written
		err := reader.Read(t.Context(), note.Discard, func(columns []format.Column) error {
			values := "fault"
			if columns[0].Fault == "" {
				values = string(batch.Append[byte](nil, columns[0].Column))
			}
			got = append(got, written{values, columns[0].PassageEnds})
			return nil
		})
		if !reflect.DeepEqual(got, c.want) || err != c.err {
			t.Errorf("%s: got %v and %v, want %v and %v", c.text, got, err, c.want, c.err)
		}
	}
}
