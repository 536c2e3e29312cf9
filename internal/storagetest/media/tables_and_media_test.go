package media_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// This file tests tables that lie beside media files or describe them, and tables that must not be stacked.

func checkIntegers(t *testing.T, path string, opts storage.Options, column string, want ...int) {
	t.Helper()
	if got := storagetest.ReadIntegers(t, path, opts, column); !slices.Equal(got, want) {
		t.Errorf("%s with the split %q: column %q is %v, want %v", path, opts.Split, column, got, want)
	}
}

// readTexts returns the values of a text column.
func readTexts(t *testing.T, path string, opts storage.Options, column string) (texts []string) {
	t.Helper()
	table := storagetest.MustOpen(t, path, storagetest.QuietOptions(t, opts))
	b, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	for row := range table.Len() {
		texts = append(texts, string(b.Column(column).Row(row).Data))
	}
	return texts
}

// checkRefusedEverywhere checks that tables, streams and indexes refuse the dataset, and that verification reports it.
func checkRefusedEverywhere(t *testing.T, path string, opts storage.Options, want string) {
	t.Helper()
	for reader, read := range storagetest.RowCounters {
		opts, messages := storagetest.QuietOptions(t, opts), ""
		opts.Context, opts.Warn = t.Context(), func(message string) {
			if strings.HasPrefix(message, "bad: ") {
				messages += message
			}
		}
		if _, err := read(path, opts); !strings.Contains(fmt.Sprint(messages, err), want) {
			t.Errorf("%s of %s: got %q and the error %v, want %q", reader, path, messages, err, want)
		}
	}
	_, err := storage.WriteIndex(path, filepath.Join(t.TempDir(), "data.index"), storage.IndexOptions{Options: storagetest.QuietOptions(t, opts)})
	if !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("index of %s: got the error %v, want %q", path, err, want)
	}
}

var trainSplit = storage.Options{Split: "train"}

func TestTableDoesNotHideClips(t *testing.T) {
	const table = "clip,n\n0.wav,5\n1.wav,6\n2.wav,7\n"
	clips := storagetest.Tree{"sounds/bark/0.wav": "a", "sounds/bark/1.wav": "b", "sounds/rain/2.wav": "c"}
	for _, files := range []storagetest.Tree{
		clips.With("info/clips.csv", table),
		clips.With("info/clips.csv", table, "README.md", "# Sounds\n"),
		clips.With("speakers.jsonl", `{"n": 5}`+"\n"+`{"n": 6}`+"\n"+`{"n": 7}`+"\n"),
	} {
		dir := storagetest.InDirectory(t, files)
		checkRefusedEverywhere(t, dir, trainSplit, "would lack the audio files")
		message := classError(t, dir, storage.Options{}, "would lack the audio files")
		checkClasses(t, storagetest.Quoted(t, `open '(.*?)'`, message), storage.Options{}, classResult{3, "bark=0 rain=1", false})
		checkIntegers(t, dir, storage.Options{Split: "*"}, "n", 5, 6, 7)
	}
	described := storagetest.InDirectory(t, clips.With("metadata.csv", "file_name,n\nsounds/rain/2.wav,7\nsounds/bark/0.wav,5\n"))
	if got := readTexts(t, described, storage.Options{}, "audio"); !slices.Equal(got, []string{"c", "a"}) {
		t.Errorf("the metadata file gives the clips %q", got)
	}
	classError(t, storagetest.InDirectory(t, storagetest.Tree{"0.mp4": "a", "1.mp4": "b", "list.csv": table}), storage.Options{}, "would lack the video files")

	misnamed := storagetest.InDirectory(t, clips.With("metadata.csv", table))
	checkRefusedEverywhere(t, misnamed, storage.Options{}, "list the audio files in a file_name column")
	checkIntegers(t, misnamed+"/metadata.csv", storage.Options{}, "n", 5, 6, 7)
}

func TestTablesThatHideNoClips(t *testing.T) {
	clips := storagetest.Tree{"clips/a.mp3": "a", "clips/b.mp3": "b", "clips/c.mp3": "c"}
	const train, test = "path\tn\na.mp3\t5\nb.mp3\t6\n", "path\tn\nc.mp3\t7\n"
	speech := storagetest.InDirectory(t, clips.With("train.tsv", train, "test.tsv", test, "validated.tsv", train+"c.mp3\t7\n"))
	checkIntegers(t, speech, trainSplit, "n", 5, 6)
	checkIntegers(t, speech, storage.Options{Split: "test"}, "n", 7)
	checkIntegers(t, storagetest.InDirectory(t, clips.With("train.tsv", train)), trainSplit, "n", 5, 6)
	checkIntegers(t, storagetest.InDirectory(t, clips.With("scores.csv", "n\n1\n", "README.md", "# Listen\n")), storage.Options{}, "n", 1)
	checkIntegers(t, storagetest.InDirectory(t, storagetest.Tree{"scores.csv": "n\n1\n", "demo.mp4": "a"}), storage.Options{}, "n", 1)
	checkIntegers(t, storagetest.InDirectory(t, storagetest.Tree{"scores.csv": "n\n1\n", "demo/good.mp4": "a", "demo/bad.mp4": "b"}), storage.Options{}, "n", 1)
}

