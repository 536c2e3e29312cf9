package compat

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// nestedModules lists the directories that have a separate go.mod. In a clone, they build against the local code.
// After go get, they build against the release that go.mod requires, a combination that no other test covers.
var nestedModules = []string{"adapters/gomlx", "examples/stream"}

// requirement matches this module's pseudo-version in a go.mod file, and captures the version, the commit time and
// the commit hash.
var requirement = regexp.MustCompile(`(?m)^\s*github\.com/shardfeed/shardfeed (v[0-9.]+-(?:0\.)?(\d{14})-([0-9a-f]{12}))$`)

const howToRequire = "see docs/development/releasing.md"

func TestNestedModulesRequireReleasedVersion(t *testing.T) {
	for _, folder := range nestedModules {
		t.Run(folder, func(t *testing.T) {
			goMod := readText(t, root+folder+"/go.mod")
			found := requirement.FindStringSubmatch(goMod)
			if found == nil {
				t.Fatalf("go.mod requires no commit of shardfeed, and a clone may have no tags: %s", howToRequire)
			}
			version, time, commit := found[1], found[2], found[3]
			i := slices.IndexFunc(requiredReleases, func(r release) bool { return strings.HasPrefix(commit, r.commit) })
			if i < 0 {
				t.Fatalf("go.mod requires %s, which is not in requiredReleases: %s", commit, howToRequire)
			}
			checkCommitTime(t, commit, time)
			checkUsesOnlyReleasedAPI(t, folder, requiredReleases[i])
			if !strings.HasPrefix(folder, "examples/") {
				return
			}
			if strings.Contains(goMod, "=>") {
				t.Error("go install refuses a go.mod with a replace directive: put it into go.work")
			}
			for _, file := range []string{"go.sum", "go.work"} {
				if !strings.Contains(readText(t, root+folder+"/"+file), "shardfeed "+version+" ") {
					t.Errorf("%s lacks the version %s: %s", file, version, howToRequire)
				}
			}
		})
	}
}

// checkCommitTime checks that the timestamp from a pseudo-version matches the commit time in Git, as go get requires.
func checkCommitTime(t *testing.T, commit, time string) {
	git := exec.Command("git", "show", "--no-patch", "--format=%cd", "--date=format-local:%Y%m%d%H%M%S", commit)
	git.Env = append(os.Environ(), "TZ=UTC")
	out, err := git.Output()
	if err != nil {
		t.Logf("the time of %s isn't checked, since git doesn't have that commit: %v", commit, err)
		return
	}
	if want := strings.TrimSpace(string(out)); time != want {
		t.Errorf("go.mod gives %s the time %s, want %s", commit, time, want)
	}
}

// checkUsesOnlyReleasedAPI fails the test if the code in folder uses a shardfeed identifier that does not exist in
// release r.
func checkUsesOnlyReleasedAPI(t *testing.T, folder string, r release) {
	names, err := filepath.Glob(root + folder + "/*.go")
	check(t, err)
	positions := token.NewFileSet()
	var files []*ast.File
	for _, name := range names {
		if !strings.HasSuffix(name, "_test.go") {
			file, err := parser.ParseFile(positions, name, nil, 0)
			check(t, err)
			files = append(files, file)
		}
	}
	// Imports from other modules always fail here, so report only missing shardfeed packages, identifiers, fields and
	// methods.
	lacks := regexp.MustCompile(`undefined: \w+\.|undefined \(|unknown field|could not import ` + regexp.QuoteMeta(module))
	config := types.Config{Importer: releaseImporter(readExports(t, r)), Error: func(err error) {
		if lacks.MatchString(err.Error()) {
			t.Errorf("with the release %s: %v: require a later one: %s", r.commit, err, howToRequire)
		}
	}}
	_, _ = config.Check(folder, positions, files, nil) // config.Error has already received every error
}

// releaseImporter is a types.Importer for the recorded public packages of a release.
type releaseImporter []*types.Package

func (all releaseImporter) Import(path string) (*types.Package, error) {
	for _, p := range all {
		if p.Path() == path {
			return p, nil
		}
	}
	return nil, fs.ErrNotExist
}
