package tablelog

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

var (
	hudiData    = lazy.Regexp(`^(.+)_[-\d]+_(\d+)\.parquet$`)
	hudiInstant = lazy.Regexp(`\.hoodie/(?:timeline/)?(\d+)(?:_\d+)?\.(commit|deltacommit|replacecommit)$`)
)

// checkHudi verifies that each data file in t comes from a completed commit and is the only version in its Hudi file
// group.
func checkHudi(_ context.Context, t *Table) error {
	committed, groups := map[string]bool{}, map[string]bool{}
	for _, f := range t.log {
		if m := hudiInstant().FindStringSubmatch(f.Name); m != nil {
			committed[m[1]] = true
			if m[2] != "commit" {
				return fmt.Errorf("the Hudi timeline contains unsupported action %s", m[2])
			}
		}
	}
	for _, f := range t.data {
		m := hudiData().FindStringSubmatch(f.Name)
		if m == nil || !committed[m[2]] {
			return fmt.Errorf("the Hudi timeline has no commit for file %s", f.Name)
		} else if groups[m[1]] {
			return fmt.Errorf("the Hudi table contains several versions of the same data file (file group %s)", m[1])
		}
		groups[m[1]] = true
	}
	return nil
}
