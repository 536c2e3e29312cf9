package discover

import (
	"context"
	"fmt"
	"path"
	"path/filepath"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Unlisted describes a file that is skipped because the manifest in its directory, or in a parent directory, does not
// list it. Index is the path of that manifest.
type Unlisted struct{ File, Index string }

// filterByManifests drops the files that are under a directory with a manifest (index.json) but are not listed in it,
// and records them in d.Unlisted. Files specified explicitly in the dataset path, name, are always kept. Unless
// allowMissing is set, a listed remote shard that does not exist is an error.
func (d *Found) filterByManifests(ctx context.Context, name string, files []source.File, allowMissing bool) (kept []source.File, err error) {
	indexes, err := readManifests(ctx, files, allowMissing)
	if len(indexes) == 0 || err != nil {
		return files, err
	}
	d.Manifests.ByDir = indexes
	named := map[string]bool{}
	all, _ := source.Expand(name) // if expansion fails, the braces are literal
	for _, name := range all {
		named[slashpath.Clean(name)] = true
	}
	for _, f := range files {
		var index *manifest.Manifest // the outermost manifest above f
		root, top := slashpath.Clean(f.Root), ""
		for at := slashpath.Clean(f.Name); at != root && !named[at] && at != slashpath.Dir(at); {
			at = slashpath.Dir(at)
			if indexes[at] != nil {
				index, top = indexes[at], at
			}
		}
		if index == nil {
			kept = append(kept, f)
			continue
		}
		inManifestDir := top == slashpath.Dir(f.Name)
		if inManifestDir && (index.Find(f.Name) != nil || filepath.Base(f.Name) == manifest.Name) {
			kept = append(kept, f)
		} else {
			d.Unlisted = append(d.Unlisted, Unlisted{f.Name, index.Path()})
		}
	}
	return kept, nil
}

// readManifests reads the shardfeed manifests (index.json) in files and returns them keyed by directory. Unless
// allowMissing is set, a listed remote shard that does not exist is an error.
func readManifests(ctx context.Context, files []source.File, allowMissing bool) (map[string]*manifest.Manifest, error) {
	shards := map[string][]string{}
	for _, f := range files {
		if strings.HasSuffix(f.Name, ".arrow") {
			shards[slashpath.Dir(f.Name)] = append(shards[slashpath.Dir(f.Name)], f.Name)
		}
	}
	if len(shards) == 0 {
		return nil, nil
	}
	files = source.Filter(files, func(f *source.File) bool {
		return filepath.Base(f.Name) == manifest.Name && f.Root != f.Name && shards[slashpath.Dir(f.Name)] != nil
	})
	var mu sync.Mutex
	manifests := map[string]*manifest.Manifest{}
	err := inflight.FromContext(ctx).For(ctx, len(files), parallel.Requests, func(ctx context.Context, i int) error {
		dir := slashpath.Dir(files[i].Name)
		index, err := readManifest(ctx, files[i], shards[dir], allowMissing)
		if index != nil {
			mu.Lock()
			defer mu.Unlock()
			manifests[dir] = index
		}
		return err
	})
	return manifests, err
}

// readManifest reads the manifest f and checks it against shards, the Arrow files in its directory. It returns nil if
// f is not a shardfeed manifest. A missing remote shard is an error, unless allowMissing is set and at least one
// shard exists. Problems with a local manifest are reported later, by manifest.Set.CheckComplete.
func readManifest(ctx context.Context, f source.File, shards []string, allowMissing bool) (*manifest.Manifest, error) {
	if !source.IsRemote(f.Name) {
		index, err := manifest.Read(slashpath.Dir(f.Name))
		if fault.IsStorageFailure(err) {
			return nil, fmt.Errorf("shards: %w", err)
		}
		if err != nil || len(index.Missing(shards)) == len(index.Shards) {
			return nil, nil
		}
		return index, nil
	}
	text, err := filelist.ReadSmall(ctx, f)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	index, err := manifest.Parse(f.Name, text)
	if err != nil {
		return nil, nil
	}
	if missing := index.Missing(shards); missing != nil && (!allowMissing || len(missing) == len(index.Shards)) {
		folder, _ := path.Split(f.Name)
		return nil, missingShardError(folder+filepath.Base(missing[0]), index, "restore it")
	}
	return index, nil
}

// warnUnlisted warns about files that are skipped because the manifest does not list them.
func (d *Found) warnUnlisted(notes note.Sink) {
	if u := d.Unlisted; len(u) > 0 {
		what := u[0].File
		if len(u) > 1 {
			what += fmt.Sprintf(" and %d more", len(u)-1)
		}
		notes.Warnf("%s: skipping files that are not listed in %s; to read them, specify them in the path",
			what, u[0].Index)
	}
}
