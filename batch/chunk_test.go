package batch_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

type intSource = func(context.Context) iter.Seq2[int, error]

func sourceOf(run func(ctx context.Context, yield func(int, error) bool)) intSource {
	return func(ctx context.Context) iter.Seq2[int, error] {
		return func(yield func(int, error) bool) { run(ctx, yield) }
	}
}

// itemsThen returns a source that yields items, and then the error that end returns, if any.
func itemsThen(items []int, end func() error) intSource {
	return sourceOf(func(_ context.Context, yield func(int, error) bool) {
		for _, item := range items {
			if !yield(item, nil) {
				return
			}
		}
		if err := end(); err != nil {
			yield(0, err)
		}
	})
}

func noError() error           { return nil }
func valueAsCost(item int) int { return item }

func collectChunks(ctx context.Context, source intSource, limits batch.Limits[int]) (chunks [][]int, _ error) {
	for chunk, err := range batch.ChunkBy(source, limits)(ctx) {
		if err != nil {
			return chunks, err
		}
		chunks = append(chunks, chunk)
	}
	return chunks, nil
}

// TestChunkByFillsBatchesUpToTheLimits checks that no batch exceeds a limit, and that none had space for the next item.
func TestChunkByFillsBatchesUpToTheLimits(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		limits := batch.Limits[int]{MaxItems: random.IntN(5), MaxCost: 1 + random.IntN(20), Cost: valueAsCost}
		fits := func(chunk []int) bool {
			total := 0.0
			for _, cost := range chunk {
				total += float64(cost)
			}
			return total <= float64(limits.MaxCost) && (limits.MaxItems == 0 || len(chunk) <= limits.MaxItems)
		}
		items := make([]int, random.IntN(30))
		for i := range items {
			items[i] = []int{0, 1, 2, 3, 5, 8, 13, math.MaxInt}[random.IntN(8)]
		}
		chunks, err := collectChunks(t.Context(), itemsThen(items, noError), limits)
		if err != nil || !slices.Equal(slices.Concat(chunks...), items) {
			t.Fatalf("got %v and %v, want the items %v", chunks, err, items)
		}
		for i, chunk := range chunks {
			isTooLarge := len(chunk) > 1 && !fits(chunk)
			// A batch that has spent its budget does not wait for items that cost nothing.
			endedEarly := i+1 < len(chunks) && fits(append(slices.Clone(chunk), max(1, chunks[i+1][0])))
			if len(chunk) == 0 || isTooLarge || endedEarly {
				t.Fatalf("with at most %d items and cost %d, batch %d of %v is wrong", limits.MaxItems, limits.MaxCost, i, chunks)
			}
		}
	}
}

func TestChunkByDeliveryTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		source := sourceOf(func(_ context.Context, yield func(int, error) bool) {
			for _, arrival := range []struct{ second, cost int }{
				{30, 1}, {38, 2}, // the wait starts with the first item
				{50, 1}, {51, 1}, {52, 1}, // a full batch does not wait
				{55, 6}, {62, 7}, // an item that does not fit starts a new wait
				{80, 99}, {90, 10}, {95, 1},
			} {
				<-time.After(time.Until(start.Add(time.Duration(arrival.second) * time.Second)))
				yield(arrival.cost, nil)
			}
		})
		limits := batch.Limits[int]{MaxItems: 3, MaxCost: 10, Cost: valueAsCost, MaxWait: 10 * time.Second}
		var got []string
		for chunk, err := range batch.ChunkBy(source, limits)(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprint(time.Since(start).Seconds(), chunk))
		}
		if want := []string{"40 [1 2]", "52 [1 1 1]", "62 [6]", "72 [7]", "80 [99]", "90 [10]", "95 [1]"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// An arrival is a number of items that enter a queue at the same time. An item's value is its cost.
type arrival struct {
	at          time.Duration
	count, cost int
}

// queueOf returns a source that yields each item at its arrival time, or at once if that has passed. The source then
// stays open for an hour. Use it only in a synctest bubble, whose clock is simulated.
func queueOf(arrivals []arrival) intSource {
	return sourceOf(func(_ context.Context, yield func(int, error) bool) {
		start := time.Now()
		for _, a := range arrivals {
			time.Sleep(a.at - time.Since(start))
			for range a.count {
				if !yield(a.cost, nil) {
					return
				}
			}
		}
		time.Sleep(time.Hour)
	})
}

func TestChunkByDeliveryTimesWithABusyLoop(t *testing.T) {
	const ms, us = time.Millisecond, time.Microsecond
	type limits = batch.Limits[int]
	byCount := limits{MaxItems: 8, MaxWait: 50 * ms}
	byCost := limits{MaxCost: 10, Cost: valueAsCost, MaxWait: 50 * ms}
	slowCost := func(item int) int {
		time.Sleep(2 * ms)
		return item
	}
	for _, c := range []struct {
		name     string
		limits   limits
		arrivals []arrival
		want     string // the time and size of each batch, if the loop body takes 100 ms
	}{
		{"overdue item", byCount, []arrival{{0, 1, 1}, {60 * ms, 1, 1}}, "50ms:1 151ms:1"},
		{"item that is not yet due", byCount, []arrival{{0, 1, 1}, {130 * ms, 1, 1}, {170 * ms, 1, 1}}, "50ms:1 180ms:2"},
		{"backlog", byCount, []arrival{{0, 27, 1}}, "0s:8 100ms:8 200ms:8 301ms:3"},
		{"backlog behind an overdue item", byCount, []arrival{{0, 1, 1}, {60 * ms, 1, 1}, {140 * ms, 7, 1}}, "50ms:1 150ms:8"},
		{
			"trickle does not extend the grace period", byCount,
			[]arrival{{0, 1, 1}, {60 * ms, 1, 1}, {150400 * us, 1, 1}, {150800 * us, 1, 1}, {151200 * us, 1, 1}}, "50ms:1 151ms:3 252ms:1",
		},
		{"item left over by the cost limit", byCost, []arrival{{0, 1, 6}, {10 * ms, 1, 7}}, "10ms:1 111ms:1"},
		{"item read while another is left over", byCost, []arrival{{0, 2, 6}, {90 * ms, 1, 1}, {100500 * us, 1, 1}}, "0s:1 101ms:3"},
		{"backlog with a cost limit", byCost, []arrival{{0, 7, 3}}, "0s:3 100ms:3 201ms:1"},
		{"backlog with a slow Cost", limits{MaxCost: 8, Cost: slowCost, MaxWait: 50 * ms}, []arrival{{0, 16, 1}}, "16ms:8 130ms:8"},
		{"MaxWait limits a slow Cost", limits{MaxCost: 99, Cost: slowCost, MaxWait: 7 * ms}, []arrival{{0, 9, 1}}, "9ms:4 116ms:4 217ms:1"},
		{"MaxWait below the grace period", limits{MaxWait: 100 * us}, []arrival{{0, 1, 1}, {60 * ms, 5, 1}}, "100µs:1 100.2ms:5"},
		{"largest MaxWait", limits{MaxWait: math.MaxInt64}, []arrival{{0, 1, 1}, {60 * ms, 1, 1}}, "1h0m0.06s:2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				var got []string
				for chunk, err := range batch.ChunkBy(queueOf(c.arrivals), c.limits)(t.Context()) {
					if err != nil {
						t.Fatal(err)
					}
					got = append(got, fmt.Sprintf("%v:%d", time.Since(start), len(chunk)))
					time.Sleep(100 * ms)
				}
				if got := strings.Join(got, " "); got != c.want {
					t.Errorf("got the batches %q, want %q", got, c.want)
				}
			})
		})
	}
}

// endlessThrees returns a source that yields the number 3 until it is stopped, and counts the items in read.
func endlessThrees(read *atomic.Int64) intSource {
	return sourceOf(func(_ context.Context, yield func(int, error) bool) {
		for read.Add(1); yield(3, nil); {
			read.Add(1)
		}
	})
}

