package feed

import (
	"cmp"
	"context"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// setLegacyColumnTypes fills in Column.Unit and Column.Fields in s.table.Stored. When shardfeed.write resumes a job
// from an old release, it needs them to preserve the source's time units and nested numeric types. Columns opened
// with Options.Whole do not expose these types, so they are reopened as flattened columns.
func (s *server) setLegacyColumnTypes(ctx context.Context) {
	r := s.request
	pythonHasTypes := r.Scan != nil && r.Scan.Known != nil // an earlier process has sent them
	if r.Keep != rows.KeepAll || pythonHasTypes {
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
	units, flat := r.inspectFlatColumns(ctx, whole)
	for i, c := range s.table.Stored {
		s.table.Stored[i].Unit = units[c.Name]
		if c.Kind == "value" {
			s.table.Stored[i].Fields = fieldTypes(c.Name, flat)
		}
	}
}

// fieldTypes returns the types of the numeric fields nested in column, keyed by flattened name, such as "column.x".
// flat lists the flattened columns of all source datasets. Fields whose type differs between sources are omitted.
func fieldTypes(column string, flat []storage.Column) map[string]batch.Type {
	types, differs := map[string]batch.Type{}, map[string]bool{}
	for _, c := range flat {
		if c.Kind != "number" || !strings.HasPrefix(c.Name, column+".") || differs[c.Name] {
			continue
		}
		if before, ok := types[c.Name]; ok && before != c.Type {
			differs[c.Name] = true
			delete(types, c.Name)
			continue
		}
		types[c.Name] = c.Type
	}
	return types
}

// inspectFlatColumns opens the named columns of every dataset in r, with nested fields flattened. It returns the
// finest unit of each time column, and the flattened columns. It skips paths that fail to open, and pipes, which can
// be read only once.
func (r Request) inspectFlatColumns(ctx context.Context, columns []string) (units map[string]time.Duration, flat []storage.Column) {
	if r.Operation != nil {
		finest := map[string]time.Duration{}
		for _, source := range r.Operation.Of {
			sourceUnits, sourceColumns := source.inspectFlatColumns(ctx, columns)
			flat = append(flat, sourceColumns...)
			for name, unit := range sourceUnits {
				finest[name] = min(unit, cmp.Or(finest[name], unit))
			}
		}
		return finest, flat
	}
	if info, err := os.Stat(r.Path); err == nil && info.Mode().Type()&^fs.ModeDir != 0 { // opening the path reports other errors
		return nil, nil
	}
	opts, subject := r.Options, "the time units and field types of "+redact.Path(r.Path)
	opts.Context, opts.Columns, opts.Whole, opts.Nulls = ctx, columns, false, true
	opts.Matrices, opts.Fill, opts.FillText, opts.Pad, opts.Types, opts.Categories = nil, nil, nil, nil, nil, nil
	opts.Alloc, opts.Unread, opts.Progress, opts.Skipped, opts.Warn = nil, nil, nil, nil, func(string) {}
	opts.MaxLength, opts.Checksums = 0, false
	stream, err := storage.OpenStream(r.Path, opts) // reads only the first few rows
	if err != nil {
		fault.WarnIfUnchecked(r.Options.Warn, subject, err)
		return nil, nil
	}
	defer stream.Close()
	if head := stream.Head(); head != nil {
		flat = head.Columns()
	}
	units = stream.TimeUnits()
	unitsMayVary := len(units) > 0 && len(stream.Files()) != 1
	isSequential := r.Scan != nil || r.Stream != nil
	if !unitsMayVary || isSequential {
		return units, flat
	}
	table, err := storage.Open(r.Path, opts) // later files may have finer units
	if err != nil {
		fault.WarnIfUnchecked(r.Options.Warn, subject, err)
		return units, flat
	}
	defer table.Close()
	all, err := table.TimeUnits()
	if err != nil {
		fault.WarnIfUnchecked(r.Options.Warn, subject, err)
		return units, flat
	}
	return all, flat
}
