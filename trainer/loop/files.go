package loop

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/trainer"
)

// tableTraits returns the traits of data if it is a shards.Table, and otherwise the zero value.
func tableTraits(data Data) traits.Traits {
	table, ok := handle.TableOf(data)
	if _, isPipeline := data.(pipeline); !ok || isPipeline {
		return traits.Traits{}
	}
	return table.Traits()
}

// tableFiles returns the fingerprint of data's files if data is a shards.Table, and otherwise the zero value. A
// pipeline has the fingerprint in its cursors instead.
func (r *Run) tableFiles(data Data) fingerprint.Files {
	listing := tableTraits(data).Files
	if listing == nil {
		return fingerprint.Files{}
	}
	warn := func(message string) { r.Log.Warn(message) }
	files := fingerprint.New([]*fingerprint.Listing{listing}, data.Len(), nil, warn)
	return fingerprint.Files{Sources: []fingerprint.Source{files.Source}}
}

// checkRanksHaveSameFiles returns an error on all ranks if they read different files. The ranks divide the
// rows by number, so they would then repeat some rows and miss others. field is the name of data in Run.
func (t *training) checkRanksHaveSameFiles(ctx context.Context, field string, data Data) error {
	if t.group.Size() == 1 {
		return nil
	}
	mine := t.tableFiles(data)
	if plan, ok := planOf(data); ok {
		var err error
		if mine, _, err = fingerprint.Cut(plan.CursorAt(t.Epochs, 0).Order); err != nil {
			return err
		}
	}
	prefixes, err := trainer.Gather(ctx, t.group, mine.Prefix())
	if err != nil {
		return err
	}
	// Remote files can match two local copies that differ from each other, so compare all pairs.
	type variant struct {
		rank  int
		files fingerprint.Files
	}
	var variants []variant
	seen := map[string]bool{"": true}
	for rank, prefix := range prefixes {
		if seen[prefix] {
			continue
		}
		seen[prefix] = true
		files, _, err := fingerprint.Cut(prefix)
		if err != nil {
			return err
		}
		for _, earlier := range variants {
			if mismatch := earlier.files.Mismatch(files); mismatch != "" {
				return fmt.Errorf("loop: rank %d has different data in Run.%s than rank %d (%s), so some rows would be repeated and others missed; "+
					"give all ranks the same files, or copies of them", rank, field, earlier.rank, mismatch)
			}
		}
		variants = append(variants, variant{rank, files})
	}
	return nil
}
