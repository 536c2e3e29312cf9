package discovery_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

var lfsPointer = "version https://git-lfs.github.com/spec/v1\noid sha256:" + strings.Repeat("7c", 32) + "\nsize 90210\n"

// checkLFSPointerError checks that reading the dataset at path fails with an error that mentions the file name and
// suggests "git lfs pull".
func checkLFSPointerError(t *testing.T, path, name string, opts storage.Options) {
	t.Helper()
	_, _, err := storagetest.ReadAllWithWarnings(t, path, opts)
	if err == nil || !strings.Contains(err.Error(), "git lfs pull") || !strings.Contains(err.Error(), filepath.Base(name)) {
		t.Errorf("%s, with the pointer %s: %v", path, name, err)
	}
}

func TestLFSPointerIsDetectedInEveryFormat(t *testing.T) {
	for _, name := range strings.Fields(`a.csv a.tsv.gz a.txt a.json a.jsonl a.jsonl.zst a.parquet a.arrow a.feather a.tar a.tgz a.npy a.npz
		train.bin a.tfrecord a-images-idx3-ubyte.gz a.zip a.jpg a.tga a.wav a.mp4 a.index a.unknown`) {
		dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{name: lfsPointer, "README.md": "# Data"})
		for _, path := range []string{dir, filepath.Join(dir, name), storagetest.NewRecordingServer(t, dir).BaseURL + name} {
			checkLFSPointerError(t, path, name, storage.Options{})
		}
		said := ""
		_, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { said += p.String() })
		if !strings.Contains(fmt.Sprint(said, err), "git lfs pull") {
			t.Errorf("verifying %s: %s, %v", name, said, err)
		}
	}
	windows := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.csv": strings.ReplaceAll(lfsPointer, "\n", "\r\n")})
	checkLFSPointerError(t, windows, "a.csv", storage.Options{})
	prose := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.txt": lfsPointer + "That is a pointer.\n"})
	storagetest.CheckWarning(t, prose, storage.Options{}, 4, "")
}

func TestLFSPointerIsDetectedAmongDataFiles(t *testing.T) {
	dirs := []string{
		storagetest.NewRaggedTable(20).Write(t, 7, 3),
		storagetest.WriteMediaFiles(t, map[string]string{"yes/1.wav": "", "yes/1.txt": "yes", "no/2.wav": "", "no/2.txt": "no"}),
		storagetest.WriteMediaFiles(t, map[string]string{"1.wav": "", "2.wav": "", "metadata.csv": "file_name\n1.wav\n2.wav\n"}),
		storagetest.WriteFiles(t, t.TempDir(), storagetest.NumberedFiles(t, ".parquet", 2)),
	}
	for _, name := range []string{"csv", "jsonl", "npy", "idx", "images", "webdataset", "mds/zstd"} {
		dirs = append(dirs, filepath.Join("../../storage/format/testdata", name))
	}
	for _, original := range dirs {
		for _, name := range listFilesRecursively(t, original) {
			if name == ".lengths" { // only sequence packing reads this file
				continue
			}
			dir := storagetest.WriteFiles(t, storagetest.CopyToTempDir(t, original), map[string]string{name: lfsPointer})
			opts := storage.Options{Nulls: true}
			checkLFSPointerError(t, dir, name, opts)
			checkLFSPointerError(t, startMockBucket(t, dir, asStored).url, name, opts)
		}
	}
}

func TestLFSPointerIsDetectedAmongSameSizeFiles(t *testing.T) {
	files := map[string]string{"1.wav": lfsPointer}
	for i := range 100 {
		files[fmt.Sprintf("0%d.wav", i)] = strings.Repeat("x", len(lfsPointer))
	}
	checkLFSPointerError(t, storagetest.WriteFiles(t, t.TempDir(), files), "1.wav", storage.Options{})
	checkLFSPointerError(t, storagetest.WriteZip(t, files), "1.wav", storage.Options{})
}

// Git LFS pointers in another format or split do not prevent reading, because users may pull only the files that they
// need.
func TestUnusedLFSPointersDoNotPreventReading(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.csv": "x\n1\n", "a.parquet": lfsPointer})
	rows, warnings, err := storagetest.ReadAllWithWarnings(t, dir, storage.Options{})
	if rows != 1 || err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "git lfs pull") {
		t.Errorf("got %d rows, warnings %q, error %v; want 1 row and one Git LFS warning", rows, warnings, err)
	}
	dir = storagetest.WriteFiles(t, t.TempDir(), map[string]string{"train.csv": "x\n1\n", "test.csv": lfsPointer})
	storagetest.CheckWarning(t, dir, storage.Options{Split: "train"}, 1, "")
}