func TestFileNamedLikeASubmissionMayBeData(t *testing.T) {
	forum := storagetest.Tree{"forum_submission.csv": "n\n1\n", "notes.txt": "Scraped in May.\n", "backup.zip": zipOfTree(t, storagetest.Photos("a"))}
	checkIntegers(t, storagetest.InDirectory(t, forum), storage.Options{}, "n", 1)
	checkIntegers(t, storagetest.InDirectory(t, storagetest.Tree{"sample_submission.csv": "n\n1\n", "notes.txt": "Good luck.\n"}), storage.Options{}, "n", 1)
	checkClasses(t, storagetest.InDirectory(t, storagetest.Photos("a", "b").With("a/submission.jpg", storagetest.FakeJPEG(""))), storage.Options{}, classResult{5, "a=0 b=1", false})
}

func TestHeaderlessFilesOfDifferentWidths(t *testing.T) {
	for _, c := range []struct{ ext, features, targets string }{
		{".csv", "0.5,1.5,2.5\n3.5,4.5,5.5\n", "1\n0\n"},
		{".csv", "0.5,1.5\n3.5,4.5\n", "0\n1\n"},
		{".txt", " 5.0e-01 1.5e+00 2.5e+00\n 3.5e+00 4.5e+00 5.5e+00\n 1.5e+00 4.5e+00 0.5e+00\n", "5\n4\n4\n"},
	} {
		dir := storagetest.InDirectory(t, storagetest.Tree{"X_train" + c.ext: c.features, "y_train" + c.ext: c.targets, "X_test" + c.ext: "7" + c.features[1:]})
		checkRefusedEverywhere(t, dir, trainSplit, "they have no header")
		rows := strings.Count(c.features, "\n")
		checkClasses(t, dir+"/X_train"+c.ext, storage.Options{}, classResult{rows: rows})
		checkClasses(t, dir+"/{X,y}_train"+c.ext, storage.Options{}, classResult{rows: 2 * rows})
	}
	sensors := storagetest.Tree{"X_train.txt": "0.5 1.5\n2.5 3.5\n4.5 0.5\n", "y_train.txt": "5\n4\n4\n", "subject_train.txt": "1\n1\n3\n"}
	classError(t, storagetest.InDirectory(t, sensors), trainSplit, "they have no header")
	checkIntegers(t, storagetest.InDirectory(t, storagetest.Tree{"train.csv": "0.5,1.5,1\n3.5,4.5,0\n"}), trainSplit, "f2", 1, 0)
}

func TestFilesThatOnlySeemToHaveDifferentWidths(t *testing.T) {
	for _, files := range []storagetest.Tree{
		{"a.csv": "5,0.5,\n6,1.5,\n", "b.csv": "7,2.5,0.5\n"}, // the last column is empty in one file
		{"a.csv": "5,0.5,\n6,1.5,\n", "b.csv": "7,2.5\n"},     // one file ends its lines with a separator
		{"a.csv": "f0,f1\n5,0\n6,0\n", "b.csv": "f0,f1,f2\n7,0,0\n"},
		{"a.csv": "5,0.5\n6,1.5\n7,2.5\n", "b.csv": "\n"},
	} {
		checkIntegers(t, storagetest.InDirectory(t, files), storage.Options{Columns: []string{"f0"}}, "f0", 5, 6, 7)
	}
}

func TestPartWithoutHeaderIsNamed(t *testing.T) {
	for _, c := range []struct{ header, first, second string }{
		{"n,x\n", "5,0.5\n6,1.5\n", "7,0.5\n8,2.5\n"},
		{"n,x\n", "5,oak\n6,elm\n", "7,ash\n8,fir\n"},
	} {
		files := storagetest.Tree{"part1.csv": c.header + c.first, "part2.csv": c.second}
		message := classError(t, storagetest.InDirectory(t, files), storage.Options{}, "lacks the header")
		if !strings.Contains(message[:strings.Index(message, "lacks the header")], "part2.csv") {
			t.Errorf("the error does not name the part: %s", message)
		}
		checkIntegers(t, storagetest.InDirectory(t, files.With("part2.csv", c.header+c.second)), storage.Options{}, "n", 5, 6, 7, 8)
	}
	words := storagetest.Tree{"part1.csv": "tree,color\noak,brown\n", "part2.csv": "ash,gray\nfir,green\n"}
	classError(t, storagetest.InDirectory(t, words), storage.Options{}, "part2.csv seems to be a part that lacks the header")
	classError(t, storagetest.InDirectory(t, storagetest.Tree{"trees.csv": words["part1.csv"], "towns.csv": "town,river\nUlm,Danube\n"}), storage.Options{}, "to different tables")
}

