package media_test

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// zipOf returns an archive with the space-separated entries. Each is a photo that contains its own name, or a link such as
// a.jpg>b.jpg.
func zipOf(t *testing.T, entries string) string {
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	for entry := range strings.FieldsSeq(entries) {
		name, content, isLink := strings.Cut(entry, ">")
		header := &zip.FileHeader{Name: name}
		if isLink {
			header.SetMode(fs.ModeSymlink | 0o777)
		} else {
			content = storagetest.FakeJPEG(name)
		}
		w, err := z.CreateHeader(header)
		if err != nil {
			t.Fatal(err)
		}
		w.Write([]byte(content))
	}
	z.Close()
	return archive.String()
}

// describePhotos returns the rows of table, each as the name in its photo and its label, such as cat/0.jpg=0.
func describePhotos(t *testing.T, table *storage.Table) string {
	t.Helper()
	b, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	hasLabel := slices.ContainsFunc(table.Columns(), func(c storage.Column) bool { return c.Name == "label" })
	rows := make([]string, b.Rows())
	for i := range rows {
		rows[i] = strings.TrimRight(string(b.Column("image").Row(i).Data[3:]), ".")
		if hasLabel && !b.Null("label", i).Row {
			rows[i] += fmt.Sprint("=", batch.View[int64](b.Column("label"))[i])
		}
	}
	return strings.Join(rows, " ")
}

// openPhotos returns the result of describePhotos for a split of the dataset at path, and whether v0.12.0 had other rows.
func openPhotos(t *testing.T, path, split, cache string) (rows string, isCorrected bool, err error) {
	t.Helper()
	table, err := storage.Open(path, storage.Options{Split: split, Cache: cache, Nulls: true, Warn: func(string) {}})
	if err != nil {
		return "", false, err
	}
	defer table.Close()
	return describePhotos(t, table), table.Traits().Corrections != nil, nil
}

