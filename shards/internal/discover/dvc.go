package discover

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

const (
	dvcExt      = ".dvc"
	maxDVCReads = 16 // the maximum number of .dvc files that a search reads
)

// warnUnpulledDVCTargets warns if a listed .dvc file tracks a file or directory that is not listed, unless that target
// belongs to another split or config. DVC names a .dvc file after its target, so the file is read only if the target
// of that name is missing.
func (s *search) warnUnpulledDVCTargets(ctx context.Context, configs []config) {
	suspects := source.Filter(s.files, func(f *source.File) bool {
		target, isDVC := strings.CutSuffix(f.Name, dvcExt)
		return isDVC && s.lacksData(target) && s.maySelect(strings.TrimSuffix(s.relPath(*f), dvcExt), configs)
	})
	for i, f := range suspects[:min(len(suspects), maxDVCReads)] {
		targets := readDVCTargets(ctx, f)
		missing := slices.IndexFunc(targets, func(t dvcTarget) bool { return s.lacksData(t.name) && s.mayContainRows(t) })
		if missing < 0 {
			continue
		}
		message := fmt.Sprintf("%s is missing, although %s tracks it with DVC, so its data is not read", targets[missing].name, f.Name)
		if others := len(suspects) - i - 1; others > 0 {
			message += fmt.Sprintf(" (%d .dvc files seem to lack their data)", others+1)
		}
		s.warnAndRecord(ctx, message+"; run dvc pull in the repository, or specify the files to read")
		return
	}
}

// lacksData reports whether the path name may refer to data, but is neither a listed file nor a directory of listed
// files.
func (s *search) lacksData(name string) bool {
	base := path.Base(name)
	if format.IsAuxiliary(base) || source.IsAuxiliary(base) {
		return false
	}
	for _, files := range [][]source.File{s.files, s.hidden} {
		same := filelist.WithPrefix(files, name)
		if same != nil && same[0].Name == name || filelist.WithPrefix(same, name+"/") != nil {
			return false
		}
	}
	return true
}

// A dvcTarget is a file or directory that a .dvc file tracks.
type dvcTarget struct {
	name  string
	isDir bool
}

// mayContainRows reports whether t would be read if it existed. Beside other data, a file of another type is more
// likely a model, or the archive that the data came from.
func (s *search) mayContainRows(t dvcTarget) bool {
	if t.isDir || format.Ext(t.name) == "" || !slices.ContainsFunc(s.files, isData) {
		return true
	}
	return slices.ContainsFunc(s.files, func(f source.File) bool { return format.Ext(f.Name) == format.Ext(t.name) })
}

// maySelect reports whether the file or directory at the relative path rel may belong to the selected splits of configs.
func (s *search) maySelect(rel string, configs []config) bool {
	if !slices.ContainsFunc(configs, func(c config) bool { return strings.HasPrefix(rel+"/", c.Dir) }) {
		return false
	}
	splits := splitsInName(strings.TrimPrefix(rel, configs[0].Dir))
	if splits == nil || slices.Contains([]string{"", allSplits, EveryFile}, s.Split) {
		return true
	}
	return slices.ContainsFunc(splitsInName(s.Split), func(split string) bool { return slices.Contains(splits, split) })
}

// readDVCTargets returns the paths that the .dvc file f tracks. It returns nil if f is unreadable or is not DVC's, and
// omits targets outside the directory of f, which the listing may not cover.
func readDVCTargets(ctx context.Context, f source.File) (targets []dvcTarget) {
	var tracked struct {
		WorkDir string `yaml:"wdir"`
		Outs    []struct{ Path, MD5 string }
	}
	text, err := filelist.ReadSmall(ctx, f)
	if err != nil || yaml.Unmarshal(text, &tracked) != nil {
		return nil
	}
	dir, _ := path.Split(f.Name)
	for _, out := range tracked.Outs {
		rel := path.Join(tracked.WorkDir, out.Path)
		isOutside := path.IsAbs(rel) || strings.Contains(rel, ":") || strings.HasPrefix(rel, ".")
		if rel != "" && !isOutside {
			targets = append(targets, dvcTarget{name: dir + rel, isDir: strings.HasSuffix(out.MD5, ".dir")})
		}
	}
	return targets
}
