package compat

import (
	"reflect"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

type storedStruct struct {
	ID     int64 `json:"id"`
	Text   string
	Even   bool
	Score  *float64
	Pixels [2][2]uint8
	Tokens []int32
	Tags   []string
	Counts map[string]int
	Author struct{ Name string }
}

// Scanning shard files that an earlier release wrote from Go structs returns the original struct values.
func TestShardsFromStructs(t *testing.T) {
	want := []storedStruct{
		{1, "é", false, new(0.5), [2][2]uint8{{1, 2}, {3, 4}}, []int32{7, -1}, []string{"a", ""}, map[string]int{"b": 2}, struct{ Name string }{"c"}},
		{ID: 1 << 60, Even: true, Tokens: []int32{}, Tags: []string{}, Counts: map[string]int{}},
	}
	step := batch.Step{Samples: []int{0, 1}}
	forReleasesSince(t, sixth, func(t *testing.T, r release) {
		if r.isRecording() {
			b, err := batch.FromStructs(step, want)
			check(t, err)
			w, err := shards.Create(r.path("structs"), shards.WriterConfig{})
			check(t, err)
			check(t, w.WriteBatch(b))
			check(t, w.Close())
		}
		table, err := shards.Open(r.path("structs"), shards.Options{Nulls: true, Cache: t.TempDir()})
		check(t, err)
		defer table.Close()
		b, err := table.Read(t.Context(), step)
		check(t, err)
		got, err := batch.Scan[storedStruct](b)
		check(t, err)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}
