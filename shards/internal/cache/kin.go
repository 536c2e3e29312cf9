package cache

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// Entries are kin if they come from the same directory with the same options, and differ in their
// files or their chosen columns. Their names begin alike.

const (
	familyDigits = 4
	ownDigits    = 12
	maxKin       = 8     // that a new entry looks at
	keyFile      = "key" // in the directory of a part: see partInfo.Key
)

// kin returns the directories of entries that may be kin, the newest first.
func (d *dataset) kin() (dirs []string) {
	root, own := filepath.Split(d.dir)
	entries, _ := os.ReadDir(root) // they only save time
	changed := map[string]time.Time{}
	for _, e := range entries {
		if name := e.Name(); e.IsDir() && name != own && len(name) == len(own) && strings.HasPrefix(name, own[:len(own)-ownDigits]) {
			if info, err := e.Info(); err == nil {
				dirs, changed[root+name] = append(dirs, root+name), info.ModTime()
			}
		}
	}
	slices.SortFunc(dirs, func(a, b string) int { return changed[b].Compare(changed[a]) })
	return dirs[:min(len(dirs), maxKin)]
}

// readAbout reads the about.json of an entry.
func readAbout(dir string) (a about, err error) {
	err = cachedir.ReadJSON(filepath.Join(dir, aboutName), &a)
	return a, err
}

// borrow switches to a complete entry of the same files that has more columns, if there is one and
// this entry isn't complete.
func (d *dataset) borrow() {
	if d.wanted == nil {
		return
	}
	complete := func(dir string) (format.Wanted, bool) {
		a, err := readAbout(dir)
		if d.index != nil {
			a.Parts = d.about.Parts
		}
		return a.Wanted, err == nil && a.Family == d.family && a.Listing == d.listing &&
			!slices.ContainsFunc(d.wanted, func(name string) bool { return !a.Wanted.Has(name) }) && allParts(dir, a.Parts, cachedir.Exists)
	}
	for _, dir := range append([]string{d.entry(nil)}, d.kin()...) {
		if wanted, ok := complete(dir); ok {
			if _, own := complete(d.dir); !own {
				d.dir, d.wanted, d.opts.Format.Wanted = dir, wanted, wanted
			}
			return
		}
	}
}

// inherit links the parts that kin have decoded from the same files. It returns those of them
// that this entry replaces.
func (d *dataset) inherit(kin []string, types []format.Column) (replaced []string) {
	var wanted map[string]int
	for _, dir := range kin {
		a, err := readAbout(dir)
		if err != nil || a.Family != d.family || !slices.Equal(a.Wanted, d.wanted) {
			continue
		}
		if wanted == nil {
			wanted = map[string]int{}
			for i := range d.about.Parts {
				wanted[d.partKey(i)] = i
			}
		}
		entries, _ := os.ReadDir(dir) // what is missing is decoded
		before := len(wanted)
		for _, e := range entries {
			for _, name := range []string{"shards", "shards-again"} {
				from := filepath.Join(dir, e.Name(), name)
				key, _ := os.ReadFile(filepath.Join(from, keyFile))
				if i, ok := wanted[string(key)]; ok && hasTypes(from, types) && link(from, d.partDir(i)) == nil {
					delete(wanted, string(key))
				}
			}
		}
		if len(wanted) < before && a.Choice == d.choice() {
			replaced = append(replaced, dir)
		}
	}
	return replaced
}

func hasTypes(dir string, types []format.Column) bool {
	has, _ := readColumns(dir) // then it has none
	return slices.EqualFunc(has, types, func(a, b format.Column) bool {
		return sameType(&a, &b) && slices.Equal(a.Classes, b.Classes) && slices.Equal(a.Path, b.Path) && a.Index == b.Index
	})
}

// link gives the files of a decoded part a second name, with their seal. If there are no hard links, it moves them.
func link(from, to string) error {
	temp, err := atomicdir.New(to)
	if err != nil {
		return err
	}
	defer temp.Remove() // it is gone after Rename
	temp.Volatile = true
	for _, file := range cachedir.PartFiles(from) {
		if name := filepath.Base(file); name != ".lock" && os.Link(file, filepath.Join(temp.Name, name)) != nil {
			return os.Rename(from, to)
		}
	}
	return temp.Rename(to)
}

// protect keeps the newest of some entries from being evicted as a whole, until release is called.
func protect(kin []string, limit int64) (release func()) {
	if len(kin) > 0 {
		if account, err := cachedir.OpenAccount(kin[0], limit); err == nil {
			return account.Close
		}
	}
	return func() {}
}