func TestZipRowsInEveryReader(t *testing.T) {
	shiftJIS := func(names string) string { names, _ = japanese.ShiftJIS.NewEncoder().String(names); return names }
	var (
		withSplits = storagetest.Tree{"a.zip": "d/train/ant/0.jpg d/train/cat/0.jpg d/test/cat/1.jpg"}
		bySplit    = storagetest.Tree{"train.zip": "ant/0.jpg bee/0.jpg cat/0.jpg", "test.zip": "test/ant/1.jpg test/cat/1.jpg", "val.zip": "cat/2.jpg"}
		mixedNames = "COCO_train2014_0.jpg COCO_val2014_1.jpg"
		inShiftJIS = storagetest.Tree{"a.zip": shiftJIS("ソファ/0.jpg ソックス/0.jpg 机/0.jpg")}
		nfd        = norm.NFD.String("é")
	)
	cache := t.TempDir()
	for _, c := range []struct {
		name        string
		archives    storagetest.Tree
		path, split string
		want        string
		isCorrected bool
	}{
		{"wrapped classes", storagetest.Tree{"a.zip": "_p/cat/0.jpg _p/dog/0.jpg _p/0.jpg __MACOSX/._0.jpg"}, "a.zip", "", "_p/cat/0.jpg=0 _p/dog/0.jpg=1 _p/0.jpg", false},
		{"wrapped classes, every file", storagetest.Tree{"a.zip": "p/cat/0.jpg p/dog/0.jpg"}, "a.zip", "*", "p/cat/0.jpg=0 p/dog/0.jpg=1", false},
		{"wrapped photos", storagetest.Tree{"a.zip": "images/0.jpg images/1.jpg labels.csv"}, "a.zip", "train", "images/0.jpg images/1.jpg", false},
		{"parts", storagetest.Tree{"0.zip": "p/cat/0.jpg p/dog/0.jpg", "1.zip": "p/cat/0.jpg"}, "", "", "p/cat/0.jpg=0 p/cat/0.jpg=0 p/dog/0.jpg=1", false},
		{"a class in each part", storagetest.Tree{"0.zip": "cat/0.jpg", "1.zip": "dog/0.jpg"}, "*.zip", "", "cat/0.jpg=0 dog/0.jpg=1", false},
		{"a split's archive", storagetest.Tree{"train2017.zip": "train2017/0.jpg", "val2017.zip": "val2017/1.jpg"}, "", "val", "val2017/1.jpg", false},
		{"old split names", storagetest.Tree{"train.zip": mixedNames}, "train.zip", "train", mixedNames, false},
		{"classes in train.zip", storagetest.Tree{"train.zip": "control/0.jpg test/0.jpg"}, "train.zip", "", "control/0.jpg=0 test/0.jpg=1", false},
		{"backslashes", storagetest.Tree{"a.zip": "caf\x82\\0.jpg tea\\0.jpg"}, "a.zip", "", "caf\x82\\0.jpg=0 tea\\0.jpg=1", false},
		{"training archive", bySplit, "", "train", "ant/0.jpg=0 bee/0.jpg=1 cat/0.jpg=2", false},
		{"test archive by split", bySplit, "", "test", "test/ant/1.jpg=0 test/cat/1.jpg=2", true},
		{"test archive by path", bySplit, "test.zip", "", "test/ant/1.jpg=0 test/cat/1.jpg=2", true},
		{"test archive, every file", bySplit, "test.zip", "*", "test/ant/1.jpg=0 test/cat/1.jpg=2", true},
		{"archive with one class", bySplit, "val.zip", "", "cat/2.jpg=2", true},
		{"two archives", bySplit, "", "val+test", "test/ant/1.jpg=0 test/cat/1.jpg=2 cat/2.jpg=2", true},
		{"Unicode forms", storagetest.Tree{"train.zip": "f/0.jpg é/0.jpg", "test.zip": "f/1.jpg " + nfd + "/1.jpg"}, "", "test", "f/1.jpg=0 " + nfd + "/1.jpg=1", true},
		{"training split inside", withSplits, "a.zip", "train", "d/train/ant/0.jpg=0 d/train/cat/0.jpg=1", true},
		{"test split inside", withSplits, "a.zip", "test", "d/test/cat/1.jpg=1", true},
		{"all splits inside", withSplits, "", "all", "d/train/ant/0.jpg=0 d/test/cat/1.jpg=1 d/train/cat/0.jpg=1", true},
		{"splits inside train.zip", storagetest.Tree{"train.zip": "train/0.jpg val/1.jpg", "test.zip": "2.jpg"}, "", "train", "train/0.jpg", true},
		{"two underscores", storagetest.Tree{"a.zip": "cat/__7.jpg dog/0.jpg"}, "a.zip", "", "cat/__7.jpg=0 dog/0.jpg=1", true},
		{"clutter", storagetest.Tree{"a.zip": "$RECYCLE.BIN/0.jpg p/cat/0.jpg p/cat/@eaDir/0.jpg p/dog/0.jpg"}, "a.zip", "", "p/cat/0.jpg=0 p/dog/0.jpg=1", true},
		{"code page", inShiftJIS, "a.zip", "", shiftJIS("ソックス/0.jpg=0 ソファ/0.jpg=1 机/0.jpg=2"), true},
		{"link to a file", storagetest.Tree{"a.zip": "cat/0.jpg dog/1.jpg>../cat/0.jpg dog/2.jpg>1.jpg .x>/x"}, "a.zip", "", "cat/0.jpg=0 cat/0.jpg=1 cat/0.jpg=1", true},
		{"link to a directory", storagetest.Tree{"a.zip": ".store/0.jpg cat/1.jpg cat/up>.. dog>.store"}, "a.zip", "", "cat/1.jpg=0 .store/0.jpg=1", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			files := storagetest.Tree{}
			for name, entries := range c.archives {
				files[name] = zipOf(t, entries)
			}
			path := filepath.Join(storagetest.WriteFiles(t, t.TempDir(), files), c.path)
			got, isCorrected, err := openPhotos(t, path, c.split, cache)
			if got != c.want || isCorrected != c.isCorrected || err != nil {
				t.Fatalf("got %q, corrected: %v, %v; want %q, corrected: %v", got, isCorrected, err, c.want, c.isCorrected)
			}
			index := storagetest.WriteIndex(t, path, filepath.Join(t.TempDir(), "a.index"), storage.Options{Split: c.split, Nulls: true})
			if got, _, err := openPhotos(t, index, "", cache); got != c.want || err != nil {
				t.Errorf("index: got %q, %v; want %q", got, err, c.want)
			}
			stream, err := storage.OpenStream(path, storagetest.QuietOptions(t, storage.Options{Split: c.split, Nulls: true}))
			if err != nil {
				t.Fatal(err)
			}
			defer stream.Close()
			if got := describePhotos(t, stream.Head()); got != c.want {
				t.Errorf("stream: got %q, want %q", got, c.want)
			}
		})
	}
}

