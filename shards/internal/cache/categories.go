package cache

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/retype"
)

// visitCategories calls visit with the category names found in each part, possibly from several goroutines. It takes
// the names from the scan log where possible, and otherwise reads the part.
func (s *scan) visitCategories(ctx context.Context, r retype.Options, visit func(partAddress, retype.Seen) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	check := func(err error) {
		if err != nil {
			cancel(fmt.Errorf("%s: %w", s.path, err))
		}
	}
	var missing []listedPart
	var found []retype.Seen
	for _, m := range s.parts {
		seen := retype.Seen{Names: map[string]map[string]bool{}, Classes: map[string][]string{}}
		if s.log.Get("names-"+m.key, &seen) {
			check(visit(m.addr, seen))
		} else if s.isAssigned(m.addr.Group) {
			missing, found = append(missing, m), append(found, seen)
		}
	}
	s.warnIfLargeDownload(totalPartBytes(missing), "find the categories")
	onPartDone := func(i int) {
		check(visit(missing[i].addr, found[i]))
		if ctx.Err() == nil && found[i].WorthLogging() {
			s.log.Put("names-"+missing[i].key, found[i])
		}
		found[i] = retype.Seen{}
	}
	err := s.visitBlocks(ctx, missing, onPartDone, func(i int, columns []format.Column) { check(found[i].Add(r, columns)) })
	return cmp.Or(context.Cause(ctx), err)
}

// findCategories returns the category names of each categorical column, in the order of their codes. Names declared
// by the user or by the file's metadata come first, followed by the remaining names in sorted order.
func (s *scan) findCategories(ctx context.Context, r retype.Options) (map[string][]string, error) {
	var mu sync.Mutex
	found, all := map[string]map[string]bool{}, maps.Clone(r.Categories)
	firstPart := map[string]partAddress{} // the first part that contains each column; its metadata may list the class names
	err := s.visitCategories(ctx, r, func(at partAddress, seen retype.Seen) (err error) {
		mu.Lock()
		defer mu.Unlock()
		for column, names := range seen.Names {
			if found[column] == nil {
				found[column], firstPart[column] = map[string]bool{}, at
			}
			if first := firstPart[column]; cmp.Or(at.Group-first.Group, at.Nth-first.Nth) <= 0 && len(r.Categories[column]) == 0 {
				all[column], firstPart[column] = seen.Classes[column], at
			}
			maps.Copy(found[column], names)
			err = cmp.Or(err, retype.CheckCount(column, found[column]))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for column, known := range all {
		if found[column] == nil {
			format.Warn(ctx, fmt.Sprintf("Options.Types has no effect: there is no column %q", column))
		}
		for _, name := range known {
			delete(found[column], name)
		}
		undeclared := slices.Collect(maps.Keys(found[column]))
		format.SortCategories(undeclared)
		all[column] = slices.Concat(known, undeclared)
		if len(r.Categories[column]) > 0 && len(undeclared) > 0 {
			format.Warn(ctx, fmt.Sprintf("%s: column %q has categories that are not in the training split or the "+
				"specified list, such as %q; they are assigned codes starting at %d",
				s.path, column, undeclared[:min(len(undeclared), 5)], len(known)))
		}
	}
	return all, nil
}
