package media_test

import (
	"archive/zip"
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/japanese"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// This file tests the folders and archives that Macs, Windows and phones produce.

// A container stores a tree, and returns its path.
type container func(t *testing.T, files storagetest.Tree) string

func inZip(t *testing.T, files storagetest.Tree) string {
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		w, err := z.CreateHeader(&zip.FileHeader{Name: name})
		if err != nil {
			t.Fatal(err)
		}
		w.Write([]byte(files[name]))
	}
	z.Close()
	return storagetest.InDirectory(t, storagetest.Tree{"a.zip": archive.String()}) + "/a.zip"
}

// A remedy follows the advice in a message about the dataset at path. It returns the changed files.
type remedy func(t *testing.T, files storagetest.Tree, path, message string) storagetest.Tree

func renameAll(rename func(string) string) remedy {
	return func(_ *testing.T, files storagetest.Tree, _, _ string) storagetest.Tree { return files.Renamed(rename) }
}

// Each fault causes an error or a warning. Following its advice gives the right rows, and no message.
func TestDesktopFaultsAndTheirAdvice(t *testing.T) {
	var (
		pets            = storagetest.Photos("cat", "dog")
		anyContainer    = []container{storagetest.InDirectory, inZip}
		dropUnderscores = renameAll(strings.NewReplacer("_", "").Replace)
		convert         = renameAll(strings.NewReplacer(".HEIC", ".jpg", ".avif", ".png", "cat/0.MOV", "", "dog/0.MOV", "").Replace)
		download        = renameAll(strings.NewReplacer("/.", "/", ".icloud", "", ".nextcloud", "").Replace)
		heics           = storagetest.Tree{"cat/0.HEIC": "\x00\x00\x00\x18ftypheic a", "dog/0.HEIC": "\x00\x00\x00\x18ftypheic b"}
	)
	toShiftJIS := func(name string) string { name, _ = japanese.ShiftJIS.NewEncoder().String(name); return name }
	fromShiftJIS := func(name string) string { name, _ = japanese.ShiftJIS.NewDecoder().String(name); return name }
	for _, c := range []struct {
		name       string
		containers []container
		files      storagetest.Tree
		rows       int // 0 for an error
		message    string
		remedy     remedy
		unpacks    bool // whether the advice is to open a directory
		rightRows  int
	}{
		{"code page", []container{inZip}, storagetest.Photos("ソファ", "ソックス", "机").Renamed(toShiftJIS), 6, "--metadata-encoding", renameAll(fromShiftJIS), true, 6},
		{"code page with metadata", []container{inZip}, storagetest.Tree{toShiftJIS("机.jpg"): storagetest.FakeJPEG(""), "metadata.csv": "file_name\n机.jpg\n"}, 0, "--metadata-encoding", renameAll(fromShiftJIS), true, 1},
		{"underscore directory", anyContainer, storagetest.Photos("_noise_", "cat", "dog"), 0, "begins with an underscore", dropUnderscores, false, 6},
		{"iCloud", anyContainer, pets.With("ant/.0.jpg.icloud", storagetest.FakeJPEG("")), 0, ".0.jpg.icloud is a placeholder", download, false, 5},
		{"Nextcloud", anyContainer, pets.With("ant/0.jpg.nextcloud", storagetest.FakeJPEG("")), 0, "placeholder", download, false, 5},
		{"only placeholders", anyContainer, storagetest.Tree{"ant/.0.jpg.icloud": storagetest.FakeJPEG("")}, 0, "placeholder", download, false, 1},
		{"HEIC", anyContainer, heics, 0, "HEIC photos are not supported", convert, false, 2},
		{"HEIC beside JPEG", anyContainer, heics.With("cat/1.jpg", storagetest.FakeJPEG(""), "dog/1.jpg", storagetest.FakeJPEG("")), 0, "HEIC photos are not supported", convert, false, 4},
		{"Live Photos", anyContainer, heics.With("cat/0.MOV", "video", "dog/0.MOV", "video"), 0, "Live Photos", convert, false, 2},
		{"AVIF beside JPEG", []container{storagetest.InDirectory}, pets.With("cat/2.avif", storagetest.FakeJPEG("")), 0, "convert them to PNG", convert, false, 5},
	} {
		for i, store := range c.containers {
			t.Run(fmt.Sprint(c.name, "/", i), func(t *testing.T) {
				path := store(t, c.files)
				rows, message := storagetest.ReadLabeled(t, path)
				if len(rows) != c.rows || !strings.Contains(message, c.message) {
					t.Fatalf("got %d rows and %q, want %d and %q", len(rows), message, c.rows, c.message)
				}
				if c.unpacks {
					store = storagetest.InDirectory
				}
				if rows, message = storagetest.ReadLabeled(t, store(t, c.remedy(t, c.files, path, message))); len(rows) != c.rightRows || message != "" {
					t.Errorf("after the remedy, got %d rows and %q, want %d and no message", len(rows), message, c.rightRows)
				}
			})
		}
	}
}

