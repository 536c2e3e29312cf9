package format

import (
	"context"
	"io"
	"iter"
	"runtime"
	"sync"
)

// passage is some records of a text, which can be read without the others.
type passage struct {
	text  []byte
	ends  []int // of the records in text
	lines []int // of the file on which they begin, counted from 1
	row   int   // the number of the first record
}

// record returns the text of a record.
func (p *passage) record(i int) []byte {
	begin := 0
	if i > 0 {
		begin = p.ends[i-1]
	}
	return p.text[begin:p.ends[i]:p.ends[i]]
}

// passageBytes is the size at which a passage is full. Shards end where passages do.
const passageBytes = block / 2

// passages returns a function that returns the next passage of about half a MiB. next
// returns the next record.
func (l *lines) passages(next func(context.Context) ([]byte, error)) func(context.Context) (*passage, error) {
	row := 0
	return func(ctx context.Context) (*passage, error) {
		p := oldPassages.Get().(*passage)
		*p = passage{p.text[:0], p.ends[:0], p.lines[:0], row}
		for len(p.text) < passageBytes {
			text, err := next(ctx)
			if err == io.EOF && len(p.ends) > 0 {
				break
			} else if err != nil {
				return nil, err
			}
			p.text = append(p.text, text...)
			p.ends, p.lines = append(p.ends, len(p.text)), append(p.lines, l.line)
			if l.more != nil && len(p.text) < passageBytes {
				l.more(p, passageBytes)
			}
		}
		row += len(p.ends)
		return p, nil
	}
}

// workers limits the passages in memory, for all files together.
var workers = make(chan struct{}, 2*runtime.GOMAXPROCS(0))

// Passages and rows whose memory can be used again.
var (
	oldPassages = sync.Pool{New: func() any { return new(passage) }}
	oldRows     = sync.Pool{New: func() any { return NewRows("", nil) }}
)

// inParallel reads the passages of a file on all cores, until next returns io.EOF. It writes
// their rows in order. If there are several errors, it returns the first one in the file.
func inParallel(ctx context.Context, file string, next func(context.Context) (*passage, error), read func(context.Context, *passage, *Rows) error, write func([]Column) error) error {
	type result struct {
		rows *Rows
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
				rows := oldRows.Get().(*Rows)
				rows.start(file, p.row)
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
		columns, err := got.rows.take()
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

// ahead yields what values does. It computes the next values on another core.
func ahead[T any](values iter.Seq2[T, error]) iter.Seq2[T, error] {
	type result struct {
		value T
		err   error
	}
	return func(yield func(T, error) bool) {
		results, stop := make(chan result), make(chan struct{})
		go func() {
			defer close(results)
			for value, err := range values {
				select {
				case results <- result{value, err}:
				case <-stop:
					return
				}
			}
		}()
		defer func() {
			close(stop)
			for range results { // values has ended when there are no more
			}
		}()
		for r := range results {
			if !yield(r.value, r.err) {
				return
			}
		}
	}
}
