package media_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// This file tests the labels of classes, and the files whose omission or separation would make them wrong.

// classResult describes an opened dataset.
type classResult struct {
	rows        int
	labels      string // the distinct classes of the rows with their labels, as in "cat=0 dog=2"
	isCorrected bool
}

func openClasses(t *testing.T, path string, opts storage.Options) (r classResult, err error) {
	t.Helper()
	opts.Cache, opts.Nulls, opts.Warn = t.TempDir(), true, func(string) {}
	table, err := storage.Open(path, opts)
	if err != nil {
		return r, err
	}
	defer table.Close()
	b, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
	if err != nil {
		return r, err
	}
	defer b.Release()
	var labels []string
	for _, c := range table.Columns() {
		if c.Classes != nil {
			for _, label := range slices.Compact(slices.Sorted(slices.Values(batch.View[int64](b.Column(c.Name))))) {
				labels = append(labels, fmt.Sprint(norm.NFC.String(c.Classes[label]), "=", label))
			}
		}
	}
	return classResult{table.Len(), strings.Join(labels, " "), len(table.Traits().Corrections) > 0}, nil
}

func checkClasses(t *testing.T, path string, opts storage.Options, want classResult) {
	t.Helper()
	if got, err := openClasses(t, path, opts); got != want || err != nil {
		t.Errorf("%s with the split %q: got %+v and %v, want %+v", path, opts.Split, got, err, want)
	}
}

// classError returns the error message for path, which must contain want.
func classError(t *testing.T, path string, opts storage.Options, want string) string {
	t.Helper()
	_, err := openClasses(t, path, opts)
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("%s: got the error %v, want %q", path, err, want)
	}
	return err.Error()
}

func TestEveryWayToOpenASplitKeepsTheTrainingLabels(t *testing.T) {
	insects := storagetest.Photos("train/ant", "train/bee", "train/cat", "val/ant", "val/cat", "test/ant")
	nested := storagetest.Photos("train/photos/cat", "train/photos/dog", "val/photos/dog")
	compound := storagetest.Photos("trainset/ant", "trainset/bee", "testset/bee")
	decomposed := norm.NFD.String
	for _, c := range []struct {
		files       storagetest.Tree
		path, split string
		want        classResult
	}{
		{insects, "val", "", classResult{4, "ant=0 cat=2", false}},
		{insects, "val", "*", classResult{4, "ant=0 cat=2", true}},
		{insects, "val*", "*", classResult{4, "ant=0 cat=2", true}},
		{insects, "val/*/*.jpg", "*", classResult{4, "ant=0 cat=2", true}},
		{insects, "{val,test}", "", classResult{6, "ant=0 cat=2", true}},
		{insects, "{val,test}", "*", classResult{6, "ant=0 cat=2", true}},
		{insects, "{val,test}", "val", classResult{4, "ant=0 cat=2", true}},
		{insects, "{val,test}/*/*.jpg", "", classResult{6, "ant=0 cat=2", true}},
		{insects, "test", "*", classResult{2, "ant=0", false}},
		{insects, "train", "*", classResult{6, "ant=0 bee=1 cat=2", false}},
		{insects, "", "*", classResult{12, "test=0 train=1 val=2", false}},
		{nested, "train", "", classResult{4, "cat=0 dog=1", false}},
		{nested, "train", "*", classResult{4, "cat=0 dog=1", true}},
		{nested, "val", "*", classResult{2, "dog=1", true}},
		{compound, "testset", "", classResult{2, "bee=1", true}},
		{compound, "testset", "*", classResult{2, "bee=1", true}},
		{storagetest.Photos("latest/bee", "train/ant"), "latest", "", classResult{2, "bee=0", false}},
		{storagetest.Photos("train/café", "train/tea", decomposed("val/café"), "val/tea"), "", "val", classResult{4, "café=0 tea=1", true}},
		{storagetest.Photos(decomposed("train/Käse"), "train/Kohl", "val/Käse"), "val", "", classResult{2, "Käse=0", true}},
		{storagetest.Photos(decomposed("train/Käse"), "train/Kohl", "val/Käse"), "", "train", classResult{4, "Käse=0 Kohl=1", false}},
		{storagetest.Photos(decomposed("Käse"), "Kohl"), "", "", classResult{4, "Käse=0 Kohl=1", false}},
		{storagetest.Photos("Käse", "Kohl"), "", "", classResult{4, "Kohl=0 Käse=1", false}},
		{storagetest.Photos("hard", "hard copy", "soft"), "", "", classResult{6, "hard=0 hard copy=1 soft=2", false}},
	} {
		checkClasses(t, storagetest.InDirectory(t, c.files)+"/"+c.path, storage.Options{Split: c.split}, c.want)
	}
}