func TestOrdinaryNamesAreQuiet(t *testing.T) {
	for name, files := range map[string]storagetest.Tree{
		"a class named train":         storagetest.Photos("bus", "car", "train"),
		"valid and invalid":           storagetest.Photos("invalid", "valid", "unsure"),
		"numbered negation":           storagetest.Photos("0_INVALID", "1_VALID"),
		"classes in a split":          storagetest.Photos("train/control", "train/test"),
		"equal sizes":                 storagetest.Tree{"a/0.jpg": storagetest.FakeJPEG("a"), "a/0 (1).jpg": storagetest.FakeJPEG("b")},
		"one shared file":             storagetest.Photos("Patient 1", "Patient 2").With("Patient 1/blank.jpg", storagetest.FakeJPEG(""), "Patient 2/blank.jpg", storagetest.FakeJPEG("")),
		"clutter that metadata omits": storagetest.Tree{"a.jpg": storagetest.FakeJPEG(""), "@eaDir/a.jpg": storagetest.FakeJPEG(""), "metadata.csv": "file_name\na.jpg\n"},
		"a numbered class":            storagetest.Photos("phone", "phone 2", "test tube"),
		"clutter that is unread":      storagetest.Photos("cat", "dog").With("cat/Thumbs.db", "x", "cat/ehthumbs.db", "x", "cat/._0.jpg", "x", ".DS_Store", "x"),
	} {
		for _, store := range []container{storagetest.InDirectory, inZip} {
			if rows, message := storagetest.ReadLabeled(t, store(t, files)); len(rows) == 0 || message != "" {
				t.Errorf("%s: got %d rows and %q, want no message", name, len(rows), message)
			}
		}
	}
	exports := storagetest.Tree{"export.csv": "x\n1\n", "export (1).csv": "x\n2\n", "export (2).csv": "x\n3\n", ".notes.txt.icloud": "x"}
	storagetest.CheckWarning(t, storagetest.InDirectory(t, exports)+"/*.csv", storage.Options{}, 3, "")
	zeros := strings.Repeat("0\n", 50_000)
	storagetest.CheckWarning(t, storagetest.InDirectory(t, storagetest.Tree{"day.csv": "x\n1\n" + zeros, "day (2).csv": "x\n2\n" + zeros}), storage.Options{}, 100_002, "")
}

func TestAdvicePrefersImagesToTheirCaches(t *testing.T) {
	const header = "\x93NUMPY\x01\x00\x39\x00{'descr': '|u1', 'fortran_order': False, 'shape': (4,), }"
	files := storagetest.Tree{"cat/a.jpg": storagetest.FakeJPEG("a"), "dog/b.png": storagetest.FakeJPEG("b"), "cat/a.txt": "a cat", "dog/b.txt": "a dog"}
	array := header + strings.Repeat("x", 5000)
	_, message := storagetest.ReadLabeled(t, storagetest.InDirectory(t, files.With("cat/a.npy", array, "dog/b_0512x0512.npy", array)))
	pattern := storagetest.Quoted(t, `'(.*?)'`, message)
	if rows, message := storagetest.ReadLabeled(t, pattern); len(rows) != 2 || rows[1][0] != '1' || message != "" || !strings.HasSuffix(pattern, "{jpg,png,txt}") {
		t.Errorf("the advised pattern %s gives the rows %q and %q, want the two images with their captions", pattern, rows, message)
	}
}

func TestMetadataThatListsHEICPhotos(t *testing.T) {
	files := storagetest.Tree{"a.jpg": storagetest.FakeJPEG("a"), "b.HEIC": "x", "metadata.csv": "file_name\na.jpg\nb.HEIC\n"}
	if _, message := storagetest.ReadLabeled(t, storagetest.InDirectory(t, files)); !strings.Contains(message, `cannot read the image "b.HEIC"; HEIC photos are not supported`) {
		t.Errorf("got %q, want an error that names HEIC", message)
	}
}
