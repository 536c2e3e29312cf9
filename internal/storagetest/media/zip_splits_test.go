package media_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func TestHeldOutZipsInBracesHaveTrainingLabels(t *testing.T) {
	files := storagetest.Tree{"train.zip": zipOf(t, "ant/0.jpg bee/0.jpg cat/0.jpg"), "test.zip": zipOf(t, "ant/1.jpg cat/1.jpg"), "val.zip": zipOf(t, "cat/2.jpg")}
	const want = "ant/1.jpg=0 cat/1.jpg=2 cat/2.jpg=2"
	if got, isCorrected, err := openPhotos(t, storagetest.WriteFiles(t, t.TempDir(), files)+"/{val,test}.zip", "", t.TempDir()); got != want || !isCorrected || err != nil {
		t.Errorf("got %q, corrected: %v, %v; want %q and a correction", got, isCorrected, err, want)
	}
}

func TestKeywordInNameOfZipWrapperIsNoSplit(t *testing.T) {
	path := storagetest.WriteFiles(t, t.TempDir(), storagetest.Tree{"a.zip": zipOf(t, "dev_photos/cat/0.jpg dev_photos/dog/0.jpg")}) + "/a.zip"
	const want = "dev_photos/cat/0.jpg=0 dev_photos/dog/0.jpg=1"
	for _, split := range []string{"", "train", "dev"} {
		if got, isCorrected, err := openPhotos(t, path, split, t.TempDir()); got != want || isCorrected || err != nil {
			t.Errorf("split %q: got %q, corrected: %v, %v; want %q", split, got, isCorrected, err, want)
		}
	}
}

func TestWrappedZipIsRefusedIfRowsMayBeWrong(t *testing.T) {
	for entries, want := range map[string]string{
		"test_images/cat/0.jpg test_images/dog/0.jpg":                     `no split "train"`,
		"dev_photos/cat/0.jpg dev_photos/dog/0.jpg dev_photos/test/0.jpg": "seems to be a split",
		"photos/bus/0.jpg photos/cat/0.jpg photos/train/more/0.jpg":       "may not denote a split.*unpack the archive",
	} {
		path := storagetest.WriteFiles(t, t.TempDir(), storagetest.Tree{"a.zip": zipOf(t, entries)}) + "/a.zip"
		if _, _, err := openPhotos(t, path, "train", t.TempDir()); !regexp.MustCompile(want).MatchString(fmt.Sprint(err)) {
			t.Errorf("%s: got the error %v, want %q", entries, err, want)
		}
	}
}

// The search over the members of large archives is cached, until they or the archives of the other splits change.
func TestWarmZipHasSameRowsAndMessages(t *testing.T) {
	dir, cache := t.TempDir(), t.TempDir()
	large := "cat/1.jpg fox/1.jpg boxes.xml"
	for i := range 2000 {
		large += fmt.Sprintf(" .hidden/%060d", i)
	}
	storagetest.WriteFiles(t, dir, storagetest.Tree{"test.zip": zipOf(t, large)})
	open := func(cache string) string {
		var messages []string
		record := func(message string) { messages = append(messages, message) }
		table := storagetest.MustOpen(t, dir+"/test.zip", storage.Options{Cache: cache, Warn: record, Unread: record})
		return fmt.Sprint(describePhotos(t, table), "; ", table.Traits().Corrections, messages)
	}
	for _, step := range []struct{ name, entries, want string }{
		{"other.zip", "ant/0.jpg", "cat/1.jpg=0 fox/1.jpg=1;"},
		{"train.zip", "ant/0.jpg cat/0.jpg", "cat/1.jpg=1 fox/1.jpg=2;"},
		{"train.zip", "cat/0.jpg dog/0.jpg", "cat/1.jpg=0 fox/1.jpg=2;"},
		{"val.zip", "cat/0.jpg elk/0.jpg", "cat/1.jpg=0 fox/1.jpg=3;"},
	} {
		storagetest.WriteFiles(t, dir, storagetest.Tree{step.name: zipOf(t, step.entries)})
		cold := open(t.TempDir())
		for range 3 {
			if warm := open(cache); warm != cold || !strings.HasPrefix(warm, step.want) {
				t.Fatalf("after writing %s: got %q, and %q with an empty cache; want %q", step.name, warm, cold, step.want)
			}
		}
	}
}