// The splits of one remote archive have separate cache entries, which open without the server.
func TestSplitsOfRemoteZipOpenOffline(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), storagetest.Tree{"a.zip": zipOf(t, "train/cat/0.jpg train/dog/0.jpg test/cat/1.jpg test/dog/1.jpg")})
	server, cache := testserver.Start(t, http.FileServer(http.Dir(dir))), t.TempDir()
	for range 2 {
		for split, want := range map[string]string{"train": "train/cat/0.jpg=0 train/dog/0.jpg=1", "test": "test/cat/1.jpg=0 test/dog/1.jpg=1"} {
			if got, _, err := openPhotos(t, server.URL+"/a.zip", split, cache); got != want || err != nil {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		}
		server.Close()
	}
}

func TestZipWithSplitsNeedsOne(t *testing.T) {
	path := storagetest.WriteFiles(t, t.TempDir(), storagetest.Tree{"a.zip": zipOf(t, "train/cat/0.jpg test/cat/1.jpg")}) + "/a.zip"
	_, _, err := openPhotos(t, path, "", t.TempDir())
	if found, ok := errors.AsType[*storage.SplitError](err); !ok || len(found.Splits) != 2 || strings.Contains(err.Error(), "a.zip/") {
		t.Errorf("got %v, want a SplitError without a path into the archive", err)
	}
	if _, _, err := openPhotos(t, path, "val", t.TempDir()); err == nil || !strings.Contains(err.Error(), `no split "val"`) {
		t.Errorf("got %v, want an error for the missing split", err)
	}
}

func TestBrokenLinkInZip(t *testing.T) {
	for _, target := range []string{"gone.jpg", "/cat/0.jpg", "../../cat/0.jpg", "1.jpg"} {
		path := storagetest.WriteFiles(t, t.TempDir(), storagetest.Tree{"a.zip": zipOf(t, "cat/0.jpg dog/1.jpg>"+target)}) + "/a.zip"
		if _, _, err := openPhotos(t, path, "*", t.TempDir()); err == nil || !strings.Contains(err.Error(), "link dog/1.jpg is not in the archive") {
			t.Errorf("link to %s: got %v, want an error that names the link", target, err)
		}
	}
}

// The archive has a recycle bin, a name that begins with two underscores, and classes in a code page.
func TestReleasedIndexOfZipKeepsItsRows(t *testing.T) {
	const want = "pets/$RECYCLE.BIN/0.jpg=0 pets/cat/0.jpg=1 pets/ü/0.jpg=2 pets/é/0.jpg=3"
	if got, _, err := openPhotos(t, "../../storage/testdata/v0.12.0/zip.index", "", t.TempDir()); got != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	var problems []error
	report := func(p verify.Problem) { problems = append(problems, p.Err) }
	_, err := verify.Dataset("../../storage/testdata/v0.12.0/zip.index", storagetest.QuietOptions(t, storage.Options{}), nil, report)
	if err != nil || !strings.Contains(fmt.Sprint(problems), "built again") {
		t.Errorf("verification: got %v, %v; want the advice to build the index again", problems, err)
	}
}

