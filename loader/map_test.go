package loader_test

import (
	"context"
	"errors"
	"io"
	"iter"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
)

// rangeSource returns a source that yields the integers 0 to n-1. The source then calls end, and yields the resulting
// error if it is not nil.
func rangeSource(n int, end func(context.Context) error) func(context.Context) iter.Seq2[int, error] {
	return func(ctx context.Context) iter.Seq2[int, error] {
		return func(yield func(int, error) bool) {
			for i := range n {
				if !yield(i, nil) {
					return
				}
			}
			if err := end(ctx); err != nil {
				yield(0, err)
			}
		}
	}
}

func passThrough[T any](_ context.Context, item T) (T, error) { return item, nil }

func TestMapYieldsAllItemsInOrderBeforeSourceError(t *testing.T) {
	broken := errors.New("the connection broke")
	ends := []func(context.Context) error{
		func(context.Context) error { return nil },
		func(context.Context) error { return broken },
		func(context.Context) error { panic(broken) },
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		n, size, end := r.IntN(60), 1+r.IntN(5), r.IntN(len(ends))
		if end == 2 {
			n -= n % size
		}
		cfg := loader.Config{Workers: r.IntN(5), Prefetch: r.IntN(6) - 1}
		uneven := func(_ context.Context, chunk []int) ([]int, error) {
			for range chunk[0] * 7 % 11 {
				runtime.Gosched()
			}
			return chunk, nil
		}
		var failure error
		items, chunks := 0, 0
		for chunk, err := range loader.Map(t.Context(), batch.Chunk(rangeSource(n, ends[end]), size), uneven, cfg) {
			if failure = err; err != nil {
				continue
			}
			if len(chunk) != min(size, n-items) || chunk[0] != items || chunk[len(chunk)-1] != items+len(chunk)-1 {
				t.Fatalf("%v came after %d of %d items", chunk, items, n)
			}
			items += len(chunk)
			chunks++
		}
		at, failed := errors.AsType[*loader.Error](failure)
		if items != n || failed != (end > 0) || failed && (at.Step != chunks || !errors.Is(at, broken)) {
			t.Fatalf("end %d: %d of %d items in %d chunks, then %v", end, items, n, chunks, failure)
		}
	}
}

func TestMapReadAheadIsLimitedByPrefetch(t *testing.T) {
	for _, prefetch := range []int{-1, 3} {
		synctest.Test(t, func(t *testing.T) {
			queue := make(chan int, 20)
			for i := range cap(queue) {
				queue <- i
			}
			for i := range loader.Map(t.Context(), loader.Channel(queue), passThrough, loader.Config{Prefetch: prefetch}) {
				synctest.Wait()
				if want := max(0, 19-i-max(0, prefetch)); len(queue) != want {
					t.Fatalf("%d items are left at item %d, want %d", len(queue), i, want)
				}
				if i == 19 {
					break // the channel stays open, so the break must unblock the source
				}
			}
		})
	}
}

func TestMapReportsCancellationSwallowedBySource(t *testing.T) {
	for range 20 {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			quiet := rangeSource(1, func(ctx context.Context) error { <-ctx.Done(); return nil })
			var last error
			for _, last = range loader.Map(ctx, quiet, passThrough, loader.Config{}) {
				synctest.Wait()
				cancel()
				synctest.Wait()
			}
			if !errors.Is(last, context.Canceled) {
				t.Fatalf("got error %v, want context.Canceled", last)
			}
		})
	}
}

func TestMapTimesOutWhileSourceIsBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		unblock := make(chan error)
		deaf := rangeSource(0, func(context.Context) error { return <-unblock })
		for _, err := range loader.Map(ctx, deaf, passThrough, loader.Config{}) {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got error %v, want context.DeadlineExceeded", err)
			}
			close(unblock)
		}
	})
}

func TestMapRetainsAndReleasesSourceBatches(t *testing.T) {
	var made []*batch.Batch
	source := func(context.Context) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			for i, more := 0, true; more; i++ {
				b, err := batch.From(batch.Step{Samples: []int{i}}, batch.Values("x", []int{i}))
				made = append(made, b)
				more = yield(b, err)
				b.Release()
			}
		}
	}
	view := func(_ context.Context, b *batch.Batch) ([]int64, error) {
		if b.Samples[0] == 50 {
			return nil, io.EOF
		}
		return batch.View[int64](b.Column("x")), nil
	}
	want := int64(0)
	for x, err := range loader.Map(t.Context(), source, view, loader.Config{}) {
		if want < 50 && (err != nil || x[0] != want) {
			t.Fatalf("got %v and error %v, want [%d]", x, err, want)
		}
		want++
	}
	for b := range loader.Map(t.Context(), source, passThrough, loader.Config{}) {
		if batch.View[int64](b.Column("x"))[0] == 20 {
			break
		}
	}
	if i := slices.IndexFunc(made, func(b *batch.Batch) bool { return b.Slab != nil }); i >= 0 {
		t.Errorf("batch %d wasn't released", i)
	}
}
