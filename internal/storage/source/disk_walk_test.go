package source

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
)

func TestWalkIsSortedAndAgreesWithStat(t *testing.T) {
	dir, names := filepath.ToSlash(t.TempDir()), []string{"1/a", "1/a-/b", "1/b", "1-x/a", "z/a"}
	for i := range walkBatchSize + 10 {
		if names = append(names, fmt.Sprint(i, ".jpg")); i%10 == 0 {
			names = append(names, fmt.Sprint(i, "/a"))
		}
	}
	var want []File
	for _, name := range names {
		name = slashpath.Join(dir, name)
		made := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(name), 0o666))
		info, err := os.Stat(name)
		if made != nil || err != nil {
			t.Fatal(made, err)
		}
		f := fileFromInfo(name, info)
		f.Root = dir
		want = append(want, f)
	}
	slices.SortFunc(want, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
	if got, err := walk(t.Context(), glob.Pattern{Base: dir + "/"}, nil); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v\nwant %v", got, err, want)
	}
}

// On a drive that gives all files the same ID, only another path to the same directory is a cycle.
func TestEqualFileIDsAreNoCycle(t *testing.T) {
	top := t.TempDir()
	info, err := os.Stat(top)
	if err := errors.Join(err, os.Mkdir(top+"/inner", 0o777)); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{top + "/inner/": false, top + "/inner/../": true} {
		if got := (directory{name, info}).isSameAs(directory{top + "/", info}); got != want {
			t.Errorf("%s is the same as its ancestor: %v, want %v", name, got, want)
		}
	}
}

// A second mount gives a directory another path that no link explains, but its parent's ID shows that IDs are reliable.
func TestEqualFileIDsAreACycleIfIDsAreReliable(t *testing.T) {
	top, elsewhere := t.TempDir(), t.TempDir()
	info, err := os.Stat(top)
	if err != nil || !(directory{elsewhere + "/", info}).isSameAs(directory{top + "/", info}) {
		t.Errorf("the second mount is not recognized (%v)", err)
	}
}
