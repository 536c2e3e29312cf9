package text

import (
	"context"
	"io"
	"sync"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// Passage is some records of a text, which can be read without the others.
type Passage struct {
	Text  []byte
	Ends  []int // of the records in text
	Lines []int // of the file on which they begin, counted from 1
	Row   int   // the number of the first record
}

// Record returns the text of a record.
func (p *Passage) Record(i int) []byte {
	begin := 0
	if i > 0 {
		begin = p.Ends[i-1]
	}
	return p.Text[begin:p.Ends[i]:p.Ends[i]]
}

// passageBytes is the size at which a passage is full. Shards end at passage boundaries, so this size
// must not change.
const passageBytes = format.BlockBytes / 2

// Passages returns a function that returns the next passage of about half a MiB. next
// returns the next record.
func (l *Lines) Passages(next func(context.Context) ([]byte, error)) func(context.Context) (*Passage, error) {
	row := 0
	return func(ctx context.Context) (*Passage, error) {
		p := newPassage(row)
		for len(p.Text) < passageBytes {
			text, err := next(ctx)
			if err == io.EOF && len(p.Ends) > 0 {
				break
			} else if err != nil {
				return nil, err
			}
			p.Text = append(p.Text, text...)
			p.Ends, p.Lines = append(p.Ends, len(p.Text)), append(p.Lines, l.Line)
			if l.More != nil && len(p.Text) < passageBytes {
				l.More(p, passageBytes)
			}
		}
		row += len(p.Ends)
		return p, nil
	}
}

// oldPassages has passages whose memory can be used again.
var oldPassages = sync.Pool{New: func() any { return new(Passage) }}

// join returns one passage with the records of several.
func join(passages []*Passage) *Passage {
	all := newPassage(passages[0].Row)
	for _, p := range passages {
		for _, end := range p.Ends {
			all.Ends = append(all.Ends, len(all.Text)+end)
		}
		all.Text = append(all.Text, p.Text...)
		all.Lines = append(all.Lines, p.Lines...)
	}
	return all
}

func newPassage(row int) *Passage {
	p := oldPassages.Get().(*Passage)
	*p = Passage{p.Text[:0], p.Ends[:0], p.Lines[:0], row}
	return p
}
