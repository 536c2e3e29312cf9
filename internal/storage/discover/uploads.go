package discover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/remote/scheme"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// isUploadedShard reports whether f is named like a shard written by package upload.
func isUploadedShard(f source.File) bool {
	return !f.Hidden && strings.HasSuffix(f.Name, ".arrow") && manifest.ParseToken(filepath.Base(f.Name)) != ""
}

// excludeUncommitted filters out uploaded shards that are not listed in their directory's manifest, such as those
// left by an interrupted write. It returns an error if the manifest is missing, which means that the upload is
// unfinished. A single shard specified by its exact path is always kept.
//
// all is the full listing of the path name, and files is the subset allowed by the snapshot.
func excludeUncommitted(ctx context.Context, notes note.Sink, name string, files, all []source.File) ([]source.File, error) {
	if !slices.ContainsFunc(files, isUploadedShard) {
		return files, nil
	}
	isSingleFile := len(files) == 1 && files[0].Root == files[0].Name
	if isSingleFile && !strings.ContainsAny(redact.Path(name), "*?[{") {
		return files, nil
	}
	listed := map[string]source.File{} // the manifest file of each directory
	for _, f := range files {
		if dir, base := filepath.Split(f.Name); base == manifest.Name {
			listed[dir] = f
		}
	}
	u := uploadListing{path: name, files: all}
	manifests := map[string]*manifest.Manifest{}
	used := map[string]bool{} // directories in which at least one shard is kept
	var kept []source.File
	var uncommitted []string
	for _, f := range files {
		if !isUploadedShard(f) {
			kept = append(kept, f)
			continue
		}
		dir, _ := filepath.Split(f.Name)
		if manifests[dir] == nil {
			index, err := u.manifestFor(ctx, f, listed[dir])
			if err != nil {
				return nil, err
			}
			manifests[dir] = index
		}
		if manifests[dir].Find(f.Name) != nil {
			kept = append(kept, f)
			used[dir] = true
		} else {
			uncommitted = append(uncommitted, f.Name)
		}
	}
	if len(uncommitted) == 0 {
		return files, nil
	}
	what := uncommitted[0]
	if len(uncommitted) > 1 {
		what += fmt.Sprintf(" and %d more", len(uncommitted)-1)
	}
	for dir := range manifests {
		if !used[dir] {
			return nil, unfinishedUploadError(dir) // the manifest belongs to a different write
		}
	}
	notes.Warnf("%s: skipping files that were left by an interrupted write and are not listed in %s; "+
		"you can remove them", what, manifest.Name)
	return kept, nil
}

// uploadListing is the file listing of a dataset path that contains shards written by package upload.
type uploadListing struct {
	path  string
	files []source.File
}

// manifestFor reads the manifest in shard's directory. listed is the manifest's entry in the listing, or the zero
// File if the listing does not include it.
func (u *uploadListing) manifestFor(ctx context.Context, shard, listed source.File) (*manifest.Manifest, error) {
	dir, _ := filepath.Split(shard.Name)
	var text []byte
	var err error
	switch {
	case listed.Name != "":
		text, err = filelist.ReadSmall(ctx, listed)
	case shard.Root != shard.Name: // the whole directory was listed
		return nil, unfinishedUploadError(dir)
	default:
		text, err = u.fetchManifest(ctx, shard)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, unfinishedUploadError(dir)
	}
	if err != nil {
		return nil, err
	}
	index, err := manifest.Parse(dir+manifest.Name, text)
	if err != nil {
		return nil, fault.MarkUnreadable(fmt.Errorf("cannot parse shard list %s%s: %w; "+
			"restore the file, or move it away and write the dataset again", dir, manifest.Name, err))
	}
	return index, nil
}

// fetchManifest reads the manifest in shard's directory when the user's pattern did not match it. It also checks that
// the listing is still current, because the upload may have finished in the meantime. A remote manifest is cached for
// this listing only, so a listing taken during an upload is still rejected offline.
func (u *uploadListing) fetchManifest(ctx context.Context, shard source.File) ([]byte, error) {
	digest := uploadedDigest(u.files)
	key := shard
	key.Name += "#index-" + digest
	return source.Head(ctx, key, func() ([]byte, error) {
		f, err := source.Sibling(ctx, shard, manifest.Name)
		if err != nil {
			return nil, err
		}
		text, err := filelist.ReadUpTo(ctx, f, manifest.MaxSize)
		if err != nil {
			return nil, err
		}
		if _, err := manifest.Parse(f.Name, text); err != nil {
			return nil, fs.ErrNotExist // not a shardfeed manifest
		}
		return text, u.checkUpToDate(ctx)
	})
}

// uploadedDigest returns a hash of the names of the uploaded shards.
func uploadedDigest(files []source.File) string {
	hash := xxh3.New()
	for _, f := range files {
		if isUploadedShard(f) {
			hash.WriteString(f.Name + "\x00")
		}
	}
	return fmt.Sprintf("%x", hash.Sum128().Bytes())
}

// checkUpToDate lists the object store again, and returns an error if shards have been uploaded since u.files was
// listed.
func (u *uploadListing) checkUpToDate(ctx context.Context) error {
	if !scheme.IsStore(u.path) {
		return nil
	}
	now, err := source.ListAll(source.WithoutCache(ctx), u.path, source.LostHandlers{})
	if err != nil {
		return err
	}
	if added := filelist.Subtract(now, u.files); slices.ContainsFunc(added, isUploadedShard) {
		return fault.MarkUnreadable(fmt.Errorf("dataset %s was still being written when its files were listed; open it again",
			redact.Path(u.path)))
	}
	return nil
}

func unfinishedUploadError(dir string) error {
	dir = cmp.Or(strings.TrimSuffix(dir, "/"), ".")
	advice := "wait for the upload to finish, or run the write or convert again to complete it"
	if !scheme.IsStore(dir) {
		advice = "copy the dataset again, including " + manifest.Name + ", after the write or convert has finished"
	}
	return fault.MarkUnreadable(fmt.Errorf("dataset %s is an unfinished upload: its shard list %s is missing; %s",
		dir, manifest.Name, advice))
}

// explainNotFound adds a likely cause to a not-found error for the path name: an upload that has only just started,
// or a typo. Other errors are returned unchanged.
func explainNotFound(ctx context.Context, name string, err error) error {
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !source.IsRemote(name) {
		return disk.ExplainMissing(name, err)
	}
	if !scheme.IsStore(name) || strings.ContainsAny(name, source.Metacharacters) {
		return err
	}
	dir := strings.TrimSuffix(name, "/") + "/"
	hidden, listErr := source.Objects(ctx, dir+manifest.UploadDir)
	if listErr != nil { // for example a missing bucket, which err already reports
		return err
	}
	if len(hidden) > 0 {
		return unfinishedUploadError(dir)
	}
	return fmt.Errorf("%w; check the spelling of the path, or append * to match all files that start with it", err)
}
