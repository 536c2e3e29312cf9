package engine_test

import (
	"reflect"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

func TestFromResumesAfterEveryStep(t *testing.T) {
	run := func(from sampler.Cursor, epochs int) (steps [][]int, cursors []sampler.Cursor) {
		p := openDataset(t, engine.Own("numbers", numbers(10)), engine.Config{BatchSize: 4})
		steps = [][]int{}
		for b, err := range p.From(t.Context(), from, epochs) {
			if err != nil {
				t.Fatal(err)
			}
			steps = append(steps, batch.Append([]int{}, b.Column("id")))
			cursors = append(cursors, p.Cursor(b.Step))
		}
		return steps, cursors
	}
	all, cursors := run(sampler.Cursor{}, 2)
	if len(all) != 6 {
		t.Fatalf("two epochs have %d steps, want 6", len(all))
	}
	for i, cursor := range cursors {
		if got, _ := run(cursor, 2); !reflect.DeepEqual(got, all[i+1:]) {
			t.Errorf("after step %d: got %v, want %v", i, got, all[i+1:])
		}
	}
	if got, _ := run(cursors[5], 1); len(got) > 0 {
		t.Errorf("a cursor past the last epoch gave %v", got)
	}

	other := openDataset(t, engine.Own("numbers", numbers(11)), engine.Config{BatchSize: 4})
	var errs []error
	for _, err := range other.From(t.Context(), cursors[0], 2) {
		errs = append(errs, err)
	}
	if len(errs) != 1 || errs[0] == nil {
		t.Errorf("a cursor of other data gave %v, want one error", errs)
	}
}
