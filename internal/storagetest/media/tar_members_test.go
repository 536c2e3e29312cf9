package media_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// packTar returns an archive of the space-separated members. A member is name=contents, a hard link name=>target, or a
// symbolic link name->target. A bare name is a file that contains that name.
func packTar(t *testing.T, members string) string {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, member := range strings.Fields(members) {
		h, content := &tar.Header{Name: member}, member
		if name, target, ok := strings.Cut(member, "=>"); ok {
			h, content = &tar.Header{Name: name, Typeflag: tar.TypeLink, Linkname: target}, ""
		} else if name, target, ok := strings.Cut(member, "->"); ok {
			h, content = &tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: target}, ""
		} else if name, text, ok := strings.Cut(member, "="); ok {
			h.Name, content = name, text
		}
		h.Size = int64(len(content))
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
		w.Write([]byte(content))
	}
	w.Close()
	return archive.String()
}

// storeTar writes archive both plain and compressed, and returns the two paths.
func storeTar(t *testing.T, archive string) []string {
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	z.Write([]byte(archive))
	z.Close()
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.tar": archive, "b.tgz": compressed.String()})
	return []string{dir + "/a.tar", dir + "/b.tgz"}
}

// checkReadersRefuse checks that every way to read path fails with a doubt that matches want, although bad rows may be
// skipped, and although the cache has the given number of rows from opening it with Split "*".
func checkReadersRefuse(t *testing.T, path string, rows int, want string) {
	t.Helper()
	opts := storage.Options{Context: t.Context(), Cache: t.TempDir(), SkipBad: 100, Warn: func(string) {}}
	check := func(reader string, err error) {
		t.Helper()
		if !errors.Is(err, format.ErrDoubt) || !regexp.MustCompile(want).MatchString(err.Error()) {
			t.Errorf("%s of %s: got %v, want a doubt that matches %q", reader, path, err, want)
		}
	}
	every := opts
	every.Split, every.Nulls = "*", true
	for range 2 {
		_, err := storagetest.RowCounters["table"](path, opts)
		check("table", err)
		if got, err := storagetest.RowCounters["table"](path, every); got != rows || err != nil {
			t.Errorf(`%s with Split "*": got %d rows and %v, want %d`, path, got, err, rows)
		}
	}
	_, err := storagetest.RowCounters["stream"](path, opts)
	check("stream", err)
	_, err = storage.WriteIndex(path, filepath.Join(t.TempDir(), "data.index"), storage.IndexOptions{Options: opts})
	check("index", err)
	var problems []error
	opts.Split = "train" // by default, all splits are verified
	_, err = verify.Dataset(path, opts, nil, func(p verify.Problem) { problems = append(problems, p.Err) })
	if err = errors.Join(append(problems, err)...); err == nil || !regexp.MustCompile(want).MatchString(err.Error()) {
		t.Errorf("verification of %s: got %v, want %q", path, err, want)
	}
}

func TestTarMembersGiveTheRightRows(t *testing.T) {
	for name, c := range map[string]struct{ archive, want string }{
		"concatenated":       {packTar(t, "0.txt=a") + packTar(t, "1.txt=b") + packTar(t, "") + packTar(t, "2.txt=c"), "a b c"},
		"padded":             {storagetest.PadWithZeros(packTar(t, "0.txt=a"), 10240) + storagetest.PadWithZeros(packTar(t, "1.txt=b"), 65536), "a b"},
		"keys that restart":  {packTar(t, "0.txt=a") + packTar(t, "0.txt=b 1.txt=c"), "a b c"},
		"unsorted and more":  {packTar(t, "0.txt=a 1.txt=b 0.cls=0 1.cls=1") + packTar(t, "2.txt=c 2.cls=2"), "a b c"},
		"hard link":          {packTar(t, "0.txt=a 1.txt=>0.txt 2.txt=b"), "a a b"},
		"listed twice":       {packTar(t, "0.txt=a 1.txt=b 0.txt=>0.txt"), "a b"},
		"symbolic links":     {packTar(t, "d/0.txt->../blobs/x d/1.txt->0.txt d/2.txt->../alias/y alias->blobs blobs/x=a blobs/y=b"), "a a b"},
		"clutter":            {packTar(t, "README.txt d/0.txt=a d/Thumbs.db d/.ipynb_checkpoints/0-checkpoint.txt $RECYCLE.BIN/S/1.txt d/1.txt=b"), "a b"},
		"a sample's caption": {packTar(t, "license.cls=0 license.txt=a plate.cls=1 plate.txt=b"), "a b"},
		"a caption first":    {packTar(t, "README.txt a.txt=a a.wav license.txt=b license.wav readme.txt=c readme.wav"), "a b c"},
		"a caption apart":    {packTar(t, "license.txt=a plate.txt=b plate.wav license.wav"), "a b"},
		"a caption last":     {packTar(t, "license.wav plate.wav plate.txt=b license.txt=a"), "a b"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, path := range storeTar(t, c.archive) {
				if got := storagetest.ReadTextColumn(t, path, "txt", storage.Options{}); got != c.want {
					t.Errorf("%s: got %q, want %q", path, got, c.want)
				}
				for reader, count := range storagetest.RowCounters {
					rows, err := count(path, storage.Options{Context: t.Context(), Cache: t.TempDir(), Warn: func(string) {}})
					if want := len(strings.Fields(c.want)); rows != want || err != nil {
						t.Errorf("%s of %s: got %d rows and %v, want %d", reader, path, rows, err, want)
					}
				}
			}
		})
	}
}

