// Package compat tests that documented programs, and the files that the releases stored, keep working.
//
// The releases wrote the files in testdata, by running these tests in their own trees: see testdata/record, which must
// replace any use of an internal package. If a test fails, change the code, not the files.
// README.md has the exception for wrong results.
package compat

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const (
	module = "github.com/shardfeed/shardfeed/"
	root   = "../../"
)

func TestMain(m *testing.M) { testcache.Run(m) }

var record = flag.String("record", "", "write the fixtures of this release; only for testdata/record")

// release identifies a released commit and the directory that contains its fixtures.
type release struct{ commit, dir string }

var (
	first      = release{"082d2ce", "testdata"}
	second     = release{"462510b", "testdata/462510b"}
	third      = release{"332288a", "testdata/332288a"}
	fourth     = release{"39bebf54", "testdata/39bebf54"}
	fifth      = release{"0c057455", "testdata/0c057455"}
	sixth      = release{"71d2427d", "testdata/71d2427d"}
	seventh    = release{"4b2b8afc", "testdata/4b2b8afc"}
	eighth     = release{"6d25c446", "testdata/6d25c446"}
	ninth      = release{"58873604", "testdata/58873604"}
	tenth      = release{"930686b6", "testdata/930686b6"}
	eleventh   = release{"02f6dc86", "testdata/02f6dc86"}
	twelfth    = release{"500c0aa8", "testdata/500c0aa8"}
	thirteenth = release{"6d3368fa", "testdata/6d3368fa"}
	fourteenth = release{"61f0fdf4e", "testdata/61f0fdf4e"}

	releases = []release{first, second, third, fourth, fifth, sixth, seventh, eighth, ninth, tenth, eleventh, twelfth, thirteenth, fourteenth}

	// partialBaselines lists the releases whose fixtures cover only the formats that they introduced.
	partialBaselines = []release{eighth, ninth, tenth, eleventh, twelfth, thirteenth, fourteenth}
)

// forReleasesSince runs test as a subtest for the release oldest, and for every later release that has a complete set
// of fixtures.
func forReleasesSince(t *testing.T, oldest release, test func(*testing.T, release)) {
	all := []release{oldest}
	for _, r := range releases[slices.Index(releases, oldest)+1:] {
		if !slices.Contains(partialBaselines, r) {
			all = append(all, r)
		}
	}
	forReleases(t, all, test)
}

// forReleases runs test as a subtest for each of the given releases. Unless long tests are enabled, it uses only the
// newest. With -record, it uses only the release being recorded.
func forReleases(t *testing.T, all []release, test func(*testing.T, release)) {
	if *record == "" && len(all) > 1 {
		all = long.Pick(t, all, []release{all[len(all)-1]})
	}
	for _, r := range all {
		if *record == "" || r.isRecording() {
			t.Run(r.commit, func(t *testing.T) { test(t, r) })
		}
	}
}

func (r release) isRecording() bool { return *record == r.commit }

func (r release) path(name string) string { return filepath.Join(r.dir, name) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readText(t *testing.T, file string) string {
	text, err := os.ReadFile(file)
	check(t, err)
	return string(text)
}

// fixtureLines returns the lines of the named fixture. With -record, it first overwrites the fixture with current.
func (r release) fixtureLines(t *testing.T, name string, current []string) []string {
	t.Helper()
	if r.isRecording() {
		check(t, os.WriteFile(r.path(name), []byte(strings.Join(current, "\n")+"\n"), 0o666))
	}
	text, err := os.ReadFile(r.path(name))
	check(t, err)
	return strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
}

// checkFixture fails the test if got differs from the lines of the named fixture.
func (r release) checkFixture(t *testing.T, name string, got []string) {
	t.Helper()
	want := r.fixtureLines(t, name, got)
	if len(got) != len(want) {
		t.Errorf("%s: %d lines, and the release has %d", name, len(got), len(want))
	}
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("%s:%d:\n     now: %s\nreleased: %s", name, i+1, got[i], want[i])
		}
	}
}

// copyFixtureDir copies the named fixture directory to a temporary directory that the test may modify, and returns
// the new path.
func (r release) copyFixtureDir(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	check(t, os.CopyFS(dir, os.DirFS(r.path(name))))
	return dir
}
