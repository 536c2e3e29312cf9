package media_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// This file tests the layouts in which public datasets are downloaded, and the advice that their errors give.

func TestPatternHasTheClassesOfItsDirectory(t *testing.T) {
	boxed := storagetest.Photos("train/ant/images", "train/bee/images", "val/bee/images")
	nested := storagetest.Photos("cat", "dog", "dog/puppies")
	shifts := storagetest.Photos("cat/day", "cat/night", "dog/day", "fox/day")
	for _, c := range []struct {
		files       storagetest.Tree
		path, split string
		want        classResult
	}{
		{boxed, "train/*/*/*.jpg", "", classResult{4, "ant=0 bee=1", true}},
		{boxed, "train/**/*.jpg", "*", classResult{4, "ant=0 bee=1", true}},
		{boxed, "val/*/*/*.jpg", "", classResult{2, "bee=1", true}},
		{boxed, "**/*.jpg", "all", classResult{6, "ant=0 bee=1", true}},
		{nested, "**/*.jpg", "", classResult{6, "cat=0 dog=1", true}},
		{nested, "*", "", classResult{6, "cat=0 dog=1", true}},
		{nested, "*/*.jpg", "", classResult{4, "cat=0 dog=1", false}},
		{nested, "dog/*.jpg", "", classResult{2, "", false}},
		{shifts, "{cat,dog}", "", classResult{6, "cat=0 dog=1", true}},
		{shifts, "{cat,dog}", "*", classResult{6, "cat=0 dog=1", true}},
		{storagetest.Photos("release/photos/oak", "release/photos/yew"), "**/*.jpg", "", classResult{4, "oak=0 yew=1", false}},
		{storagetest.Photos("a/train/cat", "b/train/dog"), "*/train", "*", classResult{4, "cat=0 dog=1", false}},
		{storagetest.Photos("train/ant/images", "train/bee/images", "val/images"), "val/*/*.jpg", "", classResult{2, "", false}},
		{storagetest.Photos("val"), "**/*.jpg", "", classResult{2, "", false}},
	} {
		checkClasses(t, storagetest.InDirectory(t, c.files)+"/"+c.path, storage.Options{Split: c.split}, c.want)
	}
}

// The manual recommends symbolic links for classes that lie below other directories.
func TestLinksSelectInnerClasses(t *testing.T) {
	dir, links := storagetest.InDirectory(t, storagetest.Photos("a/abbey", "a/alley", "b/bar")), t.TempDir()
	classes, _ := filepath.Glob(dir + "/*/*")
	for _, class := range classes {
		if err := os.Symlink(class, filepath.Join(links, filepath.Base(class))); err != nil {
			t.Skip(err)
		}
	}
	checkClasses(t, links, storage.Options{}, classResult{6, "abbey=0 alley=1 bar=2", false})
}

func TestPatternWarnsIfItsClassesShareSubdirectories(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Photos("art/dog", "art/horse", "sketch/dog", "sketch/horse"))
	for path, want := range map[string]int{"{art,sketch}": 1, "": 0, "art/*": 0} {
		var warnings []string
		storagetest.MustOpen(t, dir+"/"+path, storage.Options{Cache: t.TempDir(), Warn: func(message string) { warnings = append(warnings, message) }})
		if len(warnings) != want || want > 0 && !strings.Contains(warnings[0], "concatenate the datasets") {
			t.Errorf("%q: got the warnings %q, want %d", path, warnings, want)
		}
	}
}

func TestListOfDatasetsKeepsTheirClasses(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Photos("here/cat", "here/dog", "there/owl", "there/cat", "n1/images", "n2/images"))
	t.Chdir(dir + "/here")
	for list, want := range map[string]classResult{
		"{@/here,@/there}":     {8, "cat=0 dog=1 owl=2", false},
		"{@/here/*,@/there/*}": {8, "cat=0 dog=1 owl=2", false},
		"{cat,../there/owl}":   {4, "cat=0 owl=1", false},
		"{.,@/there}":          {8, "cat=0 dog=1 owl=2", false},
		"{@/n1,@/n2}":          {4, "n1=0 n2=1", true},
		"{@/here,@/n1}":        {6, "here=0 n1=1", true},
	} {
		checkClasses(t, strings.ReplaceAll(list, "@", filepath.ToSlash(dir)), storage.Options{}, want)
	}
}

