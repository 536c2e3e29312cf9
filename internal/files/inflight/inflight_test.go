package inflight

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// fakeStorage simulates request latency on synctest's fake clock, and records the peak number of concurrent requests.
type fakeStorage struct {
	mu                 sync.Mutex
	active, peak, done int
}

func (s *fakeStorage) request(ctx context.Context, l *Limiter, latency time.Duration) error {
	return l.Do(ctx, "file", 0, func() error {
		s.mu.Lock()
		s.active++
		s.peak = max(s.peak, s.active)
		s.mu.Unlock()
		<-time.After(latency)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.active--
		s.done++
		return nil
	})
}

func TestConcurrencyAdaptsToLatency(t *testing.T) {
	quick := func(int) time.Duration { return 10 * time.Microsecond }
	slow := func(int) time.Duration { return 5 * time.Millisecond }
	every := func(n int) func(int) time.Duration {
		return func(i int) time.Duration {
			if i%n == 0 {
				return slow(i)
			}
			return quick(i)
		}
	}
	for name, c := range map[string]struct {
		latency     func(int) time.Duration
		bound, want int
	}{
		"warm":          {quick, 24, 2},
		"rare delays":   {every(50), 24, 2},
		"slow":          {slow, 24, 24},
		"partly cached": {every(3), 24, 24},
		"one slot":      {slow, 1, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			l, s := newLimiter(c.bound), new(fakeStorage)
			err := l.For(t.Context(), 3, 1, func(ctx context.Context, _ int) error {
				return l.For(ctx, 500, 2, func(ctx context.Context, i int) error { return s.request(ctx, l, c.latency(i)) })
			})
			if err != nil || s.done != 1500 || s.peak != c.want {
				t.Errorf("%s: %d requests, up to %d at once, and the error %v: want 1500 and %d", name, s.done, s.peak, err, c.want)
			}
			if len(l.slots)+len(l.extraGoroutines) > 0 {
				t.Errorf("%s: %d slots and %d goroutines are still taken", name, len(l.slots), len(l.extraGoroutines))
			}
		})
	}
}

func TestLimiterWaitRespectsContextDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimiter(1)
		l.acquire(t.Context())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		file := make([]byte, 10)
		pages := Pages{Limiter: l, Cold: true}
		pages.Add(&Mapped{Name: "file", Data: file}, file)
		for _, err := range []error{pages.Load(ctx), new(fakeStorage).request(ctx, l, 0)} {
			if err != context.DeadlineExceeded {
				t.Errorf("got %v, want context.DeadlineExceeded", err)
			}
		}
	})
}

func TestEnvironmentVariableLowersRequestLimit(t *testing.T) {
	for text, want := range map[string]int{"": 64, "16": 4, "1": 1, "1000": 64, "0": 0, "-1": 0, "many": 0} {
		t.Setenv(maxRequestsEnv, text)
		l, err := New(4)
		if (err != nil) != (want == 0) || err == nil && cap(l.slots) != want {
			t.Errorf("%q gives the error %v, or another share than %d", text, err, want)
		}
	}
}

func TestCoalesceCoversEachRequestedBlockOnce(t *testing.T) {
	const block = 32 << 10
	random := rand.New(rand.NewPCG(1, 2))
	memory := make([]byte, 4<<20)
	files := map[string]*Mapped{"a": {Name: "a", Data: memory[:2<<20]}, "b": {Name: "b", Data: memory[2<<20 : 4<<20-100]}}
	for range 200 {
		pages := Pages{Limiter: newLimiter(3), Cold: true, Block: block}
		want, got := map[string]int{}, map[string]int{}
		for range random.IntN(20) {
			name := string("ab"[random.IntN(2)])
			file := files[name].Data
			begin := random.IntN(len(file))
			end := min(len(file), begin+1+random.IntN(1<<random.IntN(20)))
			pages.Add(files[name], file[begin:end])
			for i := begin / block; i*block < end; i++ {
				want[fmt.Sprint(name, i)] = 1
			}
		}
		for _, p := range coalesce(pages.ranges, block) {
			if len(p.bytes()) > maxRangeBytes {
				t.Fatalf("a request has %d bytes", len(p.bytes()))
			}
			for i := p.begin / block; i*block < p.end; i++ {
				got[fmt.Sprint(p.file.Name, i)]++
			}
		}
		if !maps.Equal(got, want) {
			t.Fatalf("the blocks are %v, want %v", got, want)
		}
		if err := pages.Load(t.Context()); err != nil || len(pages.Limiter.slots) > 0 {
			t.Fatalf("Load leaves %d slots taken, with the error %v", len(pages.Limiter.slots), err)
		}
	}
}

func TestForVisitsEachIndexOnceWhenStorageSlowsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s, calls := newLimiter(8), new(fakeStorage), make([]int, 100)
		l.For(t.Context(), len(calls), 1, func(ctx context.Context, i int) error {
			calls[i]++
			return s.request(ctx, l, time.Duration(i/50)*time.Second)
		})
		if slices.Min(calls) != 1 || slices.Max(calls) != 1 || s.peak != 8 {
			t.Errorf("got call counts %v and peak concurrency %d, want one call per index and 8", calls, s.peak)
		}
	})
}