func TestSplitColumnIsNotIgnored(t *testing.T) {
	type row struct {
		N     int64  `parquet:"n"`
		Split string `parquet:"split"`
	}
	pictures := storagetest.Tree{"a.jpg": storagetest.FakeJPEG("a"), "b.jpg": storagetest.FakeJPEG("b"), "train_station.jpg": storagetest.FakeJPEG("c")}
	described := pictures.With("metadata.csv", "file_name,n,split\na.jpg,5,train\nb.jpg,6,train\ntrain_station.jpg,7,val\n")
	for _, path := range []string{
		storagetest.InDirectory(t, storagetest.Tree{"a.csv": "n,split\n5,train\n6,train\n7,test\n"}) + "/a.csv",
		storagetest.InDirectory(t, storagetest.Tree{"a.jsonl": `{"n": 5, "split": "train", "x": 1}` + "\n" + `{"n": 6, "split": "train", "x": "a"}` + "\n" + `{"n": 7, "split": "dev"}`}),
		storagetest.InDirectory(t, storagetest.Tree{"0.parquet": storagetest.EncodeParquet(t, row{5, "train"}, row{6, "train"}), "1.parquet": storagetest.EncodeParquet(t, row{7, "holdout"})}),
		storagetest.InDirectory(t, described),
		inZip(t, described),
	} {
		opts := storage.Options{Split: "train", Columns: []string{"n"}}
		checkRefusedEverywhere(t, path, opts, "in the column split")
		classError(t, path, storage.Options{Split: "test"}, "omit Options.Split, and select the rows by that column")
		opts = storage.Options{Columns: []string{"n", "split"}}
		checkIntegers(t, path, opts, "n", 5, 6, 7)
		if splits := readTexts(t, path, opts, "split"); splits[0] != "train" || splits[1] != "train" || splits[2] == "train" {
			t.Errorf("%s: the column split is %q", path, splits)
		}
	}
	sorted := "n,Split\n" + strings.Repeat("1,TRAIN\n", 300_000) + "2.5,TEST\n"
	classError(t, storagetest.InDirectory(t, storagetest.Tree{"a.csv": sorted}), trainSplit, `"TEST" in the column split`)
}

func TestHarmlessSplitColumns(t *testing.T) {
	const resplit = "n,split\n5,train\n6,test\n"
	const card = "---\nconfigs:\n- config_name: default\n  data_files:\n  - split: train\n    path: a.csv\n---\n"
	for _, files := range []storagetest.Tree{
		{"a.csv": "n,split\n5,train\n6,\n"},
		{"a.csv": "n,split\n5,left\n6,latest\n"},
		{"a.csv": "n,split\n5,0\n6,1\n"},
		{"train.csv": resplit},
		{"train/a.csv": resplit, "test/a.csv": "n,split\n7,train\n"},
		{"a.csv": resplit, "README.md": card},
	} {
		checkIntegers(t, storagetest.InDirectory(t, files), storage.Options{Split: "train", Columns: []string{"n"}}, "n", 5, 6)
	}
}

func TestListedSamplesCanBeSelectedByName(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Photos("cat", "dog").With("train.txt", "cat/0.jpg\ndog/1.jpg\n", "test.txt", "cat/1.jpg\ndog/0.jpg\n"))
	classError(t, dir, trainSplit, `set Options.Split to "all", include file_name in Options.Columns`)
	opts := storage.Options{Split: "all", Columns: []string{"image", "label", "file_name"}}
	checkIntegers(t, dir, opts, "label", 0, 0, 1, 1)
	if names := readTexts(t, dir, opts, "file_name"); !slices.Equal(names, []string{"cat/0.jpg", "cat/1.jpg", "dog/0.jpg", "dog/1.jpg"}) {
		t.Errorf("the files are %q", names)
	}
}