func TestListsOfPathsFindTheirClasses(t *testing.T) {
	const days = "cat/day cat/night dog/day dog/night"
	for i, c := range []struct {
		dirs, workingDir, list string
		want                   classResult
	}{
		{"disk1/cat disk2/dog", ".", "{@/disk1/cat,@/disk2/dog}", classResult{4, "cat=0 dog=1", false}},
		{"a/cat a/dog b/cat", ".", "{a/cat,a/dog,b/cat}", classResult{6, "cat=0 dog=1", false}},
		{"a/cat a/dog more/b/cat", ".", "{a,more/b}", classResult{6, "cat=0 dog=1", false}},
		{"a/photos/cat a/photos/dog b/photos/cat b/photos/dog", ".", "{a,b}", classResult{8, "cat=0 dog=1", true}},
		{"a/cat a/dog b/cat b/dog", "a", "{.,../b}", classResult{8, "cat=0 dog=1", false}},
		{"cat dog", "cat", "{.,../dog}", classResult{4, "cat=0 dog=1", false}},
		{"cat/images dog/images", ".", "{cat/images,dog/images}", classResult{4, "cat=0 dog=1", true}},
		{"a/cat b/cat", ".", "{a/cat,b/cat}", classResult{4, "cat=0", false}},
		{"a/0 b/1", ".", "{a/0,b/1}", classResult{4, "0=0 1=1", false}},
		{"a/cat/images a/dog/images b/cat/images", ".", "{a/cat,a/dog,b/cat}", classResult{6, "cat=0 dog=1", true}},
		{"a/cat a/dog b/cat", ".", "{a,b}", classResult{6, "cat=0 dog=1", false}},
		{"a/cat a/dog b/cat", ".", "{a,b/cat/0.jpg}", classResult{5, "cat=0 dog=1", true}},
		{"a/cat a/dog b/owl", ".", "{a,b/owl}", classResult{6, "cat=0 dog=1 owl=2", true}},
		{"a/cat b/dog", "a", "{cat/0.jpg,../b/dog/0.jpg}", classResult{2, "cat=0 dog=1", false}},
		{"a/photos/cat a/photos/dog more/b/cat", ".", "{a,more/b}", classResult{6, "cat=0 dog=1", true}},
		{"train/f0/ant train/f0/cat train/f1/cat train/f1/dog val/f0/cat val/f1/dog", "val", "{f0,f1}", classResult{4, "cat=1 dog=2", false}},
		{"train/cat train/dog train/dog/puppies val/cat val/dog", "val", "{cat,dog}", classResult{4, "cat=0 dog=1", false}},
		{days, ".", "{cat,dog}/*/{0.jpg,1.jpg}", classResult{8, "cat=0 dog=1", true}},
		{days, ".", "{cat,dog}/{day,night}", classResult{8, "cat=0 dog=1", true}},
		{days, ".", "{cat/day/0.jpg,dog/night/0.jpg,dog/day/0.jpg}", classResult{3, "cat=0 dog=1", true}},
		{"train/f0/ant train/f0/cat train/f1/cat train/f1/dog val/f0/cat val/f0/dog val/f1/cat val/f1/dog", "val", "{f0,f1}",
			classResult{8, "cat=1 dog=2", false}},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			dir := storagetest.InDirectory(t, storagetest.Photos(strings.Fields(c.dirs)...))
			t.Chdir(filepath.Join(dir, c.workingDir))
			checkClasses(t, strings.ReplaceAll(c.list, "@", filepath.ToSlash(dir)), storage.Options{}, c.want)
		})
	}
}

