package format

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Groups partitions the files of a dataset into groups that can be opened independently. If neither All nor Lists is
// set, each file is a group.
type Groups struct {
	All    bool    `json:"all,omitempty"`   // whether all files form a single group
	Lists  [][]int `json:"lists,omitempty"` // the indices of the files in each group
	Shared *Shared `json:"shared,omitempty"`
}

// Shared holds the dataset-wide information that is needed to open one group of files without reading the rest. It is
// stored in indexes, so the meaning of its fields must not change. Their names are part of cache keys.
type Shared struct {
	Several     bool            `json:"several,omitempty"`      // whether the dataset has more than one JSON file
	HiveTexts   map[string]bool `json:"hive_texts,omitempty"`   // whether each Hive partition column is text
	Tokens      bool            `json:"tokens,omitempty"`       // whether the files are read as tokens
	MarkerFirst bool            `json:"marker_first,omitempty"` // whether the EndOfText token starts a document
	MDSImages   [][]string      `json:"mds_images,omitempty"`   // the names of the image columns, for each MDS index.json
	Tar         SharedTar       `json:"tar,omitzero"`
	CSV         SharedCSV       `json:"csv,omitzero"`
}

// SharedTar holds the column information that was inferred from the first samples of a WebDataset.
type SharedTar struct {
	Usual  []string        `json:"usual,omitempty"`  // the columns that also receive media files with other extensions
	Images map[string]bool `json:"images,omitempty"` // the columns recognized as images by their content
	Texts  map[string]bool `json:"texts,omitempty"`  // columns whose extension suggests integers, but that hold text
	Raw    map[string]bool `json:"raw,omitempty"`    // like Texts, for columns that hold binary data
	// SplitKeys holds sample keys that name a split, such as train/0.
	SplitKeys []string `json:"split_keys,omitempty"`
}

// SharedCSV holds the result of comparing the first lines of a dataset's CSV files.
type SharedCSV struct {
	Agree    bool `json:"agree,omitempty"`    // there are several files, all with the same first line
	Differ   bool `json:"differ,omitempty"`   // the first lines differ
	Headless bool `json:"headless,omitempty"` // Spark wrote the files without a header
	// Marks holds the type inference flags of the decimal marks that the files show, if they may have either mark.
	Marks uint16 `json:"marks,omitempty"`
	// Large holds type inference flags for each column that contains large numbers or leading zeros. It is not stored,
	// because an index already records the resulting types.
	Large map[string]uint16 `json:"-"`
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

// FileIndices returns the indices of the files in group i, given the total number of files.
func (g Groups) FileIndices(i, files int) []int {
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

// Groups partitions the files of set into groups that can be opened independently. Unless f.Footers is set, it also
// opens the files and returns the parts of each group.
func (f *Format) Groups(ctx context.Context, notes note.Sink, set Set) (g Groups, parts [][]Part, err error) {
	if !f.OneGroup {
		g.Shared = &Shared{HiveTexts: TextPartitions(set.Files)}
		set.Learned = g.Shared
	}
	if f.Footers {
		return g, nil, nil
	}
	all, err := f.Parts(ctx, notes, &set)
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

// splitByCounts splits parts into consecutive groups, with counts[i] parts in group i. It returns nil if the counts
// do not add up to len(parts).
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

// splitAtStarts splits parts into consecutive groups, starting a new group at each part whose Continues field is
// false.
func splitAtStarts(parts []Part) (groups [][]Part) {
	for _, p := range parts {
		if !p.Continues || groups == nil {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], p)
	}
	return groups
}