func TestClutterInTrainingSplitIsACorrectionOnlyIfLabelsChange(t *testing.T) {
	for clutter, isCorrected := range map[string]bool{"train/cat/@eaDir/0.jpg": false, "train/@eaDir/cat": true} {
		dir := storagetest.InDirectory(t, storagetest.Photos("train/cat", "train/dog", "val/dog", clutter))
		checkClasses(t, dir, storage.Options{Split: "val"}, classResult{2, "dog=1", isCorrected})
		checkClasses(t, dir+"/val", storage.Options{}, classResult{2, "dog=1", isCorrected})
		checkClasses(t, dir, storage.Options{Split: "train"}, classResult{4, "cat=0 dog=1", true})
	}
}

func TestClassInTwoUnicodeFormsHasOneLabel(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Photos("Kohl", "Käse").With(norm.NFD.String("Käse/2.jpg"), storagetest.FakeJPEG("")))
	if entries, _ := os.ReadDir(dir); len(entries) < 3 {
		t.Skip("the file system merges the two forms")
	}
	for _, split := range []string{"", "*"} {
		checkClasses(t, dir, storage.Options{Split: split}, classResult{5, "Kohl=0 Käse=1", true})
	}
}

func TestCaptionInAnotherUnicodeFormIsPaired(t *testing.T) {
	decomposed := norm.NFD.String
	dir := storagetest.InDirectory(t, storagetest.Tree{decomposed("café.jpg"): storagetest.FakeJPEG("a"), "café.txt": "cup", "thé.jpg": storagetest.FakeJPEG("b"), decomposed("thé.txt"): "pot"})
	table := storagetest.MustOpen(t, dir, storage.Options{Cache: t.TempDir(), Warn: func(message string) { t.Error(message) }})
	b, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := string(b.Column("text").Row(0).Data) + string(b.Column("text").Row(1).Data); got != "cuppot" || table.Traits().Corrections == nil {
		t.Errorf("got the captions %q and the corrections %q", got, table.Traits().Corrections)
	}
}

func TestTrainingSplitThatCannotBeListed(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("symbolic links need privileges")
	}
	dir := storagetest.InDirectory(t, storagetest.Photos("train/ant", "train/cat", "val/cat").With("train/bee/README.md", "x"))
	link := filepath.Join(dir, "train/bee/0.jpg")
	if err := os.Symlink("nowhere", link); err != nil {
		t.Fatal(err)
	}
	checkClasses(t, dir+"/val", storage.Options{}, classResult{2, "cat=2", true})

	loop := filepath.Join(dir, "train/ant/loop")
	if err := os.Symlink("loop", loop); err != nil {
		t.Fatal(err)
	}
	classError(t, dir+"/val", storage.Options{}, "the training split, which cannot be listed")
	if err := os.Remove(loop); err != nil {
		t.Fatal(err)
	}
	checkClasses(t, dir+"/val", storage.Options{}, classResult{2, "cat=2", true})
}

func TestEveryWayToOpenASplitKeepsTheTrainingCodes(t *testing.T) {
	const training, heldOut = "color\nblue\ngreen\nred\n", "color\nred\n"
	for _, c := range []struct {
		files       storagetest.Tree
		path, split string
		want        classResult
	}{
		{storagetest.Tree{"train.csv": training, "test.csv": heldOut}, "test.csv", "", classResult{1, "red=2", false}},
		{storagetest.Tree{"train.csv": training, "test.csv": heldOut}, "test.csv", "*", classResult{1, "red=2", true}},
		{storagetest.Tree{"train.csv": training, "test.csv": "color\nblue\n"}, "test.csv", "*", classResult{1, "blue=0", false}},
		{storagetest.Tree{"trainset.csv": training, "testset.csv": heldOut}, "testset.csv", "", classResult{1, "red=2", true}},
		{storagetest.Tree{"train-0-of-3.csv": training, "test-0-of-2.csv": heldOut}, "test-*", "*", classResult{1, "red=2", true}},
		{storagetest.Tree{"train-0-of-3.csv": training, "test-0-of-1.csv": heldOut}, "test-*-of-1.csv", "", classResult{1, "red=2", true}},
		{storagetest.Tree{"train-0-of-3.csv": training, "test-0-of-1.csv": heldOut}, "", "test", classResult{1, "red=2", false}},
	} {
		checkClasses(t, storagetest.InDirectory(t, c.files)+"/"+c.path, storage.Options{Split: c.split, Types: map[string]string{"color": "category"}}, c.want)
	}
}

