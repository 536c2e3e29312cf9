package streamstate

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine/runstate"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/storage"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/sampler"
)

// TestResumeWithDifferentGlobalBatchSize verifies the example in the package documentation: a stream resumes at the
// same row position after the global batch size or the world size changes.
func TestResumeWithDifferentGlobalBatchSize(t *testing.T) {
	dir := t.TempDir()
	for i := range 4 {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".jsonl")), []byte(`{"id": 1}`), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	opts := storage.Options{Context: t.Context(), Warn: func(string) {}}
	set, err := view.OpenStream(stream.Config{Path: dir, Options: opts}, 40, view.Copied)
	if err != nil {
		t.Fatal(err)
	}
	defer set.Close()
	first, err := New(RunConfig{Data: runstate.Data{Set: set, Global: 4, World: 1}})
	if err != nil {
		t.Fatal(err)
	}
	cursor := sampler.Cursor{Order: first.encode(), Global: 4, Step: 3}
	saved, err := Parse(cursor.Order)
	if err != nil {
		t.Fatal(err)
	}
	const oneStage = `[{"rows":40,"weights":[1]}]`
	for _, c := range []struct {
		global, world, step int
		stages              string
	}{
		{4, 2, 3, oneStage},
		{12, 1, 1, oneStage},
		{6, 1, 2, `[{"rows":40,"weights":[1],"to":[0,12]},{"global":6,"from":[0,12]}]`},
	} {
		next, err := saved.Resume(RunConfig{Data: runstate.Data{Set: set, Global: c.global, World: c.world}}, cursor)
		if err != nil {
			t.Fatal(err)
		}
		if next.Slots != 4 || next.At.Position != c.step*c.global || next.Changes != nil || !strings.HasSuffix(next.encode(), c.stages+"}") {
			t.Errorf("%+v: resuming gave %d slots, position %d, changes %q and state %s; want 4 slots, position %d, no changes and stages %s",
				c, next.Slots, next.At.Position, next.Changes, next.encode(), c.step*c.global, c.stages)
		}
	}
}
