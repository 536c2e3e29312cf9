package batch_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// countingAllocator is an Allocator that counts the slabs in use.
type countingAllocator struct {
	inUse   atomic.Int64
	lastPut []byte // the last slab passed to Put
	err     error
}

func (c *countingAllocator) Get(n int) ([]byte, error) {
	if c.err != nil {
		return nil, c.err
	}
	c.inUse.Add(1)
	return make([]byte, n), nil
}

func (c *countingAllocator) Put(slab []byte) {
	c.inUse.Add(-1)
	c.lastPut = slab
}

func newImageLabelLayout(t *testing.T, rows int) batch.Layout {
	t.Helper()
	l, err := batch.NewLayout([]batch.Field{{"image", batch.Uint8, []int{4, 4}}, {"label", batch.Int64, nil}}, rows)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestBatchRetainAndRelease(t *testing.T) {
	step := batch.Step{Epoch: 1, Index: 2, Samples: []int{7, 8, 9}}
	slabs := &countingAllocator{}
	b, err := batch.New(step, newImageLabelLayout(t, 3), slabs)
	if err != nil {
		t.Fatal(err)
	}
	if b.Bytes() != 128 || len(b.Slab) != 128 || !reflect.DeepEqual(b.Step, step) {
		t.Errorf("a batch of %d bytes, %d in the slab, for %v", b.Bytes(), len(b.Slab), b.Step)
	}
	labels := batch.View[int64](b.Column("label"))
	copy(labels, []int64{1, 2, 3})
	if got := batch.View[int64](b.Column("label")); !reflect.DeepEqual(got, []int64{1, 2, 3}) || len(b.Column("image").Data) != 48 {
		t.Errorf("got labels %v and %d image bytes, want [1 2 3] and 48", got, len(b.Column("image").Data))
	}

	slab := b.Slab
	b.Retain()
	b.Release()
	if slabs.inUse.Load() != 1 || b.Slab == nil {
		t.Error("the slab was freed although the batch is retained")
	}
	b.Release()
	if slabs.inUse.Load() != 0 || &slabs.lastPut[0] != &slab[0] || len(slabs.lastPut) != len(slab) || b.Slab != nil {
		t.Error("the last Release didn't free the slab")
	}
	checkPanics(t, "the batch was released", func() { b.Column("label") })
	checkPanics(t, "batch: Retain called on a batch that was already released", b.Retain)
}

func TestDoubleReleasePanics(t *testing.T) {
	slabs := &countingAllocator{}
	b, err := batch.New(batch.Step{}, newImageLabelLayout(t, 0), slabs)
	if err != nil {
		t.Fatal(err)
	}
	b.Release()
	checkPanics(t, "batch: Release called on a batch that was already released", b.Release)
	if n := slabs.inUse.Load(); n != 0 {
		t.Errorf("%d slabs are out, want 0", n)
	}
}

// When many goroutines release a batch concurrently, its memory is freed exactly once.
func TestConcurrentRelease(t *testing.T) {
	slabs := &countingAllocator{}
	b, err := batch.New(batch.Step{Samples: []int{0}}, newImageLabelLayout(t, 1), slabs)
	if err != nil {
		t.Fatal(err)
	}
	var holders sync.WaitGroup
	for range 50 {
		b.Retain()
		holders.Go(func() {
			_ = b.Column("image").Data[0]
			b.Release()
		})
	}
	b.Release()
	holders.Wait()
	if n := slabs.inUse.Load(); n != 0 {
		t.Errorf("%d slabs are out, want 0", n)
	}
}

func TestNewErrors(t *testing.T) {
	full := errors.New("no slab is left")
	for _, tt := range []struct {
		samples []int
		alloc   batch.Allocator
		want    string
	}{
		{[]int{1}, nil, "batch: the layout has 2 rows, but the step has 1 samples; pass len(step.Samples) as the row count to NewLayout"},
		{[]int{1, 2}, &countingAllocator{err: full}, "batch: failed to allocate 128 bytes for 2 rows: no slab is left"},
	} {
		if b, err := batch.New(batch.Step{Samples: tt.samples}, newImageLabelLayout(t, 2), tt.alloc); b != nil || err == nil || err.Error() != tt.want {
			t.Errorf("batch %v, error %v, want %q", b, err, tt.want)
		}
	}
}

func makeSampleIndices(n int) []int {
	all := make([]int, n)
	for k := range all {
		all[k] = 100 + k
	}
	return all
}

// Collate reads up to 64 samples concurrently by default, and returns them in the requested order regardless of which
// read finishes first.
func TestCollatePreservesOrder(t *testing.T) {
	for _, n := range []int{0, 1, 63, 64, 65, 200} {
		synctest.Test(t, func(t *testing.T) {
			var now, most atomic.Int64
			get := func(_ context.Context, epoch, sample int) (string, error) {
				k := now.Add(1)
				for old := most.Load(); k > old && !most.CompareAndSwap(old, k); old = most.Load() {
				}
				time.Sleep(time.Duration(sample*7919%13+1) * time.Second)
				now.Add(-1)
				return fmt.Sprint(epoch, "/", sample), nil
			}
			fetch := batch.Collate(get, func(_ batch.Step, parts []string) ([]string, error) { return parts, nil }, 0)
			got, err := fetch(t.Context(), batch.Step{Epoch: 5, Samples: makeSampleIndices(n)})
			want := make([]string, n)
			for k := range want {
				want[k] = fmt.Sprint(5, "/", 100+k)
			}
			if err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("fetch = %v, %v; want %v", got, err, want)
			}
			if most := int(most.Load()); most != min(n, 64) {
				t.Errorf("%d samples: got %d concurrent reads, want %d", n, most, min(n, 64))
			}
		})
	}
}