func TestOnlyOmittedDocumentationIsACorrection(t *testing.T) {
	for members, want := range map[string]int{"license.txt license.wav": 0, "README.txt 0.wav": 1, "0.wav README.txt": 1} {
		table, err := storage.Open(storeTar(t, packTar(t, members))[0], storage.Options{Cache: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		defer table.Close()
		if got := table.Traits().Corrections; len(got) != want {
			t.Errorf("%s: got the corrections %q, want %d", members, got, want)
		}
	}
}

func TestCorruptTarTrailerIsAnErrorWithEveryFile(t *testing.T) {
	archive := packTar(t, "0.txt 1.txt")
	for _, c := range []struct{ content, want string }{
		{storagetest.PadWithZeros(archive, 30720), "ends at byte 3072 and is followed by 27648 zero bytes"},
		{storagetest.PadWithZeros(archive, 1_024_000), "incomplete download"},
		{storagetest.PadWithZeros(archive, 40960) + packTar(t, "9.txt"), "incomplete download"},
		{archive + "x", "is not another archive"},
		{archive + strings.Repeat("x", 2000), "is not another archive"},
		{archive + packTar(t, "2.txt")[:1024], "truncated"},
	} {
		for _, path := range storeTar(t, c.content) {
			_, _, err := storagetest.ReadAllWithWarnings(t, path, storage.Options{Split: "*"})
			if err == nil || errors.Is(err, format.ErrDoubt) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %q", path, err, c.want)
			}
		}
	}
}

// Each archive is refused, and the archive that its error advises gives the right samples.
func TestDoubtfulTarMembersAreRefused(t *testing.T) {
	for name, c := range map[string]struct {
		members       string
		rows          int // with Split "*"
		want          string
		advised, keys string
	}{
		"splits":          {"p/test/0.txt p/train/1.txt", 2, `"p/train" and "p/test".*only the training data.*if these are not held-out data`, "p/train/1.txt", "p/train/1"},
		"below a keyword": {"eval_suite/train/0.txt eval_suite/val/1.txt", 2, "different splits", "eval_suite/train/0.txt", "eval_suite/train/0"},
		"in file names":   {"train_0.txt test_0.txt", 2, "different splits", "train_0.txt", "train_0"},
		"beside classes":  {"cat/0.txt val/cat/1.txt", 2, `"cat" and "val"`, "cat/0.txt", "cat/0"},
		"broken link":     {"0.txt 1.txt->/elsewhere/1.txt 2.txt->2.txt", 1, "1.txt -> /elsewhere/1.txt, 2.txt.*--dereference", "0.txt 1.txt", "0 1"},
		"placeholder":     {"0.txt .1.txt.icloud 2.txt.nextcloud", 1, "placeholder.*download", "0.txt 1.txt 2.txt", "0 1 2"},
		"dots":            {"a.jpg photo.v1.jpg photo.v2.jpg", 2, "photo.v1.jpg.*first dot", "a.jpg photo_v1.jpg photo_v2.jpg", "a photo_v1 photo_v2"},
		"labels":          {"images/0.jpg images/1.jpg labels/0.txt labels/1.txt", 4, "separate rows", "0.jpg 0.txt 1.jpg 1.txt", "0 1"},
		"transcripts":     {"text/a.txt wav/a.wav", 2, "separate rows", "a.txt a.wav", "a"},
		"masks":           {"d/images/0.png d/masks/0_m.png", 2, `"d/images/" and "d/masks/"`, "d/0.png d/0.mask.png", "d/0"},
		"some masks":      {"images/0.png images/1.png images/2.png masks/0_mask.png masks/1_mask.png", 5, "separate rows", "0.png 0.mask.png", "0"},
		"flat test":       {"cat/0.txt dog/1.txt test/2.txt", 3, `"test" seems to be a split.*move that directory`, "cat/0.txt dog/1.txt", "cat/0 dog/1"},
		"copied class":    {"cat/0.txt=a cat/1.txt=b cat_old/0.txt=a cat_old/1.txt=b", 4, `remove "cat_old/"`, "cat/0.txt cat/1.txt", "cat/0 cat/1"},
		"nested copy":     {"d/a/0.txt=a d/b/0.txt=b d/d/a/0.txt=a d/d/b/0.txt=b", 4, `remove "d/d/"`, "d/a/0.txt d/b/0.txt", "d/a/0 d/b/0"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, path := range storeTar(t, packTar(t, c.members)) {
				checkReadersRefuse(t, path, c.rows, c.want)
			}
			if got := storagetest.ReadTextColumn(t, storeTar(t, packTar(t, c.advised))[0], "__key__", storage.Options{}); got != c.keys {
				t.Errorf("after following the advice, got %q, want %q", got, c.keys)
			}
		})
	}
	checkReadersRefuse(t, storeTar(t, strings.Repeat(packTar(t, "0.txt 1.txt"), 2))[0], 4, "concatenated archives is a copy")
}