// randomPhotoTree returns a tree of splits and classes with clutter, and the result of describePhotos for each split.
func randomPhotoTree(r *rand.Rand) (files storagetest.Tree, want map[string]string) {
	pick := func(names ...string) string { return names[r.IntN(len(names))] }
	classes := []string{"cat", "Käse", "Kohl", "ソファ", "ガス", "дуб", "йод", "red oak", "bullet_train", "bus", "a.b", "x_", "hard copy"}
	r.Shuffle(len(classes), func(i, k int) { classes[i], classes[k] = classes[k], classes[i] })
	classes = slices.Sorted(slices.Values(classes[:2+r.IntN(3)]))
	splitDirs := []map[string]string{
		{"train": ""},
		{"train": "train/", "test": "test/"},
		{"train": "Training/", "validation": "Validation/", "test": "Testing/"},
		{"train": "seg_train/seg_train/", "test": "seg_test/seg_test/"},
		{"train": "train2017/", "validation": "val2017/"},
	}[r.IntN(5)]
	top, dirs := pick("", "photos/", "archive/Früchte/"), []string{""}
	files, want = storagetest.Tree{}, map[string]string{}
	for _, split := range slices.Sorted(maps.Keys(splitDirs)) {
		form := []norm.Form{norm.NFC, norm.NFD}[r.IntN(2)]
		if split == "train" {
			form = norm.NFC // the order of the training classes' names determines the labels
		}
		var rows []string
		for label, class := range classes {
			if isLast := label == len(classes)-1; split != "train" && r.IntN(3) == 0 && (!isLast || rows != nil) {
				continue
			}
			dir := top + splitDirs[split] + form.String(class) + "/"
			dirs = append(dirs, dir, top, top+splitDirs[split])
			names := []string{"1.jpg", "_MG_1.jpg", "__7.jpg", "a (1).jpg", form.String("é.JPG"), "写真.png"}
			for _, i := range r.Perm(len(names))[:1+r.IntN(3)] {
				files[dir+names[i]] = storagetest.FakeJPEG(strings.ReplaceAll(dir+names[i], " ", "+"))
				rows = append(rows, fmt.Sprint(strings.ReplaceAll(dir+names[i], " ", "+"), "=", label))
			}
		}
		want[split] = strings.Join(slices.Sorted(slices.Values(rows)), " ")
	}
	for range r.IntN(5) {
		name := path.Join(pick(dirs...), pick("Thumbs.db", ".DS_Store", "._1.jpg", "__MACOSX/._1.jpg", ".ipynb_checkpoints/1.jpg", "README.txt",
			"__pycache__/a.pyc", "@eaDir/1.jpg/THUMB.jpg", "$RECYCLE.BIN/S-1/1.jpg", "~$1.jpg"))
		files[name] = storagetest.FakeJPEG(name)
	}
	return files, want
}

func TestRandomTreeHasSameRowsAsDirectoryAndZip(t *testing.T) {
	cache := t.TempDir()
	for seed := range uint64(long.PickNightly(t, 200, 20)) {
		files, want := randomPhotoTree(rand.New(rand.NewPCG(seed, 0)))
		dir, archive := storagetest.InDirectory(t, files), inZip(t, files)
		for split, wantRows := range want {
			unpacked, _, dirErr := openPhotos(t, dir, split, cache)
			zipped, _, zipErr := openPhotos(t, archive, split, cache)
			sorted := strings.Join(slices.Sorted(strings.FieldsSeq(zipped)), " ")
			if dirErr != nil || zipErr != nil || zipped != unpacked || sorted != wantRows {
				t.Errorf("seed %d, split %s of %q\ndirectory: %s, %v\nzip: %s, %v\nwant: %s",
					seed, split, slices.Sorted(maps.Keys(files)), unpacked, dirErr, zipped, zipErr, wantRows)
			}
		}
	}
}

