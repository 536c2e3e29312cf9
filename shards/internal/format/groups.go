package format

import (
	"context"
	"fmt"
)

// Groups divide the files of a data set. Each group can be opened without touching the others.
// If All and Lists aren't set, each file is a group.
type Groups struct {
	All    bool    `json:"all,omitempty"`   // whether all files are one group
	Lists  [][]int `json:"lists,omitempty"` // the numbers of the files in each group
	Shared *Shared `json:"shared,omitempty"`
}

// Shared is what a group must know about the other files. Indexes store it, so its meaning must
// not change.
type Shared struct {
	Several     bool            `json:"several,omitempty"` // whether there are several JSON files
	HiveTexts   map[string]bool `json:"hive_texts,omitempty"`
	Tokens      bool            `json:"tokens,omitempty"` // whether the files are read as tokens
	MarkerFirst bool            `json:"marker_first,omitempty"`
	MDSImages   [][]string      `json:"mds_images,omitempty"` // the columns, for each index.json
	Tar         SharedTar       `json:"tar,omitzero"`
	CSV         SharedCSV       `json:"csv,omitzero"`
}

// SharedTar is what the first samples of WebDataset archives tell about the columns.
type SharedTar struct {
	Usual  []string        `json:"usual,omitempty"`
	Images map[string]bool `json:"images,omitempty"`
	Texts  map[string]bool `json:"texts,omitempty"`
	Raw    map[string]bool `json:"raw,omitempty"`
}

// SharedCSV is what comparing the first lines of CSV files has found.
type SharedCSV struct {
	Agree    bool              `json:"agree,omitempty"`
	Differ   bool              `json:"differ,omitempty"`
	Headless bool              `json:"headless,omitempty"`
	Large    map[string]uint16 `json:"-"` // it only helps to find the types, which an index has
}

// Len returns the number of groups, given the number of files.
func (g Groups) Len(files int) int {
	if g.All {
		return 1
	}
	if g.Lists != nil {
		return len(g.Lists)
	}
	return files
}

// Of returns the numbers of the files in group i.
func (g Groups) Of(i, files int) []int {
	if g.Lists != nil {
		return g.Lists[i]
	}
	if !g.All {
		return []int{i}
	}
	all := make([]int, files)
	for k := range all {
		all[k] = k
	}
	return all
}

// Groups divides the files of a data set. It also returns the parts of each group, unless the format
// has Footers.
func (f *Format) Groups(ctx context.Context, set Set) (g Groups, parts [][]Part, err error) {
	if !f.OneGroup {
		g.Shared = &Shared{HiveTexts: HiveTexts(set.Files)}
		set.Learned = g.Shared
	}
	if f.Footers {
		return g, nil, nil
	}
	all, err := f.Parts(ctx, &set)
	switch {
	case err != nil:
		return g, nil, err
	case !f.OneGroup && set.partsPerFile != nil:
		if parts = splitByCounts(all, set.partsPerFile); parts == nil {
			return g, nil, fmt.Errorf("internal error: the %s reader reported inconsistent partition counts for its files",
				f.Name)
		}
	case f.Divide != nil:
		g.Lists = f.Divide(set.Files)
		if parts = splitAtStarts(all); len(parts) != len(g.Lists) {
			return g, nil, fmt.Errorf("internal error: the %s reader returned data for %d groups of files, expected %d",
				f.Name, len(parts), len(g.Lists))
		}
	default:
		g.All = true
		parts = [][]Part{all}
	}
	return g, parts, nil
}

// splitByCounts returns groups that have the given numbers of parts, or nil if the counts don't add up.
func splitByCounts(parts []Part, counts []int) [][]Part {
	groups := make([][]Part, len(counts))
	for i, n := range counts {
		if n > len(parts) {
			return nil
		}
		groups[i], parts = parts[:n:n], parts[n:]
	}
	if len(parts) > 0 {
		return nil
	}
	return groups
}

// splitAtStarts returns a group for each part, with those that continue it.
func splitAtStarts(parts []Part) (groups [][]Part) {
	for _, p := range parts {
		if !p.Continues || groups == nil {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], p)
	}
	return groups
}
