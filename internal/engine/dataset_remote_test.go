package engine_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/sampler"
)

func TestPackedMixtureDownloadsOnlyThisRanksShards(t *testing.T) {
	long.Test(t)
	const files, world = 32, 4
	dir, rows := t.TempDir(), make([][]int32, 20*files)
	for i := range rows {
		rows[i] = slices.Repeat([]int32{int32(i)}, documentLength(i))
	}
	for _, name := range []string{"web", "code"} {
		name = filepath.Join(dir, name)
		w, err := write.Create(name, write.WriterConfig{RowsPerShard: 20})
		if err == nil {
			err = errors.Join(w.Write(batch.Ragged("input_ids", rows), batch.Ragged("labels", rows)), w.Close())
		}
		if err == nil {
			_, err = storage.WriteIndex(name, name+".index", storage.IndexOptions{Options: storage.Options{Cache: t.TempDir()}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	bucket := new(testserver.Bucket)
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		bucket.Put(name, content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	server := testserver.StartS3(t, bucket)
	web := server.URL + "/" + bucket.Name
	run := func(prefix, suffix, order string) (tokens [][]int, warnings []string) {
		packed := func(name, strategy string) engine.Dataset {
			return engine.Files(prefix+"/"+name+suffix, storage.Options{}).Pack(engine.Packing{Length: 16, Strategy: strategy})
		}
		cfg := engine.Config{BatchSize: 2, Rank: 1, World: world, Order: order}
		cfg.Cache, cfg.Warn = t.TempDir(), func(message string) { warnings = append(warnings, message) }
		p := openDataset(t, engine.Mix([]engine.Dataset{packed("web", "best_fit"), packed("code", "concat")}, []float64{0.7, 0.3}, 0), cfg)
		defer p.Close()
		for b, err := range p.Epochs(t.Context(), 0, 0, 2) {
			if err != nil {
				t.Fatal(err)
			}
			tokens = append(tokens, batch.Append[int](nil, b.Column("labels")))
		}
		return tokens, warnings
	}
	plain := t.TempDir()
	if err := errors.Join(os.CopyFS(plain, os.DirFS(dir)), os.Remove(plain+"/web/.lengths"), os.Remove(plain+"/code/.lengths")); err != nil {
		t.Fatal(err)
	}
	want, _ := run(plain, "", "streaming")
	for prefix, suffix := range map[string]string{web: ".index", "s3://" + bucket.Name: "/"} {
		server.Reset()
		got, warnings := run(prefix, suffix, "streaming")
		fetched := map[string]bool{}
		for _, r := range server.Requests(".arrow") {
			fetched[r.Path] = true
		}
		if !reflect.DeepEqual(got, want) || len(fetched) > 2*(files/world+2) || warnings != nil {
			t.Errorf("%s: %d of %d files were fetched, with the warnings %q; same tokens: %t", prefix, len(fetched), 2*files, warnings, reflect.DeepEqual(got, want))
		}
	}
	if _, warnings := run(web, ".index", ""); len(warnings) != 1 || !strings.Contains(warnings[0], `"streaming:auto"`) {
		t.Errorf("the default order gives the warnings %q", warnings)
	}
}

func TestPackTokenFileOpenedThroughIndex(t *testing.T) {
	name := filepath.Join(t.TempDir(), "train.bin")
	opts := storage.Options{Documents: true, EndOfText: 9, TokenType: batch.Uint16, Cache: t.TempDir()}
	if err := os.WriteFile(name, batch.Values("", []uint16{1, 2, 9, 3, 9}).Data, 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := storage.WriteIndex(name, name+".index", storage.IndexOptions{Options: opts}); err != nil {
		t.Fatal(err)
	}
	got := readTokenRows(t, engine.Files(name+".index", opts).Pack(engine.Packing{Length: 8}), engine.Config{}, sampler.Cursor{})
	if want := [][][]int{{{0, 1, 2, 9, 3, 9}}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestMaskBesideLabelsCausesNoDownloadWhenPlanning(t *testing.T) {
	dir := t.TempDir()
	w, err := write.Create(filepath.Join(dir, "chats"), write.WriterConfig{})
	if err == nil {
		err = errors.Join(w.Write(
			batch.Ragged("input_ids", [][]int32{{1, 2, 3}, {4, 5, 6, 7}}),
			batch.Ragged("labels", [][]int32{{-100, -100, 3}, {-100, -100, 6, 7}}),
			batch.Ragged("completion_mask", [][]int32{{0, 0, 1}, {0, 0, 1, 1}}),
		), w.Close())
	}
	if err == nil {
		_, err = storage.WriteIndex(filepath.Join(dir, "chats"), filepath.Join(dir, "chats.index"), storage.IndexOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	server := testserver.Dir(t, dir)
	packed := engine.Files(server.URL+"/chats.index", storage.Options{Cache: t.TempDir()}).Pack(engine.Packing{Length: 8})
	openDataset(t, packed, engine.Config{BatchSize: 1})
	if requests := server.Requests(".arrow"); len(requests) > 0 {
		t.Errorf("opening made %d requests for shards, want none", len(requests))
	}
}
