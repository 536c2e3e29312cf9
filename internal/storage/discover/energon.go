package discover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

const (
	// energonSplits is the file in which Megatron Energon assigns tar files to splits. It is in a hidden directory,
	// so it does not appear in a listing of the dataset.
	energonSplits = ".nv-meta/split.yaml"
	// energonTimeout limits the time spent looking for energonSplits, so that a cached dataset still opens while its
	// server is down.
	energonTimeout = 5 * time.Second
)

// doubtEnergonSplits raises a doubt if Megatron Energon's metadata holds out some of the selected tar files, but not all.
func (s *search) doubtEnergonSplits(ctx context.Context, selected []source.File) error {
	if s.Split == allSplits || s.Split == EveryFile || s.isExplicitFileList() {
		return nil
	}
	first := slices.IndexFunc(selected, func(f source.File) bool { return strings.HasSuffix(f.Name, ".tar") })
	if first < 0 {
		return nil
	}
	archive := selected[first]
	if source.IsRemote(archive.Name) {
		// Energon writes an .idx file for each archive, so skip the request if there is none.
		if filelist.WithPrefix(s.files, archive.Name+".idx") == nil {
			return nil
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, energonTimeout)
		defer cancel()
	}
	for _, dir := range s.energonRoots(archive) {
		inDir := archive
		inDir.Name = dir + path.Base(archive.Name)
		list, err := source.Sibling(ctx, inDir, energonSplits) // runSearch reports a storage failure
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil
		}
		splitOf, err := readEnergonSplits(ctx, list, dir)
		if err != nil {
			return fmt.Errorf("shards: %s: cannot read the splits of Megatron Energon: %w", dir+energonSplits, err)
		}
		s.doubtHeldOutArchives(selected, splitOf, dir+energonSplits)
		break
	}
	return nil
}

// readEnergonSplits returns the split of each tar file in list, which is the energonSplits file of the directory dir.
func readEnergonSplits(ctx context.Context, list source.File, dir string) (splitOf map[string]string, err error) {
	text, err := filelist.ReadSmall(ctx, list)
	if err != nil {
		return nil, err
	}
	var parsed struct {
		Parts map[string][]string `yaml:"split_parts"`
	}
	if err := yaml.Unmarshal(text, &parsed); err != nil {
		return nil, err
	}
	splitOf = map[string]string{}
	for _, split := range slices.Sorted(maps.Keys(parsed.Parts)) {
		for _, pattern := range parsed.Parts[split] {
			names, err := source.Expand(pattern)
			if err != nil {
				return nil, err
			}
			for _, name := range names {
				splitOf[dir+path.Clean(name)] = split
			}
		}
	}
	return splitOf, nil
}

// doubtHeldOutArchives raises a doubt if the selected files include both training and held-out archives. splitOf contains
// the splits that are assigned in the file list.
func (s *search) doubtHeldOutArchives(selected []source.File, splitOf map[string]string, list string) {
	var training, heldOut []source.File
	for _, f := range selected {
		if split := splitOf[cleanPath(f.Name)]; keywords[split] == "train" {
			training = append(training, f)
		} else if split != "" {
			heldOut = append(heldOut, f)
		}
	}
	if training == nil || heldOut == nil {
		return
	}
	advice := "to read the training files alone, list them in braces, as split.yaml does"
	if p, ok := s.suggestPattern(training); ok {
		advice = fmt.Sprintf("to read the training files alone, open '%s'", p)
	}
	s.doubt(format.Doubt{
		Cause:        fmt.Sprintf("%s: the training shards would be read together with shards that Megatron Energon lists in %s as other splits", s.path, list),
		Files:        namesOf(heldOut),
		Advice:       advice,
		MayBeHeldOut: true,
	})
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
