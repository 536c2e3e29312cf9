package tablelog

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

var (
	hudiData    = lazy.Regexp(`^(.+)_[-\d]+_(\d+)\.parquet$`)
	hudiInstant = lazy.Regexp(`\.hoodie/(?:timeline/)?(\d+)(?:_\d+)?\.([a-z.]+)$`)
)

// checkHudi verifies that each selected file comes from a completed commit and is the only version in its Hudi file
// group. Hudi archives only completed commits, so a file that is older than the active timeline counts.
func checkHudi(_ context.Context, _ note.Sink, t *Table, selected []source.File) error {
	committed, groups := map[string]bool{}, map[string]bool{}
	oldest := ""
	for _, f := range t.log {
		m := hudiInstant().FindStringSubmatch(f.Name)
		if m == nil {
			continue
		}
		instant, action := m[1], m[2]
		if action == "deltacommit" || action == "replacecommit" {
			return fmt.Errorf("the Hudi timeline contains unsupported action %s", action)
		}
		committed[instant] = committed[instant] || action == "commit"
		if oldest == "" || instant < oldest {
			oldest = instant
		}
	}
	for _, f := range selected {
		m := hudiData().FindStringSubmatch(f.Name)
		if m == nil || !committed[m[2]] && m[2] >= oldest {
			return fmt.Errorf("the Hudi timeline has no commit for file %s", f.Name)
		} else if groups[m[1]] {
			return fmt.Errorf("the Hudi table contains several versions of the same data file (file group %s)", m[1])
		}
		groups[m[1]] = true
	}
	return nil
}
