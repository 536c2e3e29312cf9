package cache

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// collectCategories adds the category names of each part to all, and then calls visit for that part, possibly from several
// goroutines. It takes the names from the scan log where possible, and otherwise reads the part.
func (s *scan) collectCategories(ctx context.Context, all *retype.Collector, visit func(partAddress, *retype.Seen)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	check := func(err error) {
		if err != nil {
			cancel(fmt.Errorf("%s: %w", s.path, err))
		}
	}
	var missing []listedPart
	var found []*retype.Seen
	for _, m := range s.parts {
		seen := retype.NewSeen()
		if s.log.Get("names-"+m.key, seen) {
			check(all.AddLogged(seen))
			visit(m.addr, seen)
		} else if s.isAssigned(m.addr.Group) {
			missing, found = append(missing, m), append(found, seen)
		}
	}
	s.warnIfLargeDownload(totalPartBytes(missing), "find the categories")
	onPartDone := func(i int) {
		visit(missing[i].addr, found[i])
		if ctx.Err() == nil && found[i].WorthLogging() {
			s.log.Put("names-"+missing[i].key, found[i])
		}
		found[i] = nil
	}
	err := s.visitBlocks(ctx, missing, onPartDone, func(i int, columns []format.Column) { check(all.AddBlock(found[i], columns)) })
	return cmp.Or(context.Cause(ctx), err)
}

// findCategories returns the category names of each categorical column, in the order of their codes. Names declared
// by the user or by the file's metadata come first, followed by the remaining names in sorted order.
func (s *scan) findCategories(ctx context.Context, notes note.Sink, r retype.Options) (map[string][]string, error) {
	var mu sync.Mutex
	found, all, hasLists := retype.NewCollector(r), maps.Clone(r.Categories), map[string]bool{}
	spelling := format.Verbatim
	firstPart := map[string]partAddress{} // the first part that contains each column; its metadata may list the class names
	err := s.collectCategories(ctx, found, func(at partAddress, seen *retype.Seen) {
		mu.Lock()
		defer mu.Unlock()
		spelling = max(spelling, seen.Spelling)
		for column := range seen.Names {
			if first, ok := firstPart[column]; !ok || cmp.Or(at.Group-first.Group, at.Nth-first.Nth) < 0 {
				firstPart[column] = at
			}
			if declared, ok := r.Categories[column]; ok && len(declared) == 0 && firstPart[column] == at {
				all[column] = seen.Classes[column]
			}
			hasLists[column] = hasLists[column] || seen.Lists[column]
		}
	})
	if err != nil {
		return nil, err
	}
	for _, column := range slices.Sorted(maps.Keys(all)) {
		if _, exists := firstPart[column]; !exists {
			notes.Warnf("Options.Types has no effect: there is no column %q", column)
		}
		known := all[column]
		undeclared, changesCodes := found.Undeclared(column, known, spelling)
		if changesCodes {
			notes.Correct(correction.CSVCategories)
		}
		if hasLists[column] { // a list gets no code, so that reading the column fails
			undeclared = slices.DeleteFunc(undeclared, func(name string) bool { return strings.HasPrefix(name, "[") })
		}
		all[column] = slices.Concat(known, undeclared)
		if len(r.Categories[column]) > 0 && len(undeclared) > 0 {
			notes.Warnf("%s: column %q has categories that are not in the training split or the "+
				"specified list, such as %q; they are assigned codes starting at %d",
				s.path, column, undeclared[:min(len(undeclared), 5)], len(known))
		}
	}
	return all, nil
}
