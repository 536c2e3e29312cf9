package cache

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

const (
	maxCategories = 200_000 // in a column
	maxLogged     = 1000    // names in a note
)

// categoriesSeen is a note on the categories of a part, by column.
type categoriesSeen struct {
	Names   map[string]map[string]bool
	Classes map[string][]string // that the file has stored
}

// worthLogging reports whether it is worth a note, and JSON can hold it.
func (m categoriesSeen) worthLogging() bool {
	n := 0
	for _, names := range m.Names {
		for name := range names {
			if n++; n > maxLogged || strings.ToValidUTF8(name, "") != name {
				return false
			}
		}
	}
	return true
}

// add adds some rows.
func (m categoriesSeen) add(r Retype, columns []format.Column) error {
	for _, c := range columns {
		if _, ok := r.Categories[c.Name]; !ok {
			continue
		}
		names, null, err := r.names(c)
		if m.Classes[c.Name] = c.Classes; m.Names[c.Name] == nil {
			m.Names[c.Name] = map[string]bool{}
		}
		for i, name := range names {
			if !null[i] {
				m.Names[c.Name][name] = true
			}
		}
		if err = cmp.Or(tooMany(c.Name, m.Names[c.Name]), err); err != nil {
			return err
		}
	}
	return nil
}

func tooMany(column string, names map[string]bool) error {
	if len(names) > maxCategories {
		return fmt.Errorf("column %q has more than %d categories: read it as it is (Options.Types)", column, maxCategories)
	}
	return nil
}

// visitCategories passes the categories of each part to use, possibly from several goroutines. It reads
// those that have no note.
func (s *scan) visitCategories(ctx context.Context, r Retype, use func(address, categoriesSeen) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	check := func(err error) {
		if err != nil {
			cancel(fmt.Errorf("%s: %w", s.path, err))
		}
	}
	var missing []listedPart
	var found []categoriesSeen
	for _, m := range s.parts {
		if seen := (categoriesSeen{map[string]map[string]bool{}, map[string][]string{}}); s.log.get("names-"+m.key, &seen) {
			check(use(m.at, seen))
		} else if s.isMine(m.at.Group) {
			missing, found = append(missing, m), append(found, seen)
		}
	}
	s.announceReading(bytesOf(missing), "find the categories")
	ended := func(i int) {
		if check(use(missing[i].at, found[i])); ctx.Err() == nil && found[i].worthLogging() {
			s.log.put("names-"+missing[i].key, found[i])
		}
		found[i] = categoriesSeen{}
	}
	err := s.surveyAll(ctx, missing, ended, func(i int, columns []format.Column) { check(found[i].add(r, columns)) })
	return cmp.Or(context.Cause(ctx), err)
}

// findCategories returns the names of the categories in each column.
func (s *scan) findCategories(ctx context.Context, r Retype) (map[string][]string, error) {
	var mu sync.Mutex
	found, all := map[string]map[string]bool{}, maps.Clone(r.Categories)
	stored := map[string]address{} // the first part that has the column, which may name its classes
	err := s.visitCategories(ctx, r, func(at address, seen categoriesSeen) (err error) {
		mu.Lock()
		defer mu.Unlock()
		for column, names := range seen.Names {
			if found[column] == nil {
				found[column], stored[column] = map[string]bool{}, at
			}
			if first := stored[column]; cmp.Or(at.Group-first.Group, at.Nth-first.Nth) <= 0 && len(r.Categories[column]) == 0 {
				all[column], stored[column] = seen.Classes[column], at
			}
			maps.Copy(found[column], names)
			err = cmp.Or(err, tooMany(column, found[column]))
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
		others := slices.Collect(maps.Keys(found[column]))
		format.SortNames(others)
		if all[column] = slices.Concat(known, others); len(r.Categories[column]) > 0 && len(others) > 0 {
			format.Warn(ctx, fmt.Sprintf("%s: column %q has categories that the training split or the given names lack, such as %q: they get the codes from %d on", s.path, column, others[:min(len(others), 5)], len(known)))
		}
	}
	return all, nil
}
