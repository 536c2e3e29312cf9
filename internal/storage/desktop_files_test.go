package storage_test

import (
	"archive/zip"
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/japanese"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file tests the folders and archives that Macs, Windows and phones produce.

// A tree maps relative paths to contents.
type tree map[string]string

// photos returns two distinct photos in each of dirs.
func photos(dirs ...string) tree {
	files := tree{}
	for _, dir := range dirs {
		files[dir+"/0.jpg"], files[dir+"/1.jpg"] = fakeJPEG(dir+"0"), fakeJPEG(dir+"1")
	}
	return files
}

// with returns a copy of files with more names, each followed by its contents.
func (files tree) with(namesAndContents ...string) tree {
	files = maps.Clone(files)
	for pair := range slices.Chunk(namesAndContents, 2) {
		files[pair[0]] = pair[1]
	}
	return files
}

// renamed returns a copy of files with each name passed through rename. An empty result removes the file.
func (files tree) renamed(rename func(string) string) tree {
	result := tree{}
	for name, content := range files {
		result[rename(name)] = content
	}
	delete(result, "")
	return result
}

// A container stores a tree, and returns its path.
type container func(t *testing.T, files tree) string

func inDirectory(t *testing.T, files tree) string { return writeFiles(t, t.TempDir(), files) }

func inZip(t *testing.T, files tree) string {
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
	return inDirectory(t, tree{"a.zip": archive.String()}) + "/a.zip"
}

// readLabeled returns the label and the first bytes of each image at path, and the warnings and error as one text.
func readLabeled(t *testing.T, path string) (rows []string, messages string) {
	var warnings []string
	table, err := storage.Open(path, storage.Options{Cache: t.TempDir(), Nulls: true, Warn: func(message string) { warnings = append(warnings, message) }})
	var b *batch.Batch
	if err == nil {
		defer table.Close()
		b, err = table.Read(t.Context(), allRowsStep(table))
	}
	if err != nil {
		return nil, strings.Join(append(warnings, err.Error()), "\n")
	}
	defer b.Release()
	rows = make([]string, b.Rows())
	has := func(name string) bool {
		return slices.ContainsFunc(b.Layout.Fields(), func(f batch.Field) bool { return f.Name == name })
	}
	if has("label") && has("image") {
		for i, label := range batch.View[int64](b.Column("label")) {
			rows[i] = fmt.Sprintf("%d %q", label, strings.TrimRight(string(b.Column("image").Row(i).Data), "."))
		}
	}
	return rows, strings.Join(warnings, "\n")
}

// quoted returns the submatch of pattern in a message, which is the name that its advice refers to.
func quoted(t *testing.T, pattern, message string) string {
	t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(message)
	if m == nil {
		t.Fatalf("the message %q does not match %s", message, pattern)
	}
	return m[1]
}

// A remedy follows the advice in a message about the dataset at path. It returns the changed files.
type remedy func(t *testing.T, files tree, path, message string) tree

func renameAll(rename func(string) string) remedy {
	return func(_ *testing.T, files tree, _, _ string) tree { return files.renamed(rename) }
}

// Each fault causes an error or a warning. Following its advice gives the right rows, and no message.
func TestDesktopFaultsAndTheirAdvice(t *testing.T) {
	var (
		pets            = photos("cat", "dog")
		anyContainer    = []container{inDirectory, inZip}
		dropUnderscores = renameAll(strings.NewReplacer("_", "").Replace)
		convert         = renameAll(strings.NewReplacer(".HEIC", ".jpg", ".avif", ".png", "cat/0.MOV", "", "dog/0.MOV", "").Replace)
		download        = renameAll(strings.NewReplacer("/.", "/", ".icloud", "", ".nextcloud", "").Replace)
		heics           = tree{"cat/0.HEIC": "\x00\x00\x00\x18ftypheic a", "dog/0.HEIC": "\x00\x00\x00\x18ftypheic b"}
	)
	toShiftJIS := func(name string) string { name, _ = japanese.ShiftJIS.NewEncoder().String(name); return name }
	fromShiftJIS := func(name string) string { name, _ = japanese.ShiftJIS.NewDecoder().String(name); return name }
	for _, c := range []struct {
		name       string
		containers []container
		files      tree
		rows       int // 0 for an error
		message    string
		remedy     remedy
		unpacks    bool // whether the advice is to open a directory
		rightRows  int
	}{
		{"code page", []container{inZip}, photos("ソファ", "ソックス", "机").renamed(toShiftJIS), 6, "--metadata-encoding", renameAll(fromShiftJIS), true, 6},
		{"code page with metadata", []container{inZip}, tree{toShiftJIS("机.jpg"): fakeJPEG(""), "metadata.csv": "file_name\n机.jpg\n"}, 0, "--metadata-encoding", renameAll(fromShiftJIS), true, 1},
		{"underscore directory", anyContainer, photos("_noise_", "cat", "dog"), 0, "begins with an underscore", dropUnderscores, false, 6},
		{"iCloud", anyContainer, pets.with("ant/.0.jpg.icloud", fakeJPEG("")), 0, ".0.jpg.icloud is a placeholder", download, false, 5},
		{"Nextcloud", anyContainer, pets.with("ant/0.jpg.nextcloud", fakeJPEG("")), 0, "placeholder", download, false, 5},
		{"only placeholders", anyContainer, tree{"ant/.0.jpg.icloud": fakeJPEG("")}, 0, "placeholder", download, false, 1},
		{"HEIC", anyContainer, heics, 0, "HEIC photos are not supported", convert, false, 2},
		{"HEIC beside JPEG", anyContainer, heics.with("cat/1.jpg", fakeJPEG(""), "dog/1.jpg", fakeJPEG("")), 0, "HEIC photos are not supported", convert, false, 4},
		{"Live Photos", anyContainer, heics.with("cat/0.MOV", "video", "dog/0.MOV", "video"), 0, "Live Photos", convert, false, 2},
		{"AVIF beside JPEG", []container{inDirectory}, pets.with("cat/2.avif", fakeJPEG("")), 0, "convert them to PNG", convert, false, 5},
	} {
		for i, store := range c.containers {
			t.Run(fmt.Sprint(c.name, "/", i), func(t *testing.T) {
				path := store(t, c.files)
				rows, message := readLabeled(t, path)
				if len(rows) != c.rows || !strings.Contains(message, c.message) {
					t.Fatalf("got %d rows and %q, want %d and %q", len(rows), message, c.rows, c.message)
				}
				if c.unpacks {
					store = inDirectory
				}
				if rows, message = readLabeled(t, store(t, c.remedy(t, c.files, path, message))); len(rows) != c.rightRows || message != "" {
					t.Errorf("after the remedy, got %d rows and %q, want %d and no message", len(rows), message, c.rightRows)
				}
			})
		}
	}
}

func TestOrdinaryNamesAreQuiet(t *testing.T) {
	for name, files := range map[string]tree{
		"a class named train":         photos("bus", "car", "train"),
		"valid and invalid":           photos("invalid", "valid", "unsure"),
		"numbered negation":           photos("0_INVALID", "1_VALID"),
		"classes in a split":          photos("train/control", "train/test"),
		"equal sizes":                 tree{"a/0.jpg": fakeJPEG("a"), "a/0 (1).jpg": fakeJPEG("b")},
		"one shared file":             photos("Patient 1", "Patient 2").with("Patient 1/blank.jpg", fakeJPEG(""), "Patient 2/blank.jpg", fakeJPEG("")),
		"clutter that metadata omits": tree{"a.jpg": fakeJPEG(""), "@eaDir/a.jpg": fakeJPEG(""), "metadata.csv": "file_name\na.jpg\n"},
		"a numbered class":            photos("phone", "phone 2", "test tube"),
		"clutter that is unread":      photos("cat", "dog").with("cat/Thumbs.db", "x", "cat/ehthumbs.db", "x", "cat/._0.jpg", "x", ".DS_Store", "x"),
	} {
		for _, store := range []container{inDirectory, inZip} {
			if rows, message := readLabeled(t, store(t, files)); len(rows) == 0 || message != "" {
				t.Errorf("%s: got %d rows and %q, want no message", name, len(rows), message)
			}
		}
	}
	exports := tree{"export.csv": "x\n1\n", "export (1).csv": "x\n2\n", "export (2).csv": "x\n3\n", ".notes.txt.icloud": "x"}
	checkWarning(t, inDirectory(t, exports)+"/*.csv", storage.Options{}, 3, "")
	zeros := strings.Repeat("0\n", 50_000)
	checkWarning(t, inDirectory(t, tree{"day.csv": "x\n1\n" + zeros, "day (2).csv": "x\n2\n" + zeros}), storage.Options{}, 100_002, "")
}

func TestAdvicePrefersImagesToTheirCaches(t *testing.T) {
	const header = "\x93NUMPY\x01\x00\x39\x00{'descr': '|u1', 'fortran_order': False, 'shape': (4,), }"
	files := tree{"cat/a.jpg": fakeJPEG("a"), "dog/b.png": fakeJPEG("b"), "cat/a.txt": "a cat", "dog/b.txt": "a dog"}
	array := header + strings.Repeat("x", 5000)
	_, message := readLabeled(t, inDirectory(t, files.with("cat/a.npy", array, "dog/b_0512x0512.npy", array)))
	pattern := quoted(t, `'(.*?)'`, message)
	if rows, message := readLabeled(t, pattern); len(rows) != 2 || rows[1][0] != '1' || message != "" || !strings.HasSuffix(pattern, "{jpg,png,txt}") {
		t.Errorf("the advised pattern %s gives the rows %q and %q, want the two images with their captions", pattern, rows, message)
	}
}

func TestMetadataThatListsHEICPhotos(t *testing.T) {
	files := tree{"a.jpg": fakeJPEG("a"), "b.HEIC": "x", "metadata.csv": "file_name\na.jpg\nb.HEIC\n"}
	if _, message := readLabeled(t, inDirectory(t, files)); !strings.Contains(message, `cannot read the image "b.HEIC"; HEIC photos are not supported`) {
		t.Errorf("got %q, want an error that names HEIC", message)
	}
}
