package retype

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

const (
	maxCategories = 200_000  // maximum number of categories per column
	maxNameBytes  = 64 << 20 // maximum total size of the names of all columns
	maxLogged     = 1000     // maximum number of category names in one scan log record
)

// Seen describes the categorical columns of one part of a dataset. The maps are keyed by column name.
type Seen struct {
	Names   map[string]map[string]bool // incomplete unless WorthLogging is true
	Classes map[string][]string        // class names stored in the file
	Lists   map[string]bool            // whether the column contains lists
	// Spelling is the spelling of the part's text.
	Spelling format.Spelling `json:",omitempty"`

	numNames int
}

// NewSeen returns the description of a part without rows.
func NewSeen() *Seen {
	return &Seen{Names: map[string]map[string]bool{}, Classes: map[string][]string{}, Lists: map[string]bool{}}
}

// WorthLogging reports whether s has few enough names for the scan log.
func (s *Seen) WorthLogging() bool { return s.numNames <= maxLogged }

// A Collector gathers the category names of a dataset. It is safe for concurrent use.
type Collector struct {
	missing   map[string]string
	columns   map[string]*nameSet
	nameBytes atomic.Int64
}

type nameSet struct {
	sync.RWMutex
	names map[string]spellingSet // the spellings of the files in which each name occurs
}

// spellingSet is a bit set of format.Spelling values.
type spellingSet uint8

func (s spellingSet) has(spelling format.Spelling) bool { return s&(1<<spelling) != 0 }

// NewCollector returns a Collector for the columns in r.Categories.
func NewCollector(r Options) *Collector {
	all := &Collector{missing: r.Missing, columns: map[string]*nameSet{}}
	for column := range r.Categories {
		all.columns[column] = &nameSet{names: map[string]spellingSet{}}
	}
	return all
}

// AddBlock adds the categories that occur in a block of rows, and updates the description of its part.
func (all *Collector) AddBlock(part *Seen, columns []format.Column) error {
	for _, c := range columns {
		set := all.columns[c.Name]
		if set == nil {
			continue
		}
		if part.Names[c.Name] == nil {
			part.Names[c.Name] = map[string]bool{}
		}
		part.Classes[c.Name] = c.Classes
		part.Lists[c.Name] = part.Lists[c.Name] || c.HasJSONLists()
		part.Spelling = max(part.Spelling, c.Spelling)
		var unknown []string
		inPart := part.Names[c.Name]
		note := func(name []byte) (int64, error) {
			if part.WorthLogging() && !inPart[string(name)] {
				inPart[string(name)] = true
				part.numNames++
			}
			if !set.names[string(name)].has(c.Spelling) {
				unknown = append(unknown, string(name))
			}
			return 0, nil
		}
		set.RLock()
		codes, err := c.Codes(note)
		if missing, ok := all.missing[c.Name]; ok && slices.Contains(codes.Null, true) {
			_, _ = note([]byte(missing)) // cannot fail
		}
		set.RUnlock()
		if err := cmp.Or(err, all.add(c.Name, unknown, c.Spelling)); err != nil {
			return err
		}
	}
	return nil
}

// AddLogged adds the names of a part that was read earlier.
func (all *Collector) AddLogged(part *Seen) error {
	for column, names := range part.Names {
		if err := all.add(column, slices.Collect(maps.Keys(names)), part.Spelling); err != nil {
			return err
		}
	}
	return nil
}

// add adds names to a column, and returns an error if one is invalid or a limit is exceeded.
func (all *Collector) add(column string, names []string, spelling format.Spelling) error {
	set := all.columns[column]
	if set == nil || len(names) == 0 {
		return nil
	}
	set.Lock()
	defer set.Unlock()
	const advice = "give it the type hash:N in Options.Types instead, such as hash:1000000"
	for _, name := range names {
		if _, ok := set.names[name]; ok {
			set.names[name] |= 1 << spelling
			continue
		}
		switch {
		case !utf8.ValidString(name):
			return fault.Optionf("cannot convert column %q to a category: a category name is not valid UTF-8; %s", column, advice)
		case len(set.names) == maxCategories:
			return fault.Optionf("column %q has more than %d categories; %s", column, maxCategories, advice)
		case all.nameBytes.Add(int64(len(name))) > maxNameBytes:
			return fault.Optionf("with column %q, the names of all categories exceed %d MiB; %s", column, maxNameBytes>>20, advice)
		}
		set.names[name] = 1 << spelling
	}
	return nil
}

// Undeclared returns the sorted, canonical names of a column's values that are not in declared under any spelling. A CSV
// cell follows the spelling of its own file, and any other name follows spelling. changesCodes reports whether a value
// would get another code verbatim. Call it after all names have been added.
func (all *Collector) Undeclared(column string, declared []string, spelling format.Spelling) (names []string, changesCodes bool) {
	seen := all.columns[column].names
	isDeclared := setOf(declared, format.Verbatim)
	hasRespelledName := slices.ContainsFunc(declared, mayBeRespelled)
	verbatim := make([]string, 0, len(seen))
	for name := range seen {
		hasRespelledName = hasRespelledName || spelling != format.Verbatim && mayBeRespelled(name)
		if !isDeclared[name] {
			verbatim = append(verbatim, name)
		}
	}
	format.SortCategories(verbatim)
	if spelling == format.Verbatim || !hasRespelledName { // the usual case, in which there may be millions of names
		return verbatim, false
	}

	found := map[string]bool{}
	for _, own := range cellSpellings {
		isDeclared = setOf(declared, own)
		for name, seenIn := range seen {
			follows := seenIn.has(own) || own == spelling && seenIn.has(format.Verbatim)
			if name = canonical(name, own); follows && !isDeclared[name] {
				found[name] = true
			}
		}
	}
	names = slices.Collect(maps.Keys(found))
	format.SortCategories(names)
	isSame := func(verbatim, name string) bool { return canonical(verbatim, spelling) == name }
	return names, !slices.EqualFunc(verbatim, names, isSame)
}

// setOf returns the set of the canonical forms of names.
func setOf(names []string, spelling format.Spelling) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[canonical(name, spelling)] = true
	}
	return set
}

// mayBeRespelled reports whether a CSV cell with the text name can have another canonical form.
func mayBeRespelled(name string) bool {
	return slices.ContainsFunc(cellSpellings, func(spelling format.Spelling) bool { return canonical(name, spelling) != name })
}

func canonical(name string, spelling format.Spelling) string {
	if text := spelling.Canonical([]byte(name)); string(text) != name {
		return string(text)
	}
	return name
}
