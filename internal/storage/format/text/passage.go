package text

import (
	"context"
	"io"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// Segment holds consecutive records of a text file. It can be decoded independently of the rest of the file.
type Segment struct {
	Text  []byte
	Ends  []int // the end offset of each record in Text
	Lines []int // the 1-based line number on which each record starts
	Row   int   // the index of the first record in the file
}

// Record returns the text of the i-th record.
func (p *Segment) Record(i int) []byte {
	begin := 0
	if i > 0 {
		begin = p.Ends[i-1]
	}
	return p.Text[begin:p.Ends[i]:p.Ends[i]]
}

// segmentBytes is the size at which a segment is full. Shards end at segment boundaries, so this size must not
// change.
const segmentBytes = format.BlockBytes / 2

// Segments returns a function that yields successive segments of about 512 KiB, and then io.EOF. It calls next to
// read each record.
func (l *Lines) Segments(next func(context.Context) ([]byte, error)) func(context.Context) (*Segment, error) {
	row := 0
	return func(ctx context.Context) (*Segment, error) {
		p := newSegment(row)
		for len(p.Text) < segmentBytes {
			text, err := next(ctx)
			if err == io.EOF && len(p.Ends) > 0 {
				break
			} else if err != nil {
				return nil, err
			}
			if err := l.checkMemory(text); err != nil {
				return nil, err
			}
			p.Text = append(p.Text, text...)
			p.Ends, p.Lines = append(p.Ends, len(p.Text)), append(p.Lines, l.Line)
			if l.AppendRecords != nil && len(p.Text) < segmentBytes {
				l.AppendRecords(p, segmentBytes)
			}
		}
		row += len(p.Ends)
		return p, nil
	}
}

// segmentPool recycles segments and their buffers.
var segmentPool = sync.Pool{New: func() any { return new(Segment) }}

// joinSegments returns a new Segment that contains the records of all the given segments, in order.
func joinSegments(segments []*Segment) *Segment {
	size := 0
	for _, p := range segments {
		size += len(p.Text)
	}
	all := newSegment(segments[0].Row)
	all.Text = slices.Grow(all.Text, size) // append alone would copy a wide table's text several times
	for _, p := range segments {
		for _, end := range p.Ends {
			all.Ends = append(all.Ends, len(all.Text)+end)
		}
		all.Text = append(all.Text, p.Text...)
		all.Lines = append(all.Lines, p.Lines...)
	}
	return all
}

func newSegment(row int) *Segment {
	p := segmentPool.Get().(*Segment)
	*p = Segment{p.Text[:0], p.Ends[:0], p.Lines[:0], row}
	return p
}
