package discover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

const (
	// energonSplits is the file in which Megatron Energon assigns tar files to splits. It is in a hidden directory,
	// so it does not appear in a listing of the dataset.
	energonSplits = ".nv-meta/split.yaml"
	// energonTimeout limits the time spent looking for energonSplits, so that a cached dataset still opens while its
	// server is down.
	energonTimeout = 5 * time.Second
)

// warnEnergonSplits warns if the dataset's tar files are assigned to splits by Megatron Energon metadata, which
// shardfeed does not read.
func (s *search) warnEnergonSplits(ctx context.Context) {
	wantsAll := s.Split == allSplits || s.Split == EveryFile
	choseFiles := !s.isDir && s.Split == ""
	if wantsAll || choseFiles {
		return
	}
	first := slices.IndexFunc(s.files, func(f source.File) bool { return strings.HasSuffix(f.Name, ".tar") })
	if first < 0 {
		return
	}
	archive := s.files[first]
	if source.IsRemote(archive.Name) {
		// Energon writes an .idx file for each archive, so skip the request if there is none.
		if filelist.WithPrefix(s.files, archive.Name+".idx") == nil {
			return
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, energonTimeout)
		defer cancel()
	}
	for _, dir := range s.energonRoots(archive) {
		inDir := archive
		inDir.Name = dir + path.Base(archive.Name)
		_, err := source.Sibling(ctx, inDir, energonSplits) // runSearch reports a storage failure
		if err == nil {
			const text = "%s: shardfeed does not read the splits that Megatron Energon lists in %s, " +
				"so validation and test shards may be read together with the training shards; " +
				"specify the tar files of one split in the path, or set Options.Split to %q if you want all of them"
			format.Warn(ctx, fmt.Sprintf(text, s.path, dir+energonSplits, allSplits))
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return
		}
	}
}

// energonRoots returns the candidate root directories of the Energon dataset that contains archive: every directory
// from s.base down to the archive, plus the parent of s.base unless s.base is a bucket or a split directory.
func (s *search) energonRoots(archive source.File) []string {
	dirs, rel := []string{s.base}, s.relPath(archive)
	for i := range len(rel) {
		if rel[i] == '/' {
			dirs = append(dirs, s.base+rel[:i+1])
		}
	}
	parent, name := path.Split(strings.TrimSuffix(s.base, "/"))
	isBucket := strings.HasSuffix(parent, "://")
	if isBucket || splitsInName(name) != nil {
		return dirs
	}
	return append(dirs, parent)
}