func TestSplitKeepsSharedMetadata(t *testing.T) {
	flat := storagetest.Tree{"Train_0.jpg": storagetest.FakeJPEG("0"), "Train_1.jpg": storagetest.FakeJPEG("1"), "Test_0.jpg": storagetest.FakeJPEG("2"), "Test_1.jpg": storagetest.FakeJPEG("3")}
	const table = "file_name,n\ntrain/1.jpg,5\ntest/0.jpg,6\n./train/0.jpg,7\ntest\\1.jpg,8\n"
	nested := storagetest.Photos("train", "test").With("metadata.csv", table)
	for _, path := range []string{
		storagetest.InDirectory(t, nested),
		inZip(t, nested),
		storagetest.InDirectory(t, nested.Renamed(func(name string) string { return "release/" + name })),
		storagetest.InDirectory(t, flat.With("metadata.csv", "file_name,n\nTrain_1.jpg,5\nTest_0.jpg,6\nTrain_0.jpg,7\nTest_1.jpg,8\n")),
	} {
		checkIntegers(t, path, trainSplit, "n", 5, 7)
		checkIntegers(t, path, storage.Options{Split: "test"}, "n", 6, 8)
		checkIntegers(t, path, storage.Options{Split: "all"}, "n", 5, 6, 7, 8)
		storagetest.CheckWarning(t, path, trainSplit, 2, "")
		checkClasses(t, path, trainSplit, classResult{rows: 2, isCorrected: true})
		if message := classError(t, path, storage.Options{}, "has the splits"); strings.Contains(message, "such as") {
			t.Errorf("the error suggests a path, which would lose the metadata: %s", message)
		}
	}
	storagetest.CheckFolders(t, map[string]storagetest.FolderCase{"every reader": {Files: nested, Opts: trainSplit, Rows: 2}})

	incomplete := storagetest.InDirectory(t, nested.With("metadata.csv", table+"train/2.jpg,9\ntest/2.jpg,9\n"))
	classError(t, incomplete, trainSplit, `cannot find image "train/2.jpg"`)
	checkIntegers(t, incomplete, storage.Options{Split: "train", SkipBad: 1}, "n", 5, 7)

	const masked = "file_name,mask_file_name\ntrain/0.jpg,masks/0.jpg\ntest/0.jpg,masks/1.jpg\n"
	dir := storagetest.InDirectory(t, storagetest.Photos("train", "test", "masks").With("metadata.csv", masked))
	if got := readTexts(t, dir, storage.Options{Split: "test"}, "mask"); !slices.Equal(got, []string{storagetest.FakeJPEG("masks1")}) {
		t.Errorf("the masks of the test split are %q", got)
	}
}

func TestMetadataOfOtherSplitsIsNotUsed(t *testing.T) {
	pets := storagetest.Photos("train/cat", "train/dog", "test/dog")
	dir := storagetest.InDirectory(t, pets.With("metadata.csv", "file_name,n\ntrain/dog/0.jpg,5\n"))
	checkIntegers(t, dir, trainSplit, "n", 5)
	checkClasses(t, dir, storage.Options{Split: "test"}, classResult{2, "dog=1", false})
	checkClasses(t, storagetest.InDirectory(t, pets.With("metadata.csv", "breed,n\npug,5\n")), trainSplit, classResult{4, "cat=0 dog=1", false})
}

func TestPathsOutsideTheMetadataDirectory(t *testing.T) {
	root := storagetest.InDirectory(t, storagetest.Photos("input"))
	for i, prefix := range []string{filepath.ToSlash(root) + "/input/", "../input/", `..\input\`} {
		work := fmt.Sprint("work", i)
		storagetest.WriteFiles(t, root, storagetest.Tree{work + "/metadata.csv": "file_name,n\n" + prefix + "1.jpg,5\n"})
		dir := filepath.Join(root, work)
		checkRefusedEverywhere(t, dir, storage.Options{}, "paths in file_name must not be absolute")
		if got := readTexts(t, dir+"/metadata.csv", storage.Options{}, "file_name"); got[0] != prefix+"1.jpg" {
			t.Errorf("the metadata file itself gives %q", got)
		}
		storagetest.WriteFiles(t, dir, storagetest.Tree{"cover.jpg": storagetest.FakeJPEG("")})
		classError(t, dir, storage.Options{}, "paths in file_name must not be absolute")
	}
	checkIntegers(t, storagetest.InDirectory(t, storagetest.Tree{"metadata.csv": "file_name,n\n/src/main.go,5\n"}), storage.Options{}, "n", 5)

	linked := storagetest.InDirectory(t, storagetest.Tree{"metadata.csv": "file_name,n\nimages/1.jpg,5\n"})
	if err := os.Symlink(filepath.Join(root, "input"), filepath.Join(linked, "images")); err != nil {
		t.Skip(err)
	}
	if got := readTexts(t, linked, storage.Options{}, "image"); !slices.Equal(got, []string{storagetest.FakeJPEG("input1")}) {
		t.Errorf("the link gives the images %q", got)
	}
}

func TestAdviceForImageWithoutMask(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Photos("images", "masks").With("metadata.csv", "file_name,mask_file_name\nimages/0.jpg,masks/0.jpg\nimages/1.jpg,\n"))
	storagetest.CheckRefused(t, dir, storagetest.QuietOptions(t, storage.Options{}), "remove these rows from the metadata file, or handle the missing images in a transform")
}
