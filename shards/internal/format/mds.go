package format

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// mds are the directories of MosaicML's Streaming. The file index.json names the shards
// and the columns. Columns of bytes are images if the first value is one.
var mds = Format{
	Name:     "mds",
	Suffixes: []string{"index.json", ".mds", ".mds.zstd"},
	Is:       func(head []byte) bool { return bytes.Contains(head, []byte(`"column_encodings"`)) },
	Open:     openMDS,
}

// mdsShard is a shard in index.json.
type mdsShard struct {
	Names     []string `json:"column_names"`
	Encodings []string `json:"column_encodings"`
	Sizes     []int    `json:"column_sizes"` // 0 is null in the file: each value has another size
	Samples   int      `json:"samples"`
	Raw       mdsFile  `json:"raw_data"`
	Zip       mdsFile  `json:"zip_data"`

	file    *File
	columns []mdsColumn
}

type mdsFile struct {
	Name   string            `json:"basename"`
	Bytes  int64             `json:"bytes"`
	Hashes map[string]string `json:"hashes"`
}

func isMDSIndex(name string) bool { return path.Base(uncompressed(name)) == "index.json" }

// readIndexes returns the shards of each index, by its name. Streaming's merge_index leaves the
// indexes of the subdirectories in place: these are left out.
func readIndexes(ctx context.Context, set *Set) (map[string][]*mdsShard, error) {
	files := slices.Clone(filesWith(set.Files, isMDSIndex))
	slices.SortStableFunc(files, func(a, b source.File) int { return strings.Count(a.Name, "/") - strings.Count(b.Name, "/") })
	indexes, merged := map[string][]*mdsShard{}, map[string]bool{}
	for _, f := range files {
		dir := path.Dir(f.Name)
		for !merged[dir] && dir != path.Dir(dir) {
			dir = path.Dir(dir)
		}
		if merged[dir] && !set.EveryIndex {
			continue
		}
		shards, err := readIndex(ctx, &File{f})
		if err != nil {
			return nil, (&File{f}).wrong(err)
		}
		indexes[f.Name] = shards
		merged[path.Dir(f.Name)] = slices.ContainsFunc(shards, func(s *mdsShard) bool { return strings.Contains(s.Raw.Name, "/") })
	}
	return indexes, nil
}

func openMDS(ctx context.Context, set *Set) (parts []Part, err error) {
	indexes, err := readIndexes(ctx, set)
	if err != nil {
		return nil, err
	}
	byName, listed := map[string]source.File{}, map[string]bool{}
	for _, f := range slices.Backward(set.Files) {
		byName[f.Name] = f
	}
	nth := 0 // of the indexes with rows
	for _, f := range set.Files {
		index, shards := &File{f}, indexes[f.Name]
		dir, _ := path.Split(f.Name)
		var first []Column
		for _, s := range shards {
			listed[dir+s.Raw.Name], listed[dir+s.Zip.Name] = true, true
			if s.file, err = s.find(ctx, index, byName); err != nil {
				return nil, err
			}
			if first == nil && s.Samples > 0 {
				if first, err = set.firstOfMDS(ctx, nth, s); err != nil {
					return nil, err
				}
				nth++
			}
			for i := range s.columns {
				s.columns[i].image = slices.ContainsFunc(first, func(c Column) bool { return c.Name == s.columns[i].name && c.Kind == ipcfile.Image })
			}
			p := Part{Name: s.file.Name, Rows: s.Samples, Bytes: s.Raw.Bytes, Read: s.read}
			if !slices.ContainsFunc(s.columns, mdsColumn.varies) {
				p.Columns = first
			}
			parts = append(parts, p)
		}
	}
	if left := filesWith(set.Files, func(name string) bool { return !listed[name] && !isMDSIndex(name) }); left != nil {
		Warn(ctx, firstAndMore(left[0].Name, len(left))+": not read, because the outermost index.json doesn't list them: merge the indexes again")
	}
	return parts, nil
}

func readIndex(ctx context.Context, f *File) ([]*mdsShard, error) {
	in, err := f.Stream(ctx)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	text, err := io.ReadAll(in)
	if err != nil {
		return nil, short(err)
	}
	var index struct{ Shards []*mdsShard }
	if err := json.Unmarshal(text, &index); err != nil {
		return nil, err
	}
	for i, s := range index.Shards {
		if s == nil || len(s.Names) != len(s.Encodings) || len(s.Names) != len(s.Sizes) || s.Samples < 0 || s.Raw.Name == "" {
			return nil, fmt.Errorf("shard %d isn't described as Streaming does", i)
		}
		for k, name := range s.Names {
			c := mdsColumn{name: name, size: s.Sizes[k]}
			if err := c.parse(s.Encodings[k]); err != nil {
				return nil, fmt.Errorf("column %q: %w", name, err)
			}
			s.columns = append(s.columns, c)
		}
	}
	return index.Shards, nil
}

// find returns the file of the shard, which may be compressed.
func (s *mdsShard) find(ctx context.Context, index *File, files map[string]source.File) (*File, error) {
	dir, _ := path.Split(index.Name)
	for _, name := range []string{s.Raw.Name, s.Zip.Name} {
		if f, ok := files[dir+name]; ok {
			return &File{f}, nil
		}
	}
	if kind := path.Ext(s.Zip.Name); s.Zip.Name != "" && !slices.Contains(compressions, kind) {
		return nil, index.wrong(fmt.Errorf("its shards are compressed as %s: only gz and zstd of MDSWriter can be read", kind))
	}
	return index.Beside(ctx, s.Raw.Name)
}
