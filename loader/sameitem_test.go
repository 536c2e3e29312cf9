package loader_test

import (
	"context"
	"iter"
	"math"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/loader"
)

type references struct{ atomic.Int64 }

func (r *references) Retain()  { r.Add(1) }
func (r *references) Release() { r.Add(-1) }

// annotatedItem gets Retain and Release from an embedded field, like a user-defined struct that wraps a batch.
type annotated struct {
	*references
	words []string
	score float64
}

// incomparableItem is a reference-counted item with fields that == cannot compare reliably: a slice, a map, an
// interface, and a float that may be NaN.
type selfCounting struct {
	count *atomic.Int64
	words []string
	index map[string]int
	extra any
	score [1]float32
}

func (s selfCounting) Retain()  { s.count.Add(1) }
func (s selfCounting) Release() { s.count.Add(-1) }

type referenceList []*references

func (l referenceList) Retain()  { l[0].Retain() }
func (l referenceList) Release() { l[0].Release() }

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

func same[T any](item T) T { return item }

func TestMapReleasesEachReferenceOnce(t *testing.T) {
	words := []string{"ash"}
	for name, run := range map[string]func(a, b *references){
		"a slice": func(a, _ *references) { mapOne(t, annotated{a, words, 0}, same) },
		"a NaN":   func(a, _ *references) { mapOne(t, annotated{a, nil, math.NaN()}, same) },
		"changed fields, with Retain": func(a, _ *references) {
			mapOne(t, annotated{a, words, 0}, func(item annotated) annotated { item.Retain(); return annotated{item.references, []string{"elm"}, 1} })
		},
		"a replaced reference": func(a, b *references) {
			mapOne(t, annotated{a, words, 0}, func(item annotated) annotated { b.Retain(); item.references = b; return item })
		},
		"another type that retains": func(a, _ *references) {
			mapOne(t, a, func(item *references) annotated { item.Retain(); return annotated{references: item} })
		},
		"a nil result": func(a, _ *references) { mapOne(t, a, func(*references) any { return nil }) },
		"a list":       func(a, _ *references) { mapOne(t, referenceList{a}, same) },
		"its own counter": func(a, _ *references) {
			mapOne(t, selfCounting{&a.Int64, words, map[string]int{}, words, [1]float32{float32(math.NaN())}}, same)
		},
		"another counter": func(a, b *references) {
			mapOne(t, selfCounting{count: &a.Int64}, func(selfCounting) selfCounting { b.Retain(); return selfCounting{count: &b.Int64} })
		},
	} {
		var a, b references
		if run(&a, &b); a.Load() != 0 || b.Load() != 0 {
			t.Errorf("%s: %d and %d references are left, want 0", name, a.Load(), b.Load())
		}
	}
}
