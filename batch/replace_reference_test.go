package batch

import (
	"context"
	"errors"
	"iter"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// referenceReplaceBad is a simple but slow reference implementation of ReplaceBad. It rereads the whole batch after
// each bad sample.
func referenceReplaceBad(ctx context.Context, read func(context.Context, Step) (Step, error), n int, original Step) (_ Step, reported []int, _ error) {
	r := &replacer{
		allCandidates: func(_, sample int) iter.Seq[int] { return skipping.Below(n).After(sample) },
		report:        func(*SampleError) error { return nil },
	}
	for {
		step, err := r.replaceKnownBad(ctx, original, nil)
		if err != nil {
			return step, nil, err
		}
		step, err = read(ctx, step)
		bad := asBadSample(ctx, err, n)
		if bad == nil {
			return step, slices.Sorted(maps.Keys(r.bad)), err
		}
		if err := r.markBad(bad, original.Epoch); err != nil {
			return step, nil, err
		}
	}
}

func TestReplaceBadMatchesReferenceAndLoadsEachRowOnce(t *testing.T) {
	const n = 40
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		bad := random.Perm(n)[:random.IntN(n)]
		var loads atomic.Int64
		get := func(_ context.Context, _, sample int) (int, error) {
			if slices.Contains(bad, sample) {
				return 0, errors.New("damaged")
			}
			loads.Add(1)
			return sample, nil
		}
		read := Collate(get, func(step Step, values []int) (Step, error) { step.Samples = values; return step, nil }, 4)
		step := Step{Samples: random.Perm(n)[:16], Padded: random.IntN(3)}
		ctx := t.Context()
		if seed%2 == 0 {
			ctx = skipping.WithEachOnce(ctx)
		}
		var reported []int
		got, err := ReplaceBad(read, n, func(e *SampleError) error { reported = append(reported, e.Sample); return nil })(ctx, step)
		if int(loads.Load()) != len(got.Samples) {
			t.Fatalf("seed %d: loaded %d good samples for %d rows", seed, loads.Load(), len(got.Samples))
		}
		want, wantReported, wantErr := referenceReplaceBad(ctx, read, n, step)
		if err := errors.Join(err, wantErr); err != nil {
			t.Fatal(err)
		}
		if slices.Sort(reported); !reflect.DeepEqual(got, want) || !slices.Equal(reported, wantReported) {
			t.Fatalf("seed %d: got %v and bad samples %v, want %v and %v", seed, got, reported, want, wantReported)
		}
	}
}

func TestReplaceBadWithRemappedSampleIndices(t *testing.T) {
	const offset = 10
	damaged := errors.New("damaged")
	get := func(_ context.Context, _, sample int) (int, error) {
		if sample < offset+4 {
			return 0, damaged
		}
		return sample, nil
	}
	read := Collate(get, func(_ Step, values []int) ([]int, error) { return values, nil }, 1)
	wrapper := func(ctx context.Context, step Step) ([]int, error) {
		step.Samples = slices.Clone(step.Samples)
		for i := range step.Samples {
			step.Samples[i] += offset
		}
		values, err := read(ctx, step)
		if err != nil {
			bad, ok := err.(*SampleError)
			if !ok || bad.Err != damaged {
				t.Fatalf("got %#v, want a plain *SampleError with the error of get", err)
			}
			bad.Sample -= offset
		}
		return values, err
	}
	var reported []int
	report := func(e *SampleError) error { reported = append(reported, e.Sample); return nil }
	step := Step{Samples: []int{0, 1, 2, 3}}
	_, err := ReplaceBad(wrapper, 20, report)(t.Context(), step)
	if slices.Sort(reported); err != nil || !slices.Equal(reported, step.Samples) {
		t.Errorf("reported %v with error %v, want %v", reported, err, step.Samples)
	}
}
