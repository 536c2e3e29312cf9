package compat

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/write/upload"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards"
)

// An upload that an earlier release completed is readable. An upload that it left unfinished resumes after the last
// recorded shard, and produces the same dataset.
func TestOldUploadsCanBeReadAndResumed(t *testing.T) {
	forReleasesSince(t, third, testOldUploadsCanBeReadAndResumed)
}

func testOldUploadsCanBeReadAndResumed(t *testing.T, r release) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	bucket := &testserver.Bucket{}
	testserver.StartS3(t, bucket)
	url := "s3://" + bucket.Name
	if r.isRecording() {
		uploadPart(t, url+"/finished", 0, shardsPerPart)
		uploadPart(t, url+"/finished", 1, shardsPerPart)
		uploadPart(t, url+"/unfinished", 0, shardsPerPart)
		uploadPart(t, url+"/unfinished", 1, 1)
		saveBucket(t, bucket, r.path("uploads"))
	}
	fillBucket(t, bucket, r.path("uploads"))
	r.checkFixture(t, "uploads.txt", describeTable(t, url+"/finished"))

	if _, err := shards.Open(url+"/unfinished", shards.Options{}); err == nil {
		t.Error("the unfinished upload opens")
	}
	if added := uploadPart(t, url+"/unfinished", 1, shardsPerPart); added != shardsPerPart-1 {
		t.Errorf("the resumed part has added %d shards, want %d", added, shardsPerPart-1)
	}
	if got, want := describeTable(t, url+"/unfinished"), describeTable(t, url+"/finished"); !slices.Equal(got, want) {
		t.Errorf("the resumed upload has %q, want %q", got, want)
	}
	for _, key := range bucket.Keys() {
		if strings.Contains(key, "/.upload/") {
			t.Errorf("%s is left", key)
		}
	}
}

const shardsPerPart = 2

// uploadPart starts or resumes one part of a two-part upload, and adds shards until the part contains count shards.
// If both parts are then complete, it finalizes the upload. It returns the number of shards added.
func uploadPart(t *testing.T, url string, part, count int) (added int) {
	a, err := upload.Begin(t.Context(), url, upload.Config{Part: part, Parts: 2, Plan: json.RawMessage(`{"source":"tokens"}`), Resume: true})
	check(t, err)
	defer a.Close()
	for shard := len(a.Part().Shards); shard < count; shard++ {
		id := int32(10*part + shard)
		dir := filepath.Join(a.Dir(), fmt.Sprint(id))
		w, err := shards.Create(dir, shards.WriterConfig{})
		check(t, err)
		check(t, w.Write(batch.Ragged("tokens", [][]int32{{id}, {id, 1, 2}})))
		check(t, w.Close())
		check(t, a.Add("", dir, json.RawMessage(fmt.Sprint(id))))
		added++
	}
	if count == shardsPerPart {
		check(t, a.Done(nil))
	}
	parts, err := a.Parts()
	check(t, err)
	if parts == nil {
		return added
	}
	var notes []string
	for _, p := range parts {
		for _, shard := range p.Shards {
			notes = append(notes, string(shard.Note))
		}
	}
	if want := []string{"0", "1", "10", "11"}; !slices.Equal(notes, want) {
		t.Errorf("the shards have the notes %q, want %q", notes, want)
	}
	check(t, a.Join(parts, nil))
	check(t, a.Clean())
	return added
}

// saveBucket writes each object in bucket to a file under dir.
func saveBucket(t *testing.T, bucket *testserver.Bucket, dir string) {
	for _, key := range bucket.Keys() {
		content, _ := bucket.Get(key)
		name := filepath.Join(dir, key)
		check(t, os.MkdirAll(filepath.Dir(name), 0o777))
		check(t, os.WriteFile(name, content, 0o666))
	}
}

// fillBucket stores each file under dir as an object in bucket.
func fillBucket(t *testing.T, bucket *testserver.Bucket, dir string) {
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(key string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, key))
		bucket.Put(key, content)
		return err
	}))
}