// A doubt about the members is an error although the path names the archive. The split "*" lifts it.
func TestDoubtsAboutZipMembers(t *testing.T) {
	const pets = "cat/0.jpg=0 dog/0.jpg=1"
	photo := func(names ...string) storagetest.Tree {
		files := storagetest.Tree{}
		for _, name := range names {
			files[name] = storagetest.FakeJPEG(name)
		}
		return files
	}
	base := photo("cat/0.jpg", "dog/0.jpg")
	for _, c := range []struct {
		files     storagetest.Tree
		cause     string
		everyFile string // the rows with the split "*"
	}{
		{base.With("dog/.1.jpg.icloud", "x"), "placeholder", pets},
		{base.With("dog/1.heic", "x"), "HEIC", pets},
		{base.With("dog - Copy/0.jpg", base["dog/0.jpg"]), "copy", pets + " dog/0.jpg=2"},
		{photo("cat/0.jpg", "dog/0.jpg", "test/0.jpg"), "held-out", pets + " test/0.jpg=2"},
		{photo("images/0.jpg", "images/1.jpg", "masks/0.jpg", "masks/1.jpg"), "masks", "images/0.jpg=0 images/1.jpg=0 masks/0.jpg=1 masks/1.jpg=1"},
		{base.With("train.txt", "cat/0.jpg\n", "test.txt", "dog/0.jpg\n"), "test.txt", pets},
	} {
		path, cache := inZip(t, c.files), t.TempDir()
		if got, _, err := openPhotos(t, path, "*", cache); got != c.everyFile || err != nil {
			t.Errorf("%s, every file: got %q, %v; want %q", c.cause, got, err, c.everyFile)
		}
		_, _, err := openPhotos(t, path, "", cache)
		message := fmt.Sprint(err)
		if !strings.Contains(message, c.cause) || !strings.Contains(message, "unpack the archive") || !strings.Contains(message, `set Options.Split to "*"`) || strings.Contains(message, "list the files in braces") {
			t.Errorf("got %v, want an error about %s", err, c.cause)
		}
	}
}

// With the split "*", the archive's own path would read its test split too.
func TestAdviceForOneSplitOfZipNamesUnpackedSplit(t *testing.T) {
	files := storagetest.Tree{"train/cat/0.jpg": storagetest.FakeJPEG("train"), "train/cat/.1.jpg.icloud": "x", "test/cat/0.jpg": storagetest.FakeJPEG("test")}
	path := inZip(t, files)
	if got, _, err := openPhotos(t, path, "test", t.TempDir()); got != "test=0" || err != nil {
		t.Errorf("the complete split: got %q, %v", got, err)
	}
	_, _, err := openPhotos(t, path, "train", t.TempDir())
	storagetest.WriteFiles(t, storagetest.Quoted(t, `unpack the archive into (.*?), `, fmt.Sprint(err)), files)
	if got, _, err := openPhotos(t, storagetest.Quoted(t, `open '(.*?)' instead`, err.Error()), "*", t.TempDir()); got != "train=0" || err != nil {
		t.Errorf("after following the advice: got %q, %v; want only the training photo", got, err)
	}
}

func TestUnreadFilesInZipAreReported(t *testing.T) {
	rows, message := storagetest.ReadLabeled(t, inZip(t, storagetest.Photos("cat", "dog").With("boxes.xml", "<boxes/>")))
	if len(rows) != 4 || !strings.Contains(message, "1 .xml") || !strings.Contains(message, "unpack it") {
		t.Errorf("got %d rows and %q, want 4 rows and a warning about the XML file", len(rows), message)
	}
}