// A shell expands val/* to a list. If val lacks a class, the list alone would number the other classes differently
// than the training split does.
func TestListOfAllHeldOutClassesNeverHasOtherLabels(t *testing.T) {
	const advice = "to use the same class numbers in all splits, open "
	dir := storagetest.InDirectory(t, storagetest.Photos("train/ant", "train/cat", "train/dog", "train/owl",
		"val/cat", "val/dog", "test/ant", "test/cat", "valid/cat", "valid/dog", "valid/owl"))
	for workingDir, lists := range map[string][]string{
		".":   {"{val/cat,val/dog}", "{val/cat/,val/dog/}", "val/{cat,dog}", "{val/cat/0.jpg,val/dog/1.jpg}"},
		"val": {"{cat,dog}"},
	} {
		t.Chdir(filepath.Join(dir, workingDir))
		for _, list := range lists {
			classError(t, list, storage.Options{}, advice)
		}
	}
	t.Chdir(dir)
	for _, c := range []struct {
		path, split, want string
	}{
		{"val/", "", "cat=1 dog=2"},
		{"{val/cat,val/dog}", "*", "cat=0 dog=1"},
		{"{valid/cat,valid/dog}", "", "cat=0 dog=1"}, // a choice among the classes
		{"{test/ant,test/cat}", "", "ant=0 cat=1"},   // both meanings agree
	} {
		checkClasses(t, c.path, storage.Options{Split: c.split}, classResult{4, c.want, false})
	}
	checkClasses(t, "{val/cat,val/dog}", storage.Options{Columns: []string{"image"}}, classResult{4, "", false})
	if err := os.Symlink("absent.jpg", "val/cat/broken.jpg"); err == nil {
		classError(t, "{val/cat,val/dog}", storage.Options{SkipBad: 1}, advice)
	}
	if os.Geteuid() > 0 && os.Mkdir("test/private", 0) == nil { // a directory that the list omits need not be readable
		checkClasses(t, "{test/ant,test/cat}", storage.Options{}, classResult{4, "ant=0 cat=1", false})
	}
}

func TestSplitsOfListedDatasetsAreNoClasses(t *testing.T) {
	t.Chdir(storagetest.InDirectory(t, storagetest.Photos("a/train/cat", "a/train/dog", "a/val/cat", "b/train/cat", "b/val/dog")))
	checkClasses(t, "{a,b}", storage.Options{Split: "all"}, classResult{10, "cat=0 dog=1", true})
}

func TestOnlyAnAmbiguousListOfPathsWarns(t *testing.T) {
	t.Chdir(storagetest.InDirectory(t, storagetest.Photos("a/cat", "a/dog", "b/cat", "b/dog", "more/c/cat", "more/c/dog")))
	for list, want := range map[string]int{"{a,b}": 1, "{a,a}": 0, "{a,more/c}": 0, "{a/cat,b/dog}": 0} {
		var warnings []string
		storagetest.MustOpen(t, list, storage.Options{Cache: t.TempDir(), Warn: func(message string) { warnings = append(warnings, message) }})
		if len(warnings) != want || want > 0 && !strings.Contains(warnings[0], "read as several datasets") {
			t.Errorf("%s: got the warnings %q, want %d", list, warnings, want)
		}
	}
}

func TestCorrectionsInsideZipArchivesApplyToLaterStates(t *testing.T) {
	for split, files := range map[string]storagetest.Tree{
		"val": storagetest.Photos("train/ant", "train/bee", "val/images"),
		"":    storagetest.Photos("cat", "dog").With("preview.jpg", storagetest.FakeJPEG("preview")),
	} {
		corrections := storagetest.MustOpen(t, inZip(t, files), storage.Options{Cache: t.TempDir(), Split: split, Warn: func(string) {}}).Traits().Corrections
		if len(correction.Affecting(correction.V13, corrections)) != 1 {
			t.Errorf("split %q: got the corrections %q", split, corrections)
		}
	}
}