func TestSplitsInDifferentTarArchivesAreRefused(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"0.tar": packTar(t, "seg_train/0.txt"), "1.tar": packTar(t, "seg_train/1.txt"), "2.tar": packTar(t, "seg_test/2.txt")})
	checkReadersRefuse(t, dir, 3, "seg_train.*seg_test")
	checkReadersRefuse(t, dir+"/{0..2}.tar", 3, "seg_train.*seg_test")
	if got, want := storagetest.ReadTextColumn(t, dir+"/{0,1}.tar", "__key__", storage.Options{}), "seg_train/0 seg_train/1"; got != want {
		t.Errorf("the training archives give %q, want %q", got, want)
	}
	if got, want := storagetest.ReadTextColumn(t, dir, "__key__", storage.Options{Split: "all"}), "seg_train/0 seg_train/1 seg_test/2"; got != want {
		t.Errorf("all splits give %q, want %q", got, want)
	}
	// A cache that has each archive's rows does not hide the mixture.
	opts := storage.Options{Cache: t.TempDir()}
	for _, path := range []string{"/{0,1}.tar", "/2.tar", ""} {
		if _, _, err := storagetest.ReadAllWithWarnings(t, dir+path, opts); errors.Is(err, format.ErrDoubt) != (path == "") {
			t.Errorf("%q: got %v", path, err)
		}
	}
}

// A table compares all archives, whichever of them the cache has already counted.
func TestSplitsInLaterTarArchivesAreRefused(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"0.tar": packTar(t, "extra/0.txt"), "1.tar": packTar(t, "test/1.txt"), "2.tar": packTar(t, "train/2.txt")})
	opts := storage.Options{Cache: t.TempDir(), Split: "train", Warn: func(string) {}}
	for _, path := range []string{"/[01].tar", "/[02].tar", "/*.tar", "/*.tar"} {
		if _, _, err := storagetest.ReadAllWithWarnings(t, dir+path, opts); errors.Is(err, format.ErrDoubt) != (path == "/*.tar") {
			t.Errorf("%q: got %v", path, err)
		}
	}
	if v, err := verify.Dataset(dir, opts, nil, func(verify.Problem) {}); v.Bad != 1 || err != nil {
		t.Errorf("verification: got %+v and %v, want one problem", v, err)
	}
}

