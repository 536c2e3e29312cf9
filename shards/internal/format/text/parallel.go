package text

import (
	"context"
	"io"
	"runtime"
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

// passageBytes is the size at which a passage is full. Shards end where passages do.
const passageBytes = format.BlockBytes / 2

// Passages returns a function that returns the next passage of about half a MiB. next
// returns the next record.
func (l *Lines) Passages(next func(context.Context) ([]byte, error)) func(context.Context) (*Passage, error) {
	row := 0
	return func(ctx context.Context) (*Passage, error) {
		p := oldPassages.Get().(*Passage)
		*p = Passage{p.Text[:0], p.Ends[:0], p.Lines[:0], row}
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

// workers limits the passages in memory, for all files together.
var workers = make(chan struct{}, Workers)

// Workers is how many passages InParallel reads at a time, at most.
var Workers = 2 * runtime.GOMAXPROCS(0)

// Passages and rows whose memory can be used again.
var (
	oldPassages = sync.Pool{New: func() any { return new(Passage) }}
	oldRows     = sync.Pool{New: func() any { return format.NewRows("", nil) }}
)

// InParallel reads the passages of a file on all cores, until next returns io.EOF. It writes
// their rows in order. If there are several errors, it returns the first one in the file.
func InParallel(ctx context.Context, file string, next func(context.Context) (*Passage, error), read func(context.Context, *Passage, *format.Rows) error, write func([]format.Column) error) error {
	type result struct {
		rows *format.Rows
		err  error
	}
	results := make(chan chan result, cap(workers))
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for r := range results {
			<-r
			<-workers
		}
	}()
	go func() {
		defer close(results)
		for {
			workers <- struct{}{}
			r := make(chan result, 1)
			results <- r
			p, err := next(ctx)
			if err != nil {
				r <- result{err: err}
				return
			}
			go func() {
				rows := oldRows.Get().(*format.Rows)
				rows.Reset(file, p.Row)
				err := read(ctx, p, rows)
				oldPassages.Put(p)
				r <- result{rows, err}
			}()
		}
	}()
	for r := range results {
		got := <-r
		<-workers
		if got.err == io.EOF {
			return nil
		} else if got.err != nil {
			return got.err
		}
		columns, err := got.rows.Take()
		if err == nil && columns != nil {
			err = write(columns)
		}
		if err != nil {
			return err
		}
		oldRows.Put(got.rows)
	}
	return nil
}