func TestWrapperOfAHeldOutSplitIsNoClass(t *testing.T) {
	for wrapper, split := range map[string]string{"val/images": "val", "test/test": "test", "seg_test/seg_test": "seg_test"} {
		training := strings.NewReplacer("val", "train", "test", "train").Replace(split)
		dir := storagetest.InDirectory(t, storagetest.Photos(training+"/ant", training+"/bee", wrapper))
		checkClasses(t, dir, storage.Options{Split: strings.TrimPrefix(split, "seg_")}, classResult{2, "", true})
		checkClasses(t, dir+"/"+split, storage.Options{}, classResult{2, "", split == "val"})
		checkClasses(t, dir, storage.Options{Split: "train"}, classResult{4, "ant=0 bee=1", false})
	}
	checkClasses(t, storagetest.InDirectory(t, storagetest.Photos("train/text", "test/photo")), storage.Options{Split: "test"}, classResult{2, "photo=1", false})
	checkClasses(t, storagetest.InDirectory(t, storagetest.Photos("train/good", "test/cracked")), storage.Options{Split: "test"}, classResult{2, "cracked=1", false})
	checkClasses(t, storagetest.InDirectory(t, storagetest.Photos("train/images", "val/images")), storage.Options{Split: "val"}, classResult{2, "images=0", false})
}

func TestStrayImageBesideClassesIsSkipped(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Photos("cat", "dog").With("preview.jpg", storagetest.FakeJPEG("preview")))
	checkClasses(t, dir, storage.Options{}, classResult{4, "cat=0 dog=1", true})
	checkClasses(t, dir+"/**/*.jpg", storage.Options{}, classResult{4, "cat=0 dog=1", true})
	var warnings []string
	storagetest.MustOpen(t, dir, storage.Options{Cache: t.TempDir(), Warn: func(message string) { warnings = append(warnings, message) }})
	if len(warnings) != 1 || !strings.Contains(warnings[0], "preview.jpg") {
		t.Errorf("got the warnings %q, want one about preview.jpg", warnings)
	}
	if table := storagetest.MustOpen(t, dir, storage.Options{Cache: t.TempDir(), Split: "*", Nulls: true}); table.Len() != 5 {
		t.Errorf(`the split "*" has %d rows, want 5`, table.Len())
	}
}

func TestSamplesWithoutAClassAreRefused(t *testing.T) {
	const fruits = "Training/apple/0.png Training/pear/0.png Test/pear/0.png test-several_fruits/0.png"
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: fruits, Split: "test", Err: "in no class directory", Rows: "2:pear1"},
		{Files: fruits, Split: "train", Rows: "0:apple0 1:pear1"},
		{Files: fruits + " Test/pear/1.png Test/pear/2.png Test/apple/0.png Test/apple/1.png", Split: "test", Err: "in no class directory"},
		{Files: "extra/0.png 0.png 1.png 2.png 3.png 4.png", Err: `\); to read all samples without labels`},
		{Files: "cat/0.png dog/0.png 0.png 1.png 2.png 3.png", Err: "4 samples are in no class directory", Rows: "0:cat0 1:dog1"},
	})
	loose := storagetest.Photos("thumbnails").With("a.jpg", storagetest.FakeJPEG("a"), "b.jpg", storagetest.FakeJPEG("b"), "c.jpg", storagetest.FakeJPEG("c"))
	checkClasses(t, storagetest.InDirectory(t, loose), storage.Options{Columns: []string{"image"}}, classResult{rows: 5})
}

func TestMasksBesideTheirImagesAreRefused(t *testing.T) {
	for _, layout := range [][2]string{
		{"benign/benign (%d).jpg", "benign/benign (%d)_mask.jpg"},
		{"%d_sat.jpg", "%d_mask.jpg"},
		{"scans/image_%d.jpg", "scans/mask_%d.jpg"},
		{"train2017/%d.jpg", "annotations/panoptic_train2017/%d.jpg"},
	} {
		files, metadata := storagetest.Tree{}, "file_name,mask_file_name\n"
		for i := range 3 {
			image, mask := fmt.Sprintf(layout[0], i), fmt.Sprintf(layout[1], i)
			files[image], files[mask], metadata = storagetest.FakeJPEG(image), storagetest.FakeJPEG(mask), metadata+image+","+mask+"\n"
		}
		classError(t, storagetest.InDirectory(t, files), storage.Options{Split: "train"}, "add a metadata.csv with the columns file_name and mask_file_name")
		checkClasses(t, storagetest.InDirectory(t, files.With("metadata.csv", metadata)), storage.Options{}, classResult{rows: 3})
	}
	for _, names := range []string{
		"with_mask/with_mask_1 without_mask/without_mask_1", "mask/mask_1 face/1", "people/ann_mask people/ann_nomask",
		"a/1 a/2 a/3 a/4 a/5 a/5_mask",
	} {
		files := storagetest.Tree{}
		for name := range strings.FieldsSeq(names) {
			files[name+".jpg"] = storagetest.FakeJPEG(name)
		}
		if got, err := openClasses(t, storagetest.InDirectory(t, files), storage.Options{}); got.rows != len(files) {
			t.Errorf("%s: got %d rows and %v", names, got.rows, err)
		}
	}
}

