package format

import (
	"context"
	"maps"
	"path"
	"slices"
)

// Groups divide the files of a data set. Each group can be opened without touching the others.
// By default, each file is a group.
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
	Tar         sharedTar       `json:"tar,omitzero"`
	CSV         sharedCSV       `json:"csv,omitzero"`
}

// sharedTar is a tarColumns.
type sharedTar struct {
	Usual  []string        `json:"usual,omitempty"`
	Images map[string]bool `json:"images,omitempty"`
	Texts  map[string]bool `json:"texts,omitempty"`
	Raw    map[string]bool `json:"raw,omitempty"`
}

// sharedCSV is what csvSet.compare finds.
type sharedCSV struct {
	Agree    bool             `json:"agree,omitempty"`
	Differ   bool             `json:"differ,omitempty"`
	Headless bool             `json:"headless,omitempty"`
	Large    map[string]facts `json:"-"` // it only helps to find the types, which an index has
}

// Len returns the number of groups among so many files.
func (g Groups) Len(files int) int {
	if g.All {
		return 1
	} else if g.Lists != nil {
		return len(g.Lists)
	}
	return files
}

// Of returns the numbers of the files in group i.
func (g Groups) Of(i, files int) []int {
	if g.Lists != nil {
		return g.Lists[i]
	} else if !g.All {
		return []int{i}
	}
	all := make([]int, files)
	for k := range all {
		all[k] = k
	}
	return all
}

// Named returns the format with a name, or nil. Formats with the same name read in the same way.
func Named(name string) *Format {
	for _, f := range slices.Concat(All, Fallbacks) {
		if f.Name == name {
			return f
		}
	}
	return nil
}

// Divide returns the groups of a data set. It also returns the parts of each, unless that takes
// reading the footer of each file.
func (f *Format) Divide(ctx context.Context, set Set) (g Groups, parts [][]Part, err error) {
	if g.All = f.IsFolder() || f == &zips; !g.All {
		g.Shared = &Shared{HiveTexts: set.hiveTexts(), Several: f.Name == "jsonl" && len(set.Files) > 1}
		set.learned = g.Shared
	}
	if f == &parquets || f == &arrowIPC || f == &npz {
		return g, nil, nil
	}
	all, err := f.Parts(ctx, &set)
	switch {
	case err != nil:
		return g, nil, err
	case g.All || f == &mds:
		g.All = true
		return g, [][]Part{all}, nil
	case f == &npy && !g.Shared.Tokens:
		g.Lists = set.byKey(func(name string) string { key, _ := npyKey(name); return key })
	case f == &idx:
		g.Lists = set.withLabels(all)
	}
	for _, p := range all {
		if !p.Continues {
			parts = append(parts, nil)
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], p)
	}
	return g, parts, nil
}

// byKey groups the files whose names have the same key.
func (s *Set) byKey(keyOf func(name string) string) (lists [][]int) {
	numbers := map[string]int{}
	for i, f := range s.Files {
		key := keyOf(f.Name)
		if _, ok := numbers[key]; !ok {
			numbers[key], lists = len(lists), append(lists, nil)
		}
		lists[numbers[key]] = append(lists[numbers[key]], i)
	}
	return lists
}

// withLabels groups the IDX file of each part with its labels.
func (s *Set) withLabels(parts []Part) (lists [][]int) {
	numbers := map[string][]int{}
	for i, f := range s.Files {
		numbers[uncompressed(f.Name)] = append(numbers[uncompressed(f.Name)], i)
	}
	i := 0
	for _, p := range parts {
		for s.Files[i].Name != p.Name {
			i++
		}
		list := []int{i}
		if dir, name := path.Split(uncompressed(p.Name)); labelsOf.Replace(name) != name {
			list = append(list, numbers[dir+labelsOf.Replace(name)]...)
		}
		lists, i = append(lists, list), i+1
	}
	return lists
}

// alone reports whether the data set has one file.
func (s *Set) alone() bool { return len(s.Files) == 1 && (s.Shared == nil || !s.Shared.Several) }

// tarColumns is firstColumns of the whole data set.
func (s *Set) tarColumns(ctx context.Context) (*tarColumns, error) {
	if s.Shared != nil {
		t, usual := s.Shared.Tar, map[role]string{}
		for _, column := range t.Usual {
			usual[roleOf(column)] = column
		}
		return &tarColumns{usual: usual, images: t.Images, texts: t.Texts, raw: t.Raw}, nil
	}
	c, err := firstColumns(ctx, s.Files)
	if err == nil && s.learned != nil {
		s.learned.Tar = sharedTar{slices.Sorted(maps.Values(c.usual)), c.images, c.texts, c.raw}
	}
	return c, err
}

// compareCSV is csvSet.compare of the whole data set.
func (s *Set) compareCSV(ctx context.Context, c *csvSet) error {
	if s.Shared != nil {
		c.agree, c.differ, c.headless = s.Shared.CSV.Agree, s.Shared.CSV.Differ, s.Shared.CSV.Headless
		return nil
	}
	err := c.compare(ctx, s)
	if s.learned != nil {
		s.learned.CSV = sharedCSV{c.agree, c.differ, c.headless, c.large}
	}
	return err
}

// sharedMarker is Options.marker of the whole data set.
func (s *Set) sharedMarker(ctx context.Context, files []*tokenFile) (marker, error) {
	if s.Shared != nil {
		return marker{s.EndOfText, s.Shared.MarkerFirst}, nil
	}
	m, err := s.marker(ctx, files)
	if s.learned != nil {
		s.learned.Tokens, s.learned.MarkerFirst = true, m.first
	}
	return m, err
}

// firstOfMDS is mdsShard.first for the nth index that has rows. With Shared, it reads nothing, and
// returns only the images.
func (s *Set) firstOfMDS(ctx context.Context, nth int, shard *mdsShard) ([]Column, error) {
	if s.Shared != nil && nth < len(s.Shared.MDSImages) {
		columns := []Column{}
		for _, name := range s.Shared.MDSImages[nth] {
			columns = append(columns, bytesColumn(name, imageMedium.kind))
		}
		return columns, nil
	}
	columns, err := shard.first(ctx)
	if s.learned != nil {
		names := []string{}
		for _, c := range columns {
			if c.Kind == imageMedium.kind {
				names = append(names, c.Name)
			}
		}
		s.learned.MDSImages = append(s.learned.MDSImages, names)
	}
	return columns, err
}
