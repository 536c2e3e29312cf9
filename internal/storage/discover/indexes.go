package discover

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/webdataset"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// tryOpenIndex loads the dataset description if the path refers to an index file or a WebDataset shard list.
// Otherwise it returns nil.
func (s *search) tryOpenIndex(ctx context.Context) (*Found, error) {
	f := s.files[0]
	if len(s.files) > 1 {
		if !slices.ContainsFunc(s.files, func(f source.File) bool { return path.Ext(f.Name) != ".index" }) && isIndex(ctx, f) {
			return nil, fmt.Errorf("%s contains several indexes; "+
				"open one of them, such as %s, or build a single index of all the data files", s.path, f.Name)
		}
		return nil, nil
	}
	head, err := format.Head(ctx, f)
	if err != nil && (source.IsRemote(f.Name) || fault.IsTransient(err)) { // format detection reports other errors
		return nil, err
	} else if index.HasHeader(head) || path.Ext(f.Name) == ".index" && len(head) < 16 {
		x, err := index.Read(ctx, f)
		if err != nil {
			return nil, fault.MarkUnreadable(err)
		}
		warnEmptyFilesInIndex(s.Notes, x)
		for _, doubt := range x.Outdated.FileDoubts {
			s.Notes.Add(note.Note{Kind: note.KindDoubt, File: s.path, Text: doubt + ", and then create the index again"})
		}
		for _, reason := range x.Corrections {
			s.Notes.Correct(note.ParseCorrection(reason))
		}
		return &Found{Index: x}, nil
	} else if !s.describesText() && (s.Indexing || bytes.Contains(head, []byte(`"wids_version"`))) {
		return findFromWids(ctx, s.Notes, f)
	}
	return nil, nil
}

func isIndex(ctx context.Context, f source.File) bool {
	head, _ := format.Head(ctx, f) // any error is reported later, when the file is read
	return index.HasHeader(head)
}

// maxProbedFiles limits how many files are opened to check whether they are indexes or shard lists.
const maxProbedFiles = 16

// excludeIndexFiles filters out index files that are stored among the data files. Only files with "index" in their
// name are checked.
func excludeIndexFiles(ctx context.Context, files []source.File) []source.File {
	indexes, probed := map[string]bool{}, 0
	for i := 0; i < len(files) && probed < maxProbedFiles && len(files) > 1; i++ {
		name := files[i].Name
		name = name[strings.LastIndexByte(name, '/')+1:]
		if !strings.Contains(name, "index") || format.IsMediaFile(name) {
			continue
		}
		probed++
		if next := path.Ext(files[(i+1)%len(files)].Name); (name != manifest.Name || next != ".arrow") && isIndex(ctx, files[i]) {
			indexes[files[i].Name] = true
		}
	}
	if len(indexes) == len(files) {
		return files
	}
	return filelist.ExcludeNames(files, indexes)
}

// WouldReadAsData reports whether a new index written to file would be mistaken for one of the dataset's data files.
func (d *Found) WouldReadAsData(file string) bool {
	// After an error, the file counts as new, which is the stricter case.
	if _, err := os.Stat(file); err == nil || strings.Contains(filepath.Base(file), "index") {
		return false
	}
	i := slices.IndexFunc(d.Files, func(f source.File) bool { return filepath.Ext(f.Name) == filepath.Ext(file) })
	if i < 0 {
		return false
	}
	if root := d.Files[i].Root; source.IsRemote(root) || source.IsRemote(file) {
		return strings.HasPrefix(file, strings.TrimSuffix(root, "/")+"/")
	}
	root, _ := slashpath.Abs(d.Files[i].Root) // fails only without a working directory, and then so does writing the index
	file, _ = slashpath.Abs(file)
	return strings.HasPrefix(file, root+"/")
}