func TestStrayKeywordsDoNotDiscardMostFiles(t *testing.T) {
	const articles = "ant.csv bee.csv cat.csv dog.csv eel.csv fox.csv "
	storagetest.CheckHeldOutCases(t, []storagetest.HeldOutCase{
		{Files: articles + "strength_training.csv blood_test.csv", Split: "train", Err: `\(7 of the 8 files\)`, Rows: "0 1 2 3 4 5 6"},
		{Files: articles + "strength_training.csv zinc_test.csv", Err: "suggest the splits", Rows: "0 1 2 3 4 5 6"},
		{Files: articles + "train.csv", Split: "train", Err: "only 1 of the 7 files", Rows: "0 1 2 3 4 5 6"},
		{Files: articles + "train.csv", Err: "only 1 of the 7 files", Rows: "0 1 2 3 4 5 6"},
		{Files: articles + "loans_train.csv loans_test.csv", Split: "train", Rows: "6"},
		{Files: "reviews.csv val.csv test.csv", Split: "train", Err: "belong to no split", Rows: "0"},
		{Files: "reviews.csv val.csv test.csv", Err: "has the splits", Rows: "2"},
		{Files: "train/0.csv holdback/" + strings.Join(strings.Fields(articles), " holdback/"), Split: "train", Err: "only 1 of the 7", Rows: "0"},
		{Files: "cat/0.png te,t/0.png test/0.png", Err: "move them into a directory"}, // the pattern te?t would select test too
		{Files: "train/a/0.png unlabeled/0.png unlabeled/1.png", Split: "train", Rows: "0:a0"},
	})
}

func TestLargeTrainingFileBesideBenchmarksOpens(t *testing.T) {
	files := storagetest.Tree{"train.csv": "n\n" + strings.Repeat("1\n", 50)}
	for i, name := range strings.Fields("algebra geometry logic olympiad") {
		files[name+".csv"] = fmt.Sprint("n\n", i, "\n")
	}
	checkClasses(t, storagetest.InDirectory(t, files), storage.Options{Split: "train"}, classResult{rows: 50})
}

func TestNumbersInTextFilesRemainText(t *testing.T) {
	table := storagetest.MustOpen(t, storagetest.InDirectory(t, storagetest.Tree{"a.txt": "1\n2\n", "b.txt": "3\n"}), storage.Options{Cache: t.TempDir()})
	if name := table.Columns()[0].Name; name != "text" {
		t.Errorf("the column is %q, want text", name)
	}
}

func TestSplitColumnIsFoundInALaterFile(t *testing.T) {
	files := storagetest.Tree{"a.csv": "n,m,k\n1,1,1\n", "b.csv": "n,m,k,split\n2,2,2,test\n"}
	classError(t, storagetest.InDirectory(t, files), storage.Options{Split: "train"}, "in the column split")
}

func TestSplitThatSharedMetadataOmitsIsNotLost(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Photos("train", "test").With("metadata.csv", "file_name,n\ntrain/0.jpg,0\ntrain/1.jpg,1\n"))
	classError(t, dir, storage.Options{Split: "all"}, "open each split separately")
	checkClasses(t, dir, storage.Options{Split: "train"}, classResult{2, "", true})
	checkClasses(t, dir, storage.Options{Split: "test"}, classResult{rows: 2})
}

