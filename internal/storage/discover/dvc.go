package discover

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

const (
	dvcExt      = ".dvc"
	maxDVCReads = 16 // the maximum number of .dvc files that a search reads
)

// recordUnpulledDVCTargets records the files and directories that a listed .dvc file tracks, but that are not listed.
// DVC names a .dvc file after its target, so the file is read only if the target of that name is missing, and may
// belong to the selected splits of configs.
func (s *search) recordUnpulledDVCTargets(ctx context.Context, configs []config) {
	suspects := source.Filter(s.files, func(f *source.File) bool {
		target, isDVC := strings.CutSuffix(f.Name, dvcExt)
		return isDVC && s.lacksData(target) && s.maySelect(strings.TrimSuffix(s.relPath(*f), dvcExt), configs)
	})
	for _, f := range suspects[:min(len(suspects), maxDVCReads)] {
		for _, target := range readDVCTargets(ctx, f) {
			if s.lacksData(target.name) && !slices.Contains(dvcOutputDirs, path.Base(target.name)) {
				target.cause = fmt.Sprintf("%s is missing, although %s tracks it with DVC", target.name, f.Name)
				target.advice = "run dvc pull in the repository"
				s.absent = append(s.absent, target)
			}
		}
	}
}

// dvcOutputDirs lists the usual names of tracked directories that contain the results of training, not data.
var dvcOutputDirs = strings.Fields("model models checkpoint checkpoints weights logs runs metrics plots dvclive")

// readDVCTargets returns the paths that the .dvc file f tracks. It returns nil if f is unreadable or is not DVC's, and
// omits targets outside the directory of f, which the listing may not cover.
func readDVCTargets(ctx context.Context, f source.File) (targets []absentFile) {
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
			targets = append(targets, absentFile{name: dir + rel, isDir: strings.HasSuffix(out.MD5, ".dir")})
		}
	}
	return targets
}