func TestCollateErrors(t *testing.T) {
	cause := errors.New("no such file")
	for _, tt := range []struct {
		name string
		fail func() error
		want string
		is   error
	}{
		{"error", func() error { return cause }, "sample 103: no such file", cause},
		{"panic", func() error { panic("boom") }, "sample 103: panic: boom\n", nil},
		{"goexit", func() error { runtime.Goexit(); return nil }, "sample 103: the read function called runtime.Goexit", nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var begun, ended atomic.Int64
				get := func(ctx context.Context, epoch, sample int) (int, error) {
					begun.Add(1)
					defer ended.Add(1)
					if sample == 103 {
						time.Sleep(time.Second / 2) // wait until 64 reads are in progress
						return 0, tt.fail()
					}
					time.Sleep(time.Second) // ignores ctx
					return sample, nil
				}
				joined := false
				fetch := batch.Collate(get, func(_ batch.Step, parts []int) (int, error) { joined = true; return len(parts), nil }, 0)
				got, err := fetch(t.Context(), batch.Step{Samples: makeSampleIndices(150)})
				if b, e := begun.Load(), ended.Load(); b != e {
					t.Errorf("%d of %d reads are still running", b-e, b)
				}
				if tt.name != "goexit" && begun.Load() != 64 {
					t.Errorf("%d reads, want 64: none may start after the error", begun.Load())
				}
				var at *batch.SampleError
				if !errors.As(err, &at) || at.Sample != 103 || !strings.HasPrefix(err.Error(), tt.want) {
					t.Errorf("the error is %v, want %q", err, tt.want)
				}
				if tt.is != nil && !errors.Is(err, tt.is) {
					t.Errorf("%v does not wrap its cause", err)
				}
				if joined || got != 0 {
					t.Errorf("joined: %v, %d parts", joined, got)
				}
			})
		})
	}
}

// If the read function panics, Collate returns an error that includes the stack trace.
func TestCollateStack(t *testing.T) {
	fetch := batch.Collate(func(context.Context, int, int) (int, error) { panic("boom") }, func(batch.Step, []int) (int, error) { return 0, nil }, 0)
	if _, err := fetch(t.Context(), batch.Step{Samples: makeSampleIndices(1)}); !strings.Contains(err.Error(), "TestCollateStack.func1") {
		t.Errorf("%v lacks the function that panicked", err)
	}
}

func TestCollateReturnsJoinError(t *testing.T) {
	cause := errors.New("rows of different lengths")
	get := func(_ context.Context, _, sample int) (int, error) { return sample, nil }
	fetch := batch.Collate(get, func(batch.Step, []int) (*int, error) { return nil, cause }, 0)
	if got, err := fetch(t.Context(), batch.Step{Samples: makeSampleIndices(2)}); got != nil || !errors.Is(err, cause) {
		t.Errorf("fetch = %v, %v; want nil, %v", got, err, cause)
	}
}

// If the context is canceled, Collate returns the cancellation cause instead of a SampleError.
func TestCollateCancel(t *testing.T) {
	stop := errors.New("enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(stop)
	get := func(context.Context, int, int) (int, error) {
		t.Error("a sample was read after the context was canceled")
		return 0, nil
	}
	_, err := batch.Collate(get, func(batch.Step, []int) (int, error) { return 0, nil }, 0)(ctx, batch.Step{Samples: makeSampleIndices(3)})
	if err != stop {
		t.Errorf("the error is %v, want %v", err, stop)
	}
}

// Collate passes the Step to the join function, so that it can exclude padding rows. The number of concurrent reads
// never exceeds the given limit.
func TestCollateWithPaddingAndConcurrencyLimit(t *testing.T) {
	var reading, most atomic.Int32
	get := func(_ context.Context, _, sample int) (int, error) {
		n := reading.Add(1)
		defer reading.Add(-1)
		for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
		}
		runtime.Gosched()
		return sample, nil
	}
	sum := func(step batch.Step, samples []int) (total int, err error) {
		for _, s := range samples[:step.Rows()] {
			total += s
		}
		return total, nil
	}
	step := batch.Step{Samples: makeSampleIndices(100), Padded: 2}
	got, err := batch.Collate(get, sum, 3)(t.Context(), step)
	want := 0
	for _, s := range step.Samples[:98] {
		want += s
	}
	if err != nil || got != want || most.Load() > 3 {
		t.Errorf("%d, %v, want %d; %d reads at once", got, err, want, most.Load())
	}
}