func TestAdviceForMixedFormatsKeepsTheMetadata(t *testing.T) {
	files := storagetest.Photos("a", "b").With("patients.csv", "id,age\n1,2\n", "metadata.csv", "file_name,n\na/0.jpg,0\na/1.jpg,0\nb/0.jpg,1\n")
	message := classError(t, storagetest.InDirectory(t, files), storage.Options{}, "(5 of the 6 files)")
	checkClasses(t, storagetest.Quoted(t, `such as '(.*?)'`, message), storage.Options{}, classResult{rows: 3})
}

func TestAdviceForMixedFormatsSelectsTheData(t *testing.T) {
	files := storagetest.Photos("cat", "dog").With("dog/2.png", storagetest.FakeJPEG("png"), "cat/boxes.csv", "name,x\n0.jpg,1\n")
	message := classError(t, storagetest.InDirectory(t, files), storage.Options{}, "(5 of the 6 files), or else")
	checkClasses(t, storagetest.Quoted(t, `such as '(.*?)'`, message), storage.Options{}, classResult{5, "cat=0 dog=1", false})
}

// randomClasses returns photos in a few classes, some of which have subdirectories.
func randomClasses(r *rand.Rand) (files storagetest.Tree, classes []string) {
	files = storagetest.Tree{}
	for _, i := range r.Perm(6)[:2+r.IntN(3)] {
		class := []string{"ant", "bee", "cat", "dog", "eel", "fox"}[i]
		classes = append(classes, class)
		for range 1 + r.IntN(2) {
			maps.Copy(files, storagetest.Photos(class+[]string{"", "/images", "/day", "/day/left"}[r.IntN(4)]))
		}
	}
	slices.Sort(classes)
	return files, classes
}

func TestRandomTreesHaveTheSameLabelsHoweverTheyAreOpened(t *testing.T) {
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 0))
		files, classes := randomClasses(r)
		wrapper := []string{"", "release/", "train/", "val/photos/"}[r.IntN(4)]
		dir := storagetest.InDirectory(t, files.Renamed(func(name string) string { return wrapper + name }))
		var labels []string
		for label, class := range classes {
			labels = append(labels, fmt.Sprint(class, "=", label))
		}
		for _, path := range []string{"", "**/*.jpg", wrapper + "{" + strings.Join(classes, ",") + "}"} {
			got, err := openClasses(t, dir+"/"+path, storage.Options{})
			if got.rows != len(files) || got.labels != strings.Join(labels, " ") {
				t.Errorf("seed %d, path %q: got %+v and %v for %q", seed, path, got, err, slices.Sorted(maps.Keys(files)))
			}
		}
	}
}

// If a tree is refused, the first advice must lead to exactly its training photos.
func TestFirstAdviceForRandomTreesGivesTheTrainingRows(t *testing.T) {
	refused := 0
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 1))
		training, classes := randomClasses(r)
		if r.IntN(2) == 0 {
			training[classes[0]+"/train.jpg"] = storagetest.FakeJPEG("train")
		}
		heldOut := [][]string{{"test"}, {"val/" + classes[1]}, {"holdout"}, {"test", "val"}}[r.IntN(4)]
		files := storagetest.Photos(heldOut...)
		maps.Copy(files, training)
		path, opts := storagetest.InDirectory(t, files), storage.Options{Split: []string{"", "train"}[r.IntN(2)]}
		got, err := openClasses(t, path, opts)
		if err != nil {
			refused++
			advice := storagetest.SuggestedPath().FindStringSubmatch(err.Error())
			if advice == nil {
				t.Fatalf("seed %d: the error suggests no path: %v", seed, err)
			}
			if advice[2] != "" {
				opts.Split = "*"
			}
			got, err = openClasses(t, advice[1], opts)
		}
		if got.rows != len(training) || strings.Count(got.labels, "=") != len(classes) {
			t.Errorf("seed %d: got %+v and %v for %q with the split %q", seed, got, err, slices.Sorted(maps.Keys(files)), opts.Split)
		}
	}
	if refused < 10 {
		t.Errorf("only %d trees were refused", refused)
	}
}
