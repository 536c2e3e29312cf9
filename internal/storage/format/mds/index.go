package mds

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// shard holds one shard's entry in an MDS index.json, and the state needed to read the shard.
type shard struct {
	Names     []string  `json:"column_names"`
	Encodings []string  `json:"column_encodings"`
	Sizes     []int     `json:"column_sizes"` // bytes per value; 0 (null in the JSON) for variable-size columns
	Samples   int       `json:"samples"`
	Raw       shardFile `json:"raw_data"`
	Zip       shardFile `json:"zip_data"`

	file    *format.File
	columns []column
	mode    format.Mode
}

// isValid reports whether the shard's index entry has a file name, a non-negative row count, and an encoding and
// size for each column.
func (s *shard) isValid() bool {
	describesAllColumns := len(s.Names) == len(s.Encodings) && len(s.Names) == len(s.Sizes)
	return describesAllColumns && s.Samples >= 0 && s.Raw.Name != ""
}

type shardFile struct {
	Name   string            `json:"basename"`
	Bytes  int64             `json:"bytes"`
	Hashes map[string]string `json:"hashes"`
}

func isIndex(name string) bool { return path.Base(format.TrimCompression(name)) == "index.json" }

// readIndexes reads the index.json files in set, and returns their shards by index file name. Unless set.EveryIndex
// is true, it skips the indexes in the subdirectories of a merged index, which Streaming's merge_index leaves in
// place.
func readIndexes(ctx context.Context, set *format.Set) (map[string][]*shard, error) {
	files := slices.Clone(format.FilterByName(set.Files, isIndex))
	slices.SortStableFunc(files, func(a, b source.File) int { return strings.Count(a.Name, "/") - strings.Count(b.Name, "/") })
	indexes, merged := map[string][]*shard{}, map[string]bool{}
	for _, f := range files {
		dir := path.Dir(f.Name)
		for !merged[dir] && dir != path.Dir(dir) {
			dir = path.Dir(dir)
		}
		if merged[dir] && !set.EveryIndex {
			continue
		}
		shards, err := readIndex(ctx, &format.File{File: f})
		if err != nil {
			return nil, (&format.File{File: f}).Err(err)
		}
		indexes[f.Name] = shards
		merged[path.Dir(f.Name)] = slices.ContainsFunc(shards, func(s *shard) bool { return strings.Contains(s.Raw.Name, "/") })
	}
	return indexes, nil
}

func readIndex(ctx context.Context, f *format.File) ([]*shard, error) {
	in, err := f.OpenSequential(ctx)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	text, err := io.ReadAll(in)
	if err != nil {
		return nil, format.ExplainEOF(err)
	}
	var index struct{ Shards []*shard }
	if err := json.Unmarshal(text, &index); err != nil {
		if json.NewDecoder(bytes.NewReader(text)).Decode(new(json.RawMessage)) == io.ErrUnexpectedEOF {
			err = format.ExplainEOF(io.EOF) // Unmarshal reports truncation as an ordinary syntax error
		}
		return nil, err
	}
	for i, s := range index.Shards {
		if s == nil || !s.isValid() {
			return nil, fmt.Errorf("invalid entry for shard %d in the MDS index", i)
		}
		for k, name := range s.Names {
			c := column{name: name, size: s.Sizes[k]}
			if err := c.parse(s.Encodings[k]); err != nil {
				return nil, fmt.Errorf("column %q: %w", name, err)
			}
			s.columns = append(s.columns, c)
		}
	}
	return index.Shards, nil
}

// findFile returns the shard's data file, which may be compressed. It looks in files first, and then in the directory
// of index.
func (s *shard) findFile(ctx context.Context, index *format.File, files map[string]source.File) (*format.File, error) {
	dir, _ := path.Split(index.Name)
	for _, name := range []string{s.Raw.Name, s.Zip.Name} {
		if f, ok := files[dir+name]; ok {
			return &format.File{File: f}, nil
		}
	}
	if kind := path.Ext(s.Zip.Name); s.Zip.Name != "" && !slices.Contains(format.CompressionSuffixes, kind) {
		return nil, index.Err(fmt.Errorf("unsupported MDS shard compression %s; use gz or zstd compression in MDSWriter", kind))
	}
	return index.Sibling(ctx, s.Raw.Name)
}
