package discovery_test

import (
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// checkWarningEverywhere is like CheckWarning, but also checks a stream and verification.
func checkWarningEverywhere(t *testing.T, path string, opts storage.Options, rows int, want string) {
	t.Helper()
	storagetest.CheckWarning(t, path, opts, rows, want)
	var warnings []string
	opts.Cache, opts.Warn = t.TempDir(), func(message string) { warnings = append(warnings, message) }
	check := func(what string, err error) {
		t.Helper()
		if err != nil || len(warnings) != min(1, len(want)) || !strings.Contains(strings.Join(warnings, ""), want) {
			t.Errorf("%s of %s: got %q and %v; want %q", what, path, warnings, err, want)
		}
		warnings = nil
	}
	stream, err := storage.OpenStream(path, opts)
	if err == nil {
		err = stream.Close()
	}
	check("stream", err)
	_, err = verify.Dataset(path, opts, nil, func(p verify.Problem) { t.Error(p) })
	check("verification", err)
}

// distinctImages returns three images for each directory. They all differ, but each directory uses the same names and
// sizes. growth is the size difference between consecutive images.
func distinctImages(growth int, dirs ...string) map[string]string {
	files := map[string]string{}
	for k, dir := range dirs {
		for i := range 3 {
			files[fmt.Sprintf("%s/%d.jpg", dir, i)] = storagetest.FakeJPEG(fmt.Sprint(k, i)) + strings.Repeat(".", i*growth)
		}
	}
	return files
}

func TestReusedFileNamesAreNotCopies(t *testing.T) {
	for _, dirs := range []string{"cat dog", "cat dog/adult dog/young", "cat dog dog/young", "ann/no ann/yes bob/no bob/yes", "a b more/a more/b"} {
		for growth := range 2 {
			files := distinctImages(growth, strings.Fields(dirs)...)
			checkWarningEverywhere(t, storagetest.WriteFiles(t, t.TempDir(), files), storage.Options{}, len(files), "")
		}
	}
	tables := map[string]string{"part.csv": "x\n1\n", "late/part.csv": "x\n2\n"}
	checkWarningEverywhere(t, storagetest.WriteFiles(t, t.TempDir(), tables), storage.Options{}, 2, "")
}

func TestEqualFilesInOtherPartitionsAreNotCopies(t *testing.T) {
	files := distinctImages(1, "cat", "dog")
	dir := t.TempDir()
	for _, partition := range []string{"day=1", "day=2"} {
		storagetest.WriteFiles(t, filepath.Join(dir, partition), map[string]string{"a/x.csv": "x\n1\n", "b/y.csv": "x\n22\n"})
	}
	checkWarningEverywhere(t, dir, storage.Options{}, 4, "")
	dir = t.TempDir()
	for _, split := range []string{"train", "test"} {
		storagetest.WriteFiles(t, filepath.Join(dir, split), files)
	}
	checkWarningEverywhere(t, dir, storage.Options{Split: "train"}, len(files), "")
}

func dvcFile(target string) string {
	return "outs:\n- md5: " + strings.Repeat("7e", 16) + "\n  size: 48213\n  hash: md5\n  path: " + target + "\n"
}

func TestDVCFilesThatHideNoRowsAreQuiet(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{
		"train.csv": "x\n1\n", "renamed.dvc": dvcFile("train.csv"), "test.csv.dvc": dvcFile("test.csv"), "notes.md.dvc": dvcFile("notes.md"),
		"model.pkl.dvc": dvcFile("model.pkl"), "download.zip.dvc": dvcFile("download.zip"),
	})
	checkWarningEverywhere(t, dir, storage.Options{Split: "train"}, 1, "")
}

var annexKey = "MD5E-s48213--" + strings.Repeat("5c", 16) + ".tsv"

// TestAnnexedFileThatWasNotDownloaded checks each form that git-annex leaves in place of a file.
func TestAnnexedFileThatWasNotDownloaded(t *testing.T) {
	long.Test(t)
	target := "../.git/annex/objects/Xk/3f/" + annexKey + "/" + annexKey
	for form, create := range map[string]func(name string) error{
		"pointer":      func(name string) error { return os.WriteFile(name, []byte("/annex/objects/"+annexKey+"\n"), 0o666) },
		"link as text": func(name string) error { return os.WriteFile(name, []byte(target), 0o666) },
		"link":         func(name string) error { return os.Symlink(target, name) },
	} {
		t.Run(form, func(t *testing.T) {
			if form == "link" {
				needs.Symlinks(t)
			}
			write := func(files map[string]string, annexed string) string {
				files = maps.Clone(files)
				delete(files, annexed)
				dir := storagetest.WriteFiles(t, t.TempDir(), files)
				if err := create(filepath.Join(dir, annexed)); err != nil {
					t.Fatal(err)
				}
				return dir
			}
			for _, files := range []map[string]string{
				{"a.tsv": "x\ty\n1\t2\n", "b.tsv": "x\ty\n3\t4\n"}, {"a.txt": "one\n", "b.txt": "two\n"}, distinctImages(0, "cat", "dog"),
			} {
				for _, name := range slices.Sorted(maps.Keys(files)) {
					dir := write(files, name)
					for _, path := range []string{dir, path.Join(dir, name)} {
						_, _, err := storagetest.ReadAllWithWarnings(t, path, storage.Options{})
						if got := fmt.Sprint(err); !strings.Contains(got, "git annex get") || !strings.Contains(got, name) {
							t.Errorf("%s, with the pointer %s: %v", path, name, err)
						}
					}
					said := ""
					_, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { said += p.String() })
					if !strings.Contains(fmt.Sprint(said, err), "git annex get") {
						t.Errorf("verifying the pointer %s: %s, %v", name, said, err)
					}
					if err := os.Remove(filepath.Join(dir, name)); err != nil {
						t.Fatal(err)
					}
					checkWarningEverywhere(t, storagetest.WriteFiles(t, dir, files), storage.Options{}, len(files), "")
				}
			}
			checkWarningEverywhere(t, write(map[string]string{"train.csv": "x\n1\n"}, "test.csv"), storage.Options{Split: "train"}, 1, "")
			rows, warnings, err := storagetest.ReadAllWithWarnings(t, write(map[string]string{"a.csv": "x\n1\n"}, "a.parquet"), storage.Options{})
			if rows != 1 || err != nil || !strings.Contains(fmt.Sprint(warnings), "git annex get") {
				t.Errorf("with a pointer in another format: got %d rows, %q and %v; want 1 row and a warning", rows, warnings, err)
			}
		})
	}
}

func TestTextAboutAnnexPointersIsRead(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.txt": "/annex/objects/" + annexKey + "\nThat is a pointer.\n"})
	storagetest.CheckWarning(t, dir, storage.Options{}, 2, "")
}
