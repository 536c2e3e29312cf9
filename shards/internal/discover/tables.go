package discover

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/discover/tablelog"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// checkTableLogs warns, or returns an error, if the files in d belong to a table whose log does not confirm that all
// their rows are live.
func (s *search) checkTableLogs(ctx context.Context, d *Found) error {
	if len(s.tables) == 0 || d.Format == nil {
		return nil
	}
	selection := tablelog.Selection{Base: s.base, IsDir: s.isDir, Listed: s.files, Read: source.Sorted(d.Files), Format: d.Format}
	for _, t := range s.tables {
		switch f := t.Check(ctx, selection); {
		case f == nil:
		case f.IsUnreadable:
			s.warnAndRecord(ctx, uncheckedWarning(s.path, f.Cause))
		case f.Refuses:
			return fault.Optionf("shards: %s: %w; %s, or set Options.Split to %q to read every file anyway", f.Summary, f.Cause, f.Advice, EveryFile)
		default:
			s.warnAndRecord(ctx, fmt.Sprintf("%s: %v; set Options.Split to %q to read every file anyway, or %s", f.Summary, f.Cause, EveryFile, f.Advice))
		}
	}
	return nil
}
