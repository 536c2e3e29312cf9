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
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// isUploaded reports whether a file has the name of a shard of package upload.
func isUploaded(f source.File) bool {
	return !f.Hidden && strings.HasSuffix(f.Name, ".arrow") && manifest.TokenOf(filepath.Base(f.Name)) != ""
}

// withoutUnfinished applies the rule that an uploaded shard has rows only if the index.json beside it
// lists it. It fails if there is none, and leaves out the shards of attempts that have lost. A
// single shard that the user has named is read in any case. files are those of the listing all
// that a snapshot allows.
func withoutUnfinished(ctx context.Context, name string, files, all []source.File) ([]source.File, error) {
	if !slices.ContainsFunc(files, isUploaded) || len(files) == 1 && !strings.ContainsAny(redact.Path(name), "*?[{") && files[0].Root == files[0].Name {
		return files, nil
	}
	listed := map[string]source.File{} // index.json, by directory
	for _, f := range files {
		if dir, base := filepath.Split(f.Name); base == manifest.Name {
			listed[dir] = f
		}
	}
	u := uploads{path: name, files: all}
	indexes := map[string]*manifest.Manifest{}
	used := map[string]bool{} // the directories of which a shard is kept
	var kept []source.File
	var lost []string
	for _, f := range files {
		if !isUploaded(f) {
			kept = append(kept, f)
			continue
		}
		dir, _ := filepath.Split(f.Name)
		if indexes[dir] == nil {
			index, err := u.indexBeside(ctx, f, listed[dir])
			if err != nil {
				return nil, err
			}
			indexes[dir] = index
		}
		if indexes[dir].Find(f.Name) != nil {
			kept = append(kept, f)
			used[dir] = true
		} else {
			lost = append(lost, f.Name)
		}
	}
	if len(lost) == 0 {
		return files, nil
	}
	what := lost[0]
	if len(lost) > 1 {
		what += fmt.Sprintf(" and %d more", len(lost)-1)
	}
	for dir := range indexes {
		if !used[dir] {
			return nil, unfinished(dir) // its index.json is someone else's
		}
	}
	format.Warn(ctx, fmt.Sprintf("%s: skipping files that were left by an interrupted write and are not listed in %s; "+
		"you can remove them", what, manifest.Name))
	return kept, nil
}

// uploads is a listing that has uploaded shards.
type uploads struct {
	path  string
	files []source.File
}

// indexBeside returns the index.json beside a shard. listed is that file, if the listing has it.
func (u *uploads) indexBeside(ctx context.Context, shard, listed source.File) (*manifest.Manifest, error) {
	dir, _ := filepath.Split(shard.Name)
	var text []byte
	var err error
	switch {
	case listed.Name != "":
		text, err = download(ctx, listed)
	case shard.Root != shard.Name: // the whole directory was listed
		return nil, unfinished(dir)
	default:
		text, err = u.fetchIndex(ctx, shard)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, unfinished(dir)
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

// fetchIndex reads an index.json that a pattern hasn't matched. The write may have ended after
// the listing, so it lists again. A remote result is stored for this listing only: offline, a
// listing of an unfinished upload stays refused.
func (u *uploads) fetchIndex(ctx context.Context, shard source.File) ([]byte, error) {
	digest := uploadedDigest(u.files)
	key := shard
	key.Name += "#index-" + digest
	return source.Head(ctx, key, func() ([]byte, error) {
		f, err := source.Beside(ctx, shard, manifest.Name)
		if err != nil {
			return nil, err
		}
		text, err := readUpTo(ctx, f, manifest.MaxSize)
		if err != nil {
			return nil, err
		}
		if _, err := manifest.Parse(f.Name, text); err != nil {
			return nil, fs.ErrNotExist // it isn't ours
		}
		return text, u.checkComplete(ctx)
	})
}

// uploadedDigest returns a hash of the names of the uploaded shards.
func uploadedDigest(files []source.File) string {
	hash := xxh3.New()
	for _, f := range files {
		if isUploaded(f) {
			hash.WriteString(f.Name + "\x00")
		}
	}
	return fmt.Sprintf("%x", hash.Sum128().Bytes())
}

// checkComplete fails if the path has uploaded shards now that it hadn't before.
func (u *uploads) checkComplete(ctx context.Context) error {
	if !scheme.IsStore(u.path) {
		return nil
	}
	now, err := source.ListAll(source.With(ctx, "", nil), u.path) // without a stored listing
	if err != nil {
		return err
	}
	if added := minus(now, u.files); slices.ContainsFunc(added, isUploaded) {
		return fault.MarkUnreadable(fmt.Errorf("dataset %s was still being written when its files were listed; open it again",
			redact.Path(u.path)))
	}
	return nil
}

func unfinished(dir string) error {
	dir = cmp.Or(strings.TrimSuffix(dir, "/"), ".")
	advice := "wait for the upload to finish, or run the write or convert again to complete it"
	if !scheme.IsStore(dir) {
		advice = "copy the dataset again, including " + manifest.Name + ", after the write or convert has finished"
	}
	return fault.MarkUnreadable(fmt.Errorf("dataset %s is an unfinished upload: its shard list %s is missing; %s",
		dir, manifest.Name, advice))
}

// explainEmpty returns a better error than err if a path has no files. Its upload may have
// only begun, or it is mistyped.
func explainEmpty(ctx context.Context, name string, err error) error {
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !source.IsRemote(name) {
		return disk.ExplainMissing(name, err)
	}
	if !scheme.IsStore(name) || strings.ContainsAny(name, source.Special) {
		return err
	}
	dir := strings.TrimSuffix(name, "/") + "/"
	hidden, listErr := source.Objects(ctx, dir+manifest.UploadDir)
	if listErr != nil { // as for a missing bucket, which err names
		return err
	}
	if len(hidden) > 0 {
		return unfinished(dir)
	}
	return fmt.Errorf("%w; check the spelling of the path, or append * to match all files that start with it", err)
}