func TestOrdinaryTarArchivesOpen(t *testing.T) {
	const coco = "COCO_train2014_1.jpg COCO_val2014_2.jpg"
	for _, c := range []struct {
		file, path, members string
		rows                int
	}{
		{"train-000.tar", "", coco, 2},
		{"train/0.tar", "", coco, 2},
		{"train/0.tar", "train", "train2014/1.jpg val2014/2.jpg", 2},
		{"val/0.tar", "val/0.tar", coco, 2},
		{"a.tar", "", "train/COCO_train2014_1.jpg train/COCO_val2014_2.jpg", 2},
		{"a.tar", "", "bullet_train/0.jpg test_tube/0.jpg train/0.jpg latest/0.jpg cat/test_1.jpg", 5},
		{"a.tar", "", "train/control/0.jpg train/test/0.jpg", 2},
		{"a.tar", "", "cat/0.jpg cat/1.jpg dog/0.png dog/1.png mask/0.jpg no_mask/0.jpg", 6},
		{"a.tar", "", "hard/0.jpg=a hard/1.jpg=b hard_copy/0.jpg=c hard_copy/1.jpg=b", 4},
		{"a.tar", "", "cat/0.jpg=a cat/0(1).jpg=a dog/0.jpg=a dog/0(1).jpg=a", 4},
		{"a.tar", "", "label/wine.jpg label/beer.jpg photo/beach.jpg photo/city.jpg", 4},
		{"a.tar", "", "0_valid/0.jpg 1_invalid/1.jpg", 2},
		{"a.tar", "", "cat/test/0.jpg dog/test/1.jpg", 2},
		{"train.tar", "", "control/0.jpg test/1.jpg", 2},
		{"a.tar", "", "a.seg.png b.png b.seg.png", 2},
		{"a.tar", "", "a.0.jpg a.1.jpg b.0.jpg b.1.jpg preview.jpg", 3},
	} {
		dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{c.file: packTar(t, c.members)})
		if rows, _, err := storagetest.ReadAllWithWarnings(t, filepath.Join(dir, c.path), storage.Options{Nulls: true}); rows != c.rows || err != nil {
			t.Errorf("%s with %s: got %d rows and %v, want %d", c.file, c.members, rows, err, c.rows)
		}
	}
}

func TestUnrelatedTablesAreRefused(t *testing.T) {
	shop := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"orders.csv": "order_id,user_id,sum\n7,1,2\n", "users.csv": "user_id,name,age\n1,ann,30\n"})
	checkReadersRefuse(t, shop, 2, "orders.csv and .*users.csv seem to belong to different tables.*a single table")
	if got := storagetest.ReadTextColumn(t, shop+"/users.csv", "name", storage.Options{}); got != "ann" {
		t.Errorf("a single table gives %q, want ann", got)
	}
	// Naming the files settles the doubt, but not for a later run that finds their rows in the cache.
	opts := storage.Options{Cache: t.TempDir(), Nulls: true}
	if rows, _, err := storagetest.ReadAllWithWarnings(t, shop+"/{orders,users}.csv", opts); rows != 2 || err != nil {
		t.Errorf("named files: got %d rows and %v, want 2", rows, err)
	}
	for _, path := range []string{shop, shop + "/*.csv"} {
		if _, _, err := storagetest.ReadAllWithWarnings(t, path, opts); !errors.Is(err, format.ErrDoubt) {
			t.Errorf("%s: got %v, want a doubt", path, err)
		}
	}
	dolma := map[string]string{"documents/0.jsonl": `{"id": "a", "source": "s", "text": "t"}`, "attributes/0.jsonl": `{"id": "a", "source": "s", "spans": 1}`}
	checkReadersRefuse(t, storagetest.WriteFiles(t, t.TempDir(), dolma), 2, "different tables")
}

func TestEvolvedSchemasAreNotRefused(t *testing.T) {
	for _, c := range [][4]string{
		{"2023.csv", "id,price", "2024.csv", "id,cost"},
		{"part-0-1f2e3d4c-abcd.csv", "id,price", "part-1-9a8b7c6d-0e1f.csv", "id,cost"},
		{"january.csv", "id,date,url,price", "february.csv", "id,date,url,cost"},
		{"old.csv", "id,price,tax", "new.csv", "id,price,fee"},
	} {
		table := func(header string) string {
			return fmt.Sprintf("%s\n%s1\n", header, strings.Repeat("1,", strings.Count(header, ",")))
		}
		dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{c[0]: table(c[1]), c[2]: table(c[3])})
		if rows, _, err := storagetest.ReadAllWithWarnings(t, dir, storage.Options{Nulls: true}); rows != 2 || err != nil {
			t.Errorf("%q: got %d rows and %v, want 2", c, rows, err)
		}
	}
}
