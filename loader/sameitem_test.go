package loader_test

import (
	"context"
	"iter"
	"math"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/loader"
)

type refCounter struct{ atomic.Int64 }

func (r *refCounter) Retain()  { r.Add(1) }
func (r *refCounter) Release() { r.Add(-1) }

// annotatedItem gets Retain and Release from an embedded field, like a user-defined struct that wraps a batch.
type annotatedItem struct {
	*refCounter
	words []string
	score float64
}

// incomparableItem is a reference-counted item with fields that == cannot compare reliably: a slice, a map, an
// interface, and a float that may be NaN.
type incomparableItem struct {
	count *atomic.Int64
	words []string
	index map[string]int
	extra any
	score [1]float32
}

func (s incomparableItem) Retain()  { s.count.Add(1) }
func (s incomparableItem) Release() { s.count.Add(-1) }

type refCounterList []*refCounter

func (l refCounterList) Retain()  { l[0].Retain() }
func (l refCounterList) Release() { l[0].Release() }

// mapOne passes one item through Map.
func mapOne[S, T any](t *testing.T, item S, prepare func(S) T) {
	source := func(context.Context) iter.Seq2[S, error] {
		return func(yield func(S, error) bool) { yield(item, nil) }
	}
	for _, err := range loader.Map(t.Context(), source, func(_ context.Context, item S) (T, error) { return prepare(item), nil }, loader.Config{}) {
		if err != nil {
			t.Error(err)
		}
	}
}

func identity[T any](item T) T { return item }

func TestMapReleasesEachReferenceOnce(t *testing.T) {
	words := []string{"ash"}
	for name, run := range map[string]func(a, b *refCounter){
		"a slice": func(a, _ *refCounter) { mapOne(t, annotatedItem{a, words, 0}, identity) },
		"a NaN":   func(a, _ *refCounter) { mapOne(t, annotatedItem{a, nil, math.NaN()}, identity) },
		"changed fields, with Retain": func(a, _ *refCounter) {
			mapOne(t, annotatedItem{a, words, 0}, func(item annotatedItem) annotatedItem {
				item.Retain()
				return annotatedItem{item.refCounter, []string{"elm"}, 1}
			})
		},
		"a replaced reference": func(a, b *refCounter) {
			mapOne(t, annotatedItem{a, words, 0}, func(item annotatedItem) annotatedItem { b.Retain(); item.refCounter = b; return item })
		},
		"another type that retains": func(a, _ *refCounter) {
			mapOne(t, a, func(item *refCounter) annotatedItem { item.Retain(); return annotatedItem{refCounter: item} })
		},
		"a nil result": func(a, _ *refCounter) { mapOne(t, a, func(*refCounter) any { return nil }) },
		"a list":       func(a, _ *refCounter) { mapOne(t, refCounterList{a}, identity) },
		"its own counter": func(a, _ *refCounter) {
			mapOne(t, incomparableItem{&a.Int64, words, map[string]int{}, words, [1]float32{float32(math.NaN())}}, identity)
		},
		"another counter": func(a, b *refCounter) {
			mapOne(t, incomparableItem{count: &a.Int64}, func(incomparableItem) incomparableItem { b.Retain(); return incomparableItem{count: &b.Int64} })
		},
	} {
		var a, b refCounter
		if run(&a, &b); a.Load() != 0 || b.Load() != 0 {
			t.Errorf("%s: %d and %d references are left, want 0", name, a.Load(), b.Load())
		}
	}
}