// knownRowCounts returns the row count of each file in d, as recorded in a manifest or WebDataset shard list. It
// returns nil if the counts are unavailable or not needed.
func (s *search) knownRowCounts(ctx context.Context, d *Found, dataFormat *format.Format) (rows []int) {
	if len(d.Files) == 0 { // state.json lists only files that were not found
		return nil
	}
	remote := source.IsRemote(d.Files[0].Name)
	first := slashpath.Dir(d.Files[0].Name)
	if dataFormat.Native && (remote || s.Indexing) {
		anyMissing := slices.ContainsFunc(d.Files, source.File.Absent) // only the manifest has a missing shard's row count
		for _, f := range d.Files {
			dir := slashpath.Dir(f.Name)
			shard := d.Manifests.ByDir[dir].Find(f.Name)
			if shard == nil || shard.Bytes != f.Size {
				return nil
			}
			if dir != first && !anyMissing {
				return nil
			}
			rows = append(rows, shard.Rows)
		}
	}
	shouldReadLists := !remote || s.Indexing || s.Verifying
	if dataFormat.Wids && shouldReadLists {
		lists := slices.DeleteFunc(slices.Clone(s.files), func(f source.File) bool { return !strings.HasPrefix(displayExt(f.Name), ".json") })
		for i := 0; i < min(len(lists), maxProbedFiles) && rows == nil; i++ {
			rows = widsCounts(ctx, s.Notes, readWids(ctx, lists[i]), lists[i], d.Files)
		}
		if !s.Verifying && !remote { // local rows are cheap to count, so the list was read only to check file sizes
			return nil
		}
	}
	return rows
}

// widsShard describes one tar file in the JSON shard list written by WebDataset's widsindex tool.
type widsShard struct {
	URL   string `json:"url"`
	Rows  int    `json:"nsamples"`
	Bytes int64  `json:"filesize"` // 0 if the list omits the size
}

// readWids parses f as a WebDataset (wids) shard list. It returns nil if f is not a readable shard list.
func readWids(ctx context.Context, f source.File) []widsShard {
	if head, _ := format.Head(ctx, f); !bytes.Contains(head, []byte(`"shardlist"`)) {
		return nil
	}
	in, err := (&format.File{File: f}).OpenSequential(ctx)
	if err != nil {
		return nil
	}
	defer in.Close()
	var list struct{ Shardlist []widsShard }
	if json.NewDecoder(in).Decode(&list) != nil {
		return nil
	}
	return list.Shardlist
}

// relPath returns the path of the tar file relative to the directory that contains the shard list.
func (w widsShard) relPath(list source.File) string {
	dir, _ := path.Split(list.Name)
	if name := strings.TrimPrefix(w.URL, dir); !source.IsRemote(name) && filepath.IsLocal(name) {
		return path.Clean(name)
	}
	return path.Base(w.URL)
}

// widsCounts returns the row count of each file according to a WebDataset shard list, or nil if the list does not
// match files. It warns about files whose size differs from the listed size.
func widsCounts(ctx context.Context, notes note.Sink, shards []widsShard, list source.File, files []source.File) (rows []int) {
	dir, _ := path.Split(list.Name)
	byName := map[string]widsShard{}
	for _, w := range shards {
		byName[dir+w.relPath(list)] = w
	}
	if !filelist.CompareSizes(ctx, notes, files, list.Name, func(f source.File) int64 { return byName[f.Name].Bytes }) {
		return nil
	}
	for _, f := range files {
		if w := byName[f.Name]; w.Rows > 0 {
			rows = append(rows, w.Rows)
		}
	}
	if len(rows) < len(files) {
		return nil
	}
	return rows
}

// findFromWids returns the dataset described by a WebDataset (wids) shard list, or nil if list is not a shard list.
// The tar files are looked up in the list's directory.
func findFromWids(ctx context.Context, notes note.Sink, list source.File) (*Found, error) {
	shards := readWids(ctx, list)
	if len(shards) == 0 {
		return nil, nil
	}
	names := make([]string, len(shards))
	for i, w := range shards {
		names[i] = w.relPath(list)
	}
	files, err := source.Siblings(ctx, list, names)
	if err != nil {
		return nil, fmt.Errorf("%s: cannot access a tar file named in this shard list (the tar files must be in the list's directory): %w", list.Name, err)
	}
	return &Found{Files: files, Format: webdataset.Format, Counts: widsCounts(ctx, notes, shards, list, files)}, nil
}
