package compat

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var mainPackage = regexp.MustCompile(`(?m)^package main$`)

// listPrograms returns the paths of the programs that users can run from the repository: Go main packages, and
// scripts that begin with "#!".
func listPrograms(t *testing.T) (all []string) {
	check(t, fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		switch base := path.Base(name); {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && (base[0] == '.' || base == "testdata" || base == "internal"):
			return fs.SkipDir
		case !entry.Type().IsRegular() || strings.HasSuffix(name, "_test.go"):
		case path.Ext(name) == ".go" && mainPackage.MatchString(readText(t, root+name)):
			all = append(all, path.Dir(name))
		case slices.Contains([]string{"", ".sh", ".py"}, path.Ext(name)) && strings.HasPrefix(readText(t, root+name), "#!"):
			all = append(all, name)
		}
		return nil
	}))
	slices.Sort(all)
	return slices.Compact(all)
}

func TestReleasedProgramsStillExist(t *testing.T) {
	got := listPrograms(t)
	for _, r := range apiBaselines {
		if *record != "" && !r.isRecording() {
			continue
		}
		for _, want := range r.fixtureLines(t, "programs.txt", got) {
			if !slices.Contains(got, want) {
				t.Errorf("a program of %s was removed: %s", r.commit, want)
			}
		}
	}
}