func TestClassWithUnderscoreIsNotDropped(t *testing.T) {
	files := storagetest.Photos("train/_unknown", "train/cat", "train/dog")
	dir := storagetest.InDirectory(t, files)
	message := classError(t, dir, storage.Options{}, `"_unknown" lies beside the classes`)
	checkClasses(t, storagetest.Quoted(t, `as in '(.*?)'`, message), storage.Options{}, classResult{6, "_unknown=0 cat=1 dog=2", false})
	renamed := storagetest.InDirectory(t, files.Renamed(strings.NewReplacer("_", "").Replace))
	checkClasses(t, renamed, storage.Options{}, classResult{6, "cat=0 dog=1 unknown=2", false})
	checkClasses(t, dir+"/train", storage.Options{Split: "*"}, classResult{4, "cat=0 dog=1", false})
	classError(t, storagetest.InDirectory(t, storagetest.Photos("__background__", "cat", "dog")), storage.Options{}, `"__background__" lies beside the classes`)
	checkClasses(t, storagetest.InDirectory(t, storagetest.Photos("__MACOSX/cat", "cat", "dog")), storage.Options{}, classResult{4, "cat=0 dog=1", false})
}

func TestDataThatWouldBeOmittedIsAnError(t *testing.T) {
	const row = `{"id":1}` + "\n"
	pets := storagetest.Photos("cat", "dog")
	for _, c := range []struct {
		files      storagetest.Tree
		name, want string // the omitted file, and the cause
		repaired   string // its name after following the advice
	}{
		{pets, "owl/1.HEIC", "HEIC photos are not supported", "owl/1.jpg"},
		{pets, "cat/9.avif", "convert them to PNG", "cat/9.png"},
		{pets, "cat/9.jxl", "convert them", "cat/9.jpg"},
		{pets, "cat/9.jpg.crdownload", "finish the downloads", "cat/9.jpg"},
		{storagetest.Tree{"no/0.wav": "a", "yes/0.wav": "b"}, "no/1.amr", "such as .wav", "no/1.wav"},
		{storagetest.Tree{"a.jsonl": row}, "b.jsonl.bz2", "decompress them", "b.jsonl"},
		{storagetest.Tree{"a.jsonl": row}, "b.jsonl.part", "finish the downloads", "b.jsonl"},
		{storagetest.Tree{"2020/a.jsonl": row}, "2021/a.jsonl.xz", "decompress them", "2021/a.jsonl"},
	} {
		dir := storagetest.InDirectory(t, c.files.With(c.name, "\x00\x01"))
		if message := classError(t, dir, storage.Options{SkipBad: 9}, c.want); !strings.Contains(message, c.name) {
			t.Errorf("%q does not name %s", message, c.name)
		}
		if got, err := openClasses(t, dir, storage.Options{Split: "*"}); got.rows != len(c.files) {
			t.Errorf("without %s: got %d rows and %v", c.name, got.rows, err)
		}
		content := c.files[slices.Min(slices.Collect(maps.Keys(c.files)))]
		content = strings.Replace(content, ":1", ":2", 1)
		if got, err := openClasses(t, storagetest.InDirectory(t, c.files.With(c.repaired, content)), storage.Options{}); got.rows != len(c.files)+1 {
			t.Errorf("with %s: got %d rows and %v", c.repaired, got.rows, err)
		}
	}
}

