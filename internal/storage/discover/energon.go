package discover

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// energonSplits is the file in which Megatron Energon assigns tar files to splits. It is in a hidden directory, so it
// does not appear in a listing of the dataset.
const energonSplits = ".nv-meta/split.yaml"

// doubtEnergonSplits raises a doubt if Megatron Energon's metadata holds out some of the selected tar files, but not all.
func (s *search) doubtEnergonSplits(ctx context.Context, selected []source.File) error {
	if s.Split == allSplits || s.Split == EveryFile || s.isExplicitFileList() {
		return nil
	}
	archives := source.Filter(selected, func(f *source.File) bool { return strings.HasSuffix(f.Name, ".tar") })
	roots := s.energonRoots(archives)
	splits := make([]map[string]string, len(roots))
	err := parallel.For(ctx, len(roots), parallel.Requests, func(ctx context.Context, i int) error {
		list, err := findEnergonSplits(ctx, archives[0], roots[i])
		if err != nil { // runSearch reports a storage failure
			return nil
		}
		if splits[i], err = readEnergonSplits(ctx, list, roots[i]); err != nil {
			return fmt.Errorf("shards: %s: cannot read the splits of Megatron Energon: %w", roots[i]+energonSplits, err)
		}
		return nil
	})
	for i, splitOf := range splits {
		if err == nil && splitOf != nil {
			s.doubtHeldOutArchives(archives, splitOf, roots[i]+energonSplits)
		}
	}
	return err
}

// findEnergonSplits returns the energonSplits file of dir, which is in the same storage as archive. A remote file that
// the user may not access counts as absent, and the last answer is reused while the server is down.
func findEnergonSplits(ctx context.Context, archive source.File, dir string) (source.File, error) {
	archive.Name = dir + energonSplits
	if source.IsRemote(dir) {
		return source.FirstRemoteSibling(ctx, archive, []string{archive.Name})
	}
	return source.Sibling(ctx, archive, path.Base(energonSplits))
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
		advice = fmt.Sprintf("to read the training files alone, open %s", p)
	}
	s.doubt(note.Doubt{
		Cause:        fmt.Sprintf("%s: the training shards would be read together with shards that Megatron Energon lists in %s as other splits", s.path, list),
		Files:        namesOf(heldOut),
		Advice:       advice,
		MayBeHeldOut: true,
	})
}

// energonRoots returns the directories that may be the root of an Energon dataset with at least two of archives: those
// from s.base down to the archives, plus the parent of s.base unless s.base is a bucket, a repository or a split directory.
func (s *search) energonRoots(archives []source.File) []string {
	if len(archives) < 2 {
		return nil
	}
	dirs, numArchives := []string{s.base}, map[string]int{}
	for _, archive := range archives {
		rel := s.relPath(archive)
		for i := range len(rel) {
			if dir := rel[:i+1]; rel[i] == '/' {
				if numArchives[dir]++; numArchives[dir] == 2 {
					dirs = append(dirs, s.base+dir)
				}
			}
		}
	}
	parent, name := path.Split(strings.TrimSuffix(s.base, "/"))
	if parent == s.base || storageRoot().MatchString(s.base) || splitsInName(name) != nil {
		return dirs
	}
	return append(dirs, parent)
}

// storageRoot matches the URL of a bucket, or of a repository on the Hugging Face Hub.
var storageRoot = lazy.Regexp(`^(\w+://|hf://[^/]+/[^/]+/)[^/]+/$`)
