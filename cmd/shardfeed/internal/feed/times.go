package feed

import (
	"cmp"
	"context"
	"io/fs"
	"os"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/shards"
)

// setTimeUnits tells shardfeed.write the units that the times of its source have in batches. The
// whole columns of rows don't tell, so it opens those columns again as flat ones.
func (s *server) setTimeUnits(ctx context.Context) {
	r := s.request
	if r.Keep != rows.KeepAll || r.Scan != nil && r.Scan.Known != nil { // an earlier process has told
		return
	}
	var whole []string
	for _, c := range s.table.Stored {
		if c.Kind == "value" {
			whole = append(whole, c.Name)
		}
	}
	if whole == nil {
		return
	}
	units := r.timeUnits(ctx, whole)
	for i, c := range s.table.Stored {
		s.table.Stored[i].Unit = units[c.Name]
	}
}

// timeUnits returns the finest unit that some columns have in the paths of a request. It leaves out
// files that give no batches, and pipes, which can be read only once.
func (r Request) timeUnits(ctx context.Context, columns []string) map[string]time.Duration {
	if r.Operation != nil {
		finest := map[string]time.Duration{}
		for _, source := range r.Operation.Of {
			for name, unit := range source.timeUnits(ctx, columns) {
				finest[name] = min(unit, cmp.Or(finest[name], unit))
			}
		}
		return finest
	}
	if info, err := os.Stat(r.Path); err == nil && info.Mode().Type()&^fs.ModeDir != 0 {
		return nil
	}
	opts := r.Options
	opts.Context, opts.Columns, opts.Whole, opts.Nulls = ctx, columns, false, true
	opts.Matrices, opts.Fill, opts.FillText, opts.Pad, opts.Types, opts.Categories = nil, nil, nil, nil, nil, nil
	opts.Alloc, opts.Unread, opts.Progress, opts.Skipped, opts.Warn = nil, nil, nil, nil, func(string) {}
	opts.MaxLength, opts.Checksums = 0, false
	stream, err := shards.OpenStream(r.Path, opts) // which reads only the first rows
	if err != nil {
		return nil
	}
	defer stream.Close()
	units := stream.TimeUnits()
	if len(units) == 0 || len(stream.Files()) == 1 || r.Scan != nil || r.Stream != nil {
		return units
	}
	table, err := shards.Open(r.Path, opts) // later files may have finer units
	if err != nil {
		return units
	}
	defer table.Close()
	if all, err := table.TimeUnits(); err == nil {
		return all
	}
	return units
}