func TestUnrelatedUnreadFilesAreNoError(t *testing.T) {
	const table, binary = "x,y\n1,2\n", "\x00\x01"
	pets := storagetest.Photos("cat", "dog")
	for name, c := range map[string]struct {
		files storagetest.Tree
		rows  int
	}{
		"converted photos":      {pets.With("cat/0.HEIC", binary, "originals/cat/7.heic", binary, "dog/raw/1.CR2", binary), 4},
		"illustrations":         {pets.With("cover.avif", binary, "docs/figure.eps", binary, "cat/paper.pdf", binary), 4},
		"Spark":                 {pets.With("_temporary/0/1.jpg", storagetest.FakeJPEG("")), 4},
		"inside a class":        {pets.With("cat/_old/1.jpg", storagetest.FakeJPEG(""), "_notes/a.txt", "a"), 4},
		"another split":         {storagetest.Photos("train/cat", "train/dog").With("test/cat/0.heic", binary, "test/_x/0.jpg", storagetest.FakeJPEG("")), 4},
		"metadata":              {pets.With("metadata.csv", "file_name\ncat/0.jpg\n", "cat/5.heic", binary, "_x/0.jpg", storagetest.FakeJPEG("")), 1},
		"unpacked":              {storagetest.Tree{"a.csv": table, "a.csv.bz2": binary, "a.csv.part": binary, "all.tar.xz": binary, "all.zip": binary}, 1},
		"packed test split":     {storagetest.Tree{"train.csv": table, "test.csv.zip": binary, "sample_submission.csv.zip": binary}, 1},
		"source in another dir": {storagetest.Tree{"a.csv": table, "raw/dump.csv.bz2": binary, "b.xml.bz2": binary}, 1},
	} {
		if got, err := openClasses(t, storagetest.InDirectory(t, c.files), storage.Options{}); got.rows != c.rows {
			t.Errorf("%s: got %d rows and %v, want %d", name, got.rows, err, c.rows)
		}
	}
}

func TestImagesAndMasksAreNotSeparateRows(t *testing.T) {
	for _, layout := range [][2]string{
		{"images/%d.jpg", "masks/%d.png"},
		{"images/img_%d.jpg", "labels/label_%d.png"},
		{"leftImg8bit/ulm/ulm_%d_leftImg8bit.png", "gtFine/ulm/ulm_%d_gtFine_color.png"},
		{"JPEGImages/2007_%d.jpg", "SegmentationClass/2007_%d.png"},
		{"scan%d/images/scan.png", "scan%d/masks/nucleus.png"},
	} {
		files, metadata := storagetest.Tree{}, "file_name,mask_file_name\n"
		for i := range 3 {
			image, mask := fmt.Sprintf(layout[0], i), fmt.Sprintf(layout[1], i)
			files[image], files[mask], metadata = storagetest.FakeJPEG(image), storagetest.FakeJPEG(mask), metadata+image+","+mask+"\n"
		}
		dir := storagetest.InDirectory(t, files)
		classError(t, dir, storage.Options{}, "add a metadata.csv with the columns file_name and mask_file_name")
		checkClasses(t, storagetest.InDirectory(t, files.With("metadata.csv", metadata)), storage.Options{}, classResult{rows: 3})
		if got, err := openClasses(t, dir, storage.Options{Split: "*"}); got.rows != 6 {
			t.Errorf("%s: got %d rows and %v, want every file", layout[0], got.rows, err)
		}
	}
}

func TestClassesNamedLikeMasksOpen(t *testing.T) {
	for _, files := range []storagetest.Tree{
		storagetest.Photos("mask", "no_mask"),
		storagetest.Photos("face_images", "masked_images"),
		storagetest.Photos("images", "unlabeled"),
		storagetest.Photos("label", "photo", "receipt"),
		{"photos/cat1.jpg": storagetest.FakeJPEG("a"), "labels/wine1.jpg": storagetest.FakeJPEG("b")},
	} {
		if got, err := openClasses(t, storagetest.InDirectory(t, files), storage.Options{}); got.rows != len(files) {
			t.Errorf("%q: got %d rows and %v", slices.Sorted(maps.Keys(files)), got.rows, err)
		}
	}
}

func TestMissingClipOrMaskIsABadRow(t *testing.T) {
	clips := storagetest.InDirectory(t, storagetest.Tree{"0.wav": "a", "metadata.csv": "file_name,n\n0.wav,0\n1.wav,1\n"})
	masks := storagetest.InDirectory(t, storagetest.Photos("i").With("m.png", storagetest.FakeJPEG(""), "metadata.csv", "file_name,mask_file_name\ni/0.jpg,m.png\ni/1.jpg,lost.png\n"))
	for dir, missing := range map[string]string{clips: "1.wav", masks: "lost.png"} {
		if message := classError(t, dir, storage.Options{}, missing); !strings.Contains(message, "Options.SkipBad") {
			t.Errorf("%q does not offer to skip the row", message)
		}
		checkClasses(t, dir, storage.Options{SkipBad: 1}, classResult{1, "", true})
	}
	checkClasses(t, masks, storage.Options{SkipBad: 1, Columns: []string{"mask"}}, classResult{rows: 1})
	for _, skipBad := range []int{0, 1} {
		checkClasses(t, masks, storage.Options{SkipBad: skipBad, Columns: []string{"image"}}, classResult{rows: 2})
	}
}