// TestChunkByReadsAtMostTwoItemsAhead also checks that a cancellation loses none of those items.
func TestChunkByReadsAtMostTwoItemsAhead(t *testing.T) {
	for maxCost, wantAhead := range map[int]int64{9: 1, 10: 2} { // with a limit of 10, an item is left over
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
			defer cancel()
			var read atomic.Int64
			var delivered int64
			var lastErr error
			limits := batch.Limits[int]{MaxCost: maxCost, Cost: valueAsCost, MaxWait: time.Millisecond}
			for chunk, err := range batch.ChunkBy(endlessThrees(&read), limits)(ctx) {
				delivered, lastErr = delivered+int64(len(chunk)), err
				time.Sleep(time.Second)
				if ahead := read.Load() - delivered; ctx.Err() == nil && ahead != wantAhead {
					t.Errorf("with MaxCost %d, ChunkBy read %d items ahead, want %d", maxCost, ahead, wantAhead)
				}
			}
			if delivered != read.Load() || !errors.Is(lastErr, context.DeadlineExceeded) {
				t.Errorf("got %d of %d items and then %v, want all items and the context's error", delivered, read.Load(), lastErr)
			}
		})
	}
}

// The synctest bubble fails this test if the source's goroutine is still blocked at the end.
func TestChunkByStopsTheSourceIfTheLoopPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer func() {
			if value := recover(); value != "bug" {
				t.Errorf("got the panic %v, want the loop body's", value)
			}
		}()
		limits := batch.Limits[int]{MaxCost: 10, Cost: valueAsCost, MaxWait: time.Second}
		for range batch.ChunkBy(endlessThrees(new(atomic.Int64)), limits)(t.Context()) {
			synctest.Wait()
			panic("bug")
		}
	})
}

func TestChunkByYieldsItemsBeforeAnError(t *testing.T) {
	items := []int{4, 5, 6}
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	for _, c := range []struct {
		want   string
		source intSource
	}{
		{"broken", itemsThen(items, func() error { return errors.New("broken") })},
		{"panic: bug", itemsThen(items, func() error { panic("bug") })},
		{"Goexit", itemsThen(items, func() error { runtime.Goexit(); return nil })},
		{"Cost returned -1", itemsThen([]int{4, 5, 6, -1, 1}, noError)},
		{"shutting down", sourceOf(func(_ context.Context, yield func(int, error) bool) { // ignores its context
			for item := 4; item < 20 && yield(item, nil); item++ {
				if item == 5 {
					cancel(errors.New("shutting down"))
				}
			}
		})},
	} {
		chunks, err := collectChunks(ctx, c.source, batch.Limits[int]{MaxCost: 10, Cost: valueAsCost})
		if fmt.Sprint(chunks) != "[[4 5] [6]]" || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v and %v, want [[4 5] [6]] and an error with %q", chunks, err, c.want)
		}
	}
}

func TestChunkByWaitsForTheCancelledSource(t *testing.T) {
	for _, available := range []int{2, 100} { // the source is blocked in a read, or in yield
		synctest.Test(t, func(t *testing.T) {
			hasReturned := false
			source := sourceOf(func(ctx context.Context, yield func(int, error) bool) {
				for i := 0; i < available && yield(i, nil); i++ {
				}
				<-ctx.Done()
				<-time.After(time.Minute)
				hasReturned = true
			})
			for range batch.ChunkBy(source, batch.Limits[int]{MaxItems: 2})(t.Context()) {
				synctest.Wait()
				break
			}
			if !hasReturned {
				t.Error("the loop ended before the source had returned")
			}
		})
	}
}

func TestChunkByRejectsInvalidLimits(t *testing.T) {
	for _, limits := range []batch.Limits[int]{
		{}, {MaxItems: -1, MaxWait: 1}, {MaxItems: 1, MaxWait: -1}, {MaxItems: 1, MaxCost: -1}, {MaxCost: 1}, {MaxItems: 1, Cost: valueAsCost},
	} {
		if chunks, err := collectChunks(t.Context(), itemsThen([]int{1}, noError), limits); err == nil || chunks != nil {
			t.Errorf("%+v: got %v and %v, want only an error", limits, chunks, err)
		}
	}
}
