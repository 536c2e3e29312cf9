package engine_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

func TestResumeSuggestsOldGlobIfRowCountDiffers(t *testing.T) {
	dir := writeShards(t, idColumn(20))
	p, err := engine.Open(t.Context(), dir+"/**/*.arrow", engine.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	otherRows, otherSeed := p.Cursor(batch.Step{}), p.Cursor(batch.Step{})
	otherRows.Order, otherSeed.Seed = sampler.Shuffled(10).String(), 1
	for cursor, want := range map[sampler.Cursor]bool{otherRows: true, otherSeed: false} {
		if _, _, err := p.Resume(cursor); err == nil || strings.Contains(err.Error(), "open '"+filepath.ToSlash(dir)+"/*/*.arrow'") != want {
			t.Errorf("Resume(%+v) returned %v, want an error (with a suggested pattern: %t)", cursor, err, want)
		}
	}
}
