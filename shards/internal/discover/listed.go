package discover

import (
	"context"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Unlisted is a file that isn't read, because an index.json beside or above it doesn't list it.
type Unlisted struct{ File, Index string }

// listed applies the rule that a directory with our index.json has only the shards
// that it lists. What the user has named is read in any case.
// If mayLack is false, a missing remote shard is an error.
func (d *Found) listed(ctx context.Context, name string, files []source.File, mayLack bool) (kept []source.File, err error) {
	indexes, err := readIndexes(ctx, files, mayLack)
	if len(indexes) == 0 || err != nil {
		return files, err
	}
	d.Indexes.ByDir = indexes
	named := map[string]bool{}
	all, _ := source.Expand(name) // if this fails, the braces are part of a name
	for _, name := range all {
		named[filepath.Clean(name)] = true
	}
	for _, f := range files {
		var index *manifest.Manifest // the outermost one
		root, top := filepath.Clean(f.Root), ""
		for at := filepath.Clean(f.Name); at != root && !named[at] && at != filepath.Dir(at); {
			if at = filepath.Dir(at); indexes[at] != nil {
				index, top = indexes[at], at
			}
		}
		if index == nil || top == filepath.Dir(f.Name) && (index.Find(f.Name) != nil || filepath.Base(f.Name) == manifest.Name) {
			kept = append(kept, f)
		} else {
			d.Unlisted = append(d.Unlisted, Unlisted{f.Name, index.Path()})
		}
	}
	return kept, nil
}

// readIndexes returns our manifests among the files, by directory.
func readIndexes(ctx context.Context, files []source.File, mayLack bool) (map[string]*manifest.Manifest, error) {
	shards := map[string][]string{}
	for _, f := range files {
		if strings.HasSuffix(f.Name, ".arrow") {
			shards[filepath.Dir(f.Name)] = append(shards[filepath.Dir(f.Name)], f.Name)
		}
	}
	if len(shards) == 0 {
		return nil, nil
	}
	files = source.Filter(files, func(f *source.File) bool {
		return filepath.Base(f.Name) == manifest.Name && f.Root != f.Name && shards[filepath.Dir(f.Name)] != nil
	})
	var mu sync.Mutex
	indexes := map[string]*manifest.Manifest{}
	err := inflight.Of(ctx).For(ctx, len(files), parallel.Requests, func(ctx context.Context, i int) error {
		dir := filepath.Dir(files[i].Name)
		index, err := readIndex(ctx, files[i], shards[dir], mayLack)
		if index != nil {
			mu.Lock()
			defer mu.Unlock()
			indexes[dir] = index
		}
		return err
	})
	return indexes, err
}

// readIndex reads the index.json beside some Arrow files. It returns nil if that isn't ours.
// Set.Missing reports what is wrong with a local one.
func readIndex(ctx context.Context, f source.File, shards []string, mayLack bool) (*manifest.Manifest, error) {
	if !source.IsRemote(f.Name) {
		index, err := manifest.Read(filepath.Dir(f.Name))
		if err != nil || len(index.Missing(shards)) == len(index.Shards) {
			return nil, nil
		}
		return index, nil
	}
	text, err := download(ctx, f)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	index, err := manifest.Parse(f.Name, text)
	if err != nil {
		return nil, nil
	}
	if missing := index.Missing(shards); missing != nil && (!mayLack || len(missing) == len(index.Shards)) {
		folder, _ := path.Split(f.Name)
		return nil, missingShard(folder+filepath.Base(missing[0]), index, "restore it")
	}
	return index, nil
}

// download returns the content of a small file, and stores a remote one for offline use.
func download(ctx context.Context, f source.File) ([]byte, error) {
	key := f
	key.Name += "#whole" // all.Find stores the first bytes under the plain name
	return source.Head(ctx, key, func() ([]byte, error) { return readUpTo(ctx, f, manifest.MaxSize) })
}

// readUpTo returns the content of a file, or its first limit bytes.
func readUpTo(ctx context.Context, f source.File, limit int64) ([]byte, error) {
	r, err := (&format.File{File: f}).OpenSequential(ctx) // it may be stored with Content-Encoding: gzip
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, limit))
}

// warnUnlisted tells the user which files an index leaves out.
func (d *Found) warnUnlisted(ctx context.Context) {
	if u := d.Unlisted; len(u) > 0 {
		what := u[0].File
		if len(u) > 1 {
			what += fmt.Sprintf(" and %d more", len(u)-1)
		}
		format.Warn(ctx, fmt.Sprintf("%s: skipping files that are not listed in %s; to read them, specify them in the path",
			what, u[0].Index))
	}
}