func TestFromBuildsBatchFromColumns(t *testing.T) {
	step := batch.Step{Samples: []int{1, 2, 3}}
	b, err := batch.From(step, batch.Values("x", []float32{1, 2, 3, 4, 5, 6}, 2), batch.Values("y", []int16{-1, 0, 1}), batch.Ragged("z", [][]uint8{{1}, nil, {2, 3}}))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if x, y, z := batch.View[float32](b.Column("x")), b.Column("y"), b.Column("z"); x[5] != 6 || !slices.Equal(batch.Append([]float64{7}, y), []float64{7, -1, 0, 1}) ||
		!slices.Equal(z.Offsets, []int32{0, 1, 1, 3}) || !slices.Equal(z.Data, []byte{1, 2, 3}) {
		t.Errorf("the batch differs from the columns passed to From: x = %v, y = %v, z = %+v", x, y, z)
	}
	if _, err := batch.From(step, batch.Values("x", []int8{1, 2})); err == nil || !strings.Contains(err.Error(), "column x int8 has 2 rows, but the step has 3 samples") {
		t.Errorf("got error %v, want a row count mismatch", err)
	}
	checkPanics(t, "cannot split 5 values evenly into rows of column x int8[2]", func() { batch.Values("x", make([]int8, 5), 2) })
}

func TestFromValidatesColumnSizesAndOffsets(t *testing.T) {
	column := func(bytes int, shape []int, offsets ...int32) batch.Column {
		return batch.Column{Field: batch.Field{Name: "x", Type: batch.Float16, Shape: shape}, Rows: 2, Data: make([]byte, bytes), Offsets: offsets}
	}
	ragged := []int{-1}
	for _, tt := range []struct {
		column batch.Column
		want   string // expected error substring, or "" for success
	}{
		{column(12, []int{3}), ""},
		{column(0, []int{0}), ""},
		{column(6, ragged, 0, 0, 3), ""},
		{column(12, []int{-1, 2}, 0, 1, 3), ""},
		{column(6, []int{3}), "6 bytes of Data, but 2 rows require 12"},
		{column(24, []int{3}), "24 bytes of Data, but 2 rows require 12"},
		{column(0, nil), "0 bytes of Data"},
		{column(4, ragged, 0, 1, 3), "4 bytes of Data, but 3 items require 6"},
		{column(12, ragged, 0, 1, 3), "12 bytes of Data"},
		{column(6, []int{-1, 2}, 0, 1, 3), "require 12"},
		{column(6, ragged), "0 Offsets for 2 rows"},
		{column(6, ragged, 1, 3), "2 Offsets for 2 rows"},
		{column(6, ragged, 0, 1, 3, 3), "4 Offsets for 2 rows"},
		{column(6, ragged, 1, 2, 3), "start at 1"},
		{column(6, ragged, -1, 2, 3), "start at -1"},
		{column(6, ragged, 0, 4, 3), "decrease from 4 to 3 in row 1"},
		{column(6, []int{-2}, 0, 1, 3), "shape [-2]"},
		{column(4, []int{1, -1, -1}), "shape [1 -1 -1]"},
		{column(0, []int{1 << 62, 4}), "too large"},
	} {
		b, err := batch.From(batch.Step{Samples: []int{7, 8}}, tt.column)
		if err == nil {
			b.Release()
		}
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: error %v, want %q", tt.column, err, tt.want)
		}
	}
}

func TestFromAcceptsEmptyRaggedColumn(t *testing.T) {
	b, err := batch.From(batch.Step{}, batch.Column{Field: batch.Field{Name: "x", Type: batch.Uint8, Shape: []int{-1}}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if offsets := b.Column("x").Offsets; !slices.Equal(offsets, []int32{0}) {
		t.Errorf("Offsets = %v, want [0]", offsets)
	}
}

func TestAppendConvertsNumericTypes(t *testing.T) {
	if got := batch.Append([]int(nil), batch.Values("x", []int8{-1})); got[0] != -1 {
		t.Errorf("Append = %v, want [-1]", got)
	}
	for _, c := range []batch.Column{
		batch.Values("", []int8{7}), batch.Values("", []int16{7}), batch.Values("", []int32{7}), batch.Values("", []int64{7}),
		batch.Values("", []uint8{7}), batch.Values("", []uint16{7}), batch.Values("", []uint32{7}), batch.Values("", []uint64{7}),
		batch.Values("", []float32{7}), batch.Values("", []float64{7}),
	} {
		if got := batch.Append([]int{1}, c); !slices.Equal(got, []int{1, 7}) {
			t.Errorf("Append(%v column) = %v, want [1 7]", c.Type, got)
		}
	}
	checkPanics(t, "use View[uint16]", func() { batch.Append([]int(nil), batch.Column{Field: batch.Field{Type: batch.Float16}}) })
}

func TestHostAccessToDeviceBatchPanics(t *testing.T) {
	b := &batch.Batch{Addr: 4096}
	checkPanics(t, "the host cannot access", func() { b.Column("x") })
	checkPanics(t, "already released, is in device memory", func() { b.Retain() })
}
