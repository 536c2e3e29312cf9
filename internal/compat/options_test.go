package compat

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// taggedWords is detected as a table, so its lines are rows only with the format "text".
const taggedWords = "Dogs\tNOUN\nbark\tVERB\n\nRun\tVERB\nhome\tNOUN\n\nCats\tNOUN\nnap\tVERB\n"

// An index that an earlier release wrote applies its stored options, so the reader need not repeat them.
func TestOldIndexesKeepReadingOptions(t *testing.T) {
	cases := []struct {
		name, file, content string
		opts                shards.Options
		want                string // the rows as JSON
	}{
		{
			name: "format", file: "tags.conll", content: taggedWords, opts: shards.Options{Format: "text"},
			want: `[{"Text":"Dogs\tNOUN"},{"Text":"bark\tVERB"},{"Text":""},{"Text":"Run\tVERB"},` +
				`{"Text":"home\tNOUN"},{"Text":""},{"Text":"Cats\tNOUN"},{"Text":"nap\tVERB"}]`,
		},
		{
			name: "na-values", file: "scores.csv", content: "id,score\n1,7\n2,?\n3,-99\n4,8\n",
			opts: shards.Options{CSV: map[string]string{"na_values": `["?","-99"]`}},
			want: `[{"Score":7},{"Score":null},{"Score":null},{"Score":8}]`,
		},
	}
	forReleasesSince(t, eleventh, func(t *testing.T, r release) {
		for _, c := range cases {
			t.Run(c.name, func(t *testing.T) {
				index := r.path("options/" + c.name + ".index")
				if r.isRecording() {
					writeFiles(t, r.path("options"), map[string]string{c.file: c.content})
					opts := shards.IndexOptions{Options: c.opts}
					opts.Cache = t.TempDir()
					_, err := shards.WriteIndex(r.path("options/"+c.file), index, opts)
					check(t, err)
				}
				b := readAll(t, index, shards.Options{Nulls: true})
				var rows any
				var err error
				if c.opts.Format == "text" {
					rows, err = batch.Scan[struct{ Text string }](b)
				} else {
					rows, err = batch.Scan[struct{ Score *int }](b)
				}
				check(t, err)
				got, err := json.Marshal(rows)
				check(t, err)
				if string(got) != c.want {
					t.Errorf("the index yields the rows %s, want %s", got, c.want)
				}
			})
		}
	})
}

// An index that an earlier release wrote repeats its stored warning about a missing file. Releases up to v0.10.0
// misread na_values that contain a comma. This index records that it is newer, so it causes no warning about that.
func TestOldIndexesKeepWarnings(t *testing.T) {
	forReleasesSince(t, twelfth, func(t *testing.T, r release) {
		index := r.path("warnings/scores.index")
		if r.isRecording() {
			writeFiles(t, r.path("warnings/data"), map[string]string{
				"2025.csv":     "id,score\n1,7\n2,\"none, yet\"\n3,8\n",
				"2026.csv.dvc": "outs:\n- md5: " + strings.Repeat("7e", 16) + "\n  size: 100\n  hash: md5\n  path: 2026.csv\n",
			})
			opts := shards.IndexOptions{Options: shards.Options{CSV: map[string]string{"na_values": `["none, yet"]`}}}
			opts.Cache, opts.Warn = t.TempDir(), func(string) {}
			_, err := shards.WriteIndex(r.path("warnings/data"), index, opts)
			check(t, err)
		}
		var warnings []string
		b := readAll(t, index, shards.Options{Nulls: true, Warn: func(w string) { warnings = append(warnings, w) }})
		if len(warnings) != 1 || !strings.Contains(warnings[0], "2026.csv is missing") {
			t.Errorf("got the warnings %q, want only one, which says that 2026.csv is missing", warnings)
		}
		rows, err := batch.Scan[struct{ Score *int }](b)
		check(t, err)
		got, err := json.Marshal(rows)
		check(t, err)
		if want := `[{"Score":7},{"Score":null},{"Score":8}]`; string(got) != want {
			t.Errorf("the index yields the rows %s, want %s", got, want)
		}
	})
}

// A cursor that an earlier release saved with Options.Format resumes with the same rows, for a table and for a stream.
func TestExplicitFormatResumesFromOldState(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"tags.conll": taggedWords})
	path, opts := filepath.Join(dir, "tags.conll"), shards.Options{Format: "text"}
	datasets := []pipeline.Dataset{pipeline.Files(path, opts), pipeline.Stream(path, pipeline.Streaming{Options: opts})}
	forReleasesSince(t, eleventh, func(t *testing.T, r release) {
		open := func(data pipeline.Dataset) *pipeline.Pipeline {
			cfg := pipeline.Config{GlobalBatch: 2, Seed: 5}
			cfg.Cache = t.TempDir()
			cfg.Warn = func(string) {}
			p, err := data.Open(t.Context(), cfg)
			check(t, err)
			t.Cleanup(func() { p.Close() })
			return p
		}
		var cursors []string
		for _, data := range datasets {
			cursor, _ := readSteps(t, open(data), sampler.Cursor{}, 1)
			text, err := json.Marshal(cursor)
			check(t, err)
			cursors = append(cursors, string(text))
		}
		var got []string
		for i, text := range r.fixtureLines(t, "format-cursors.jsonl", cursors) {
			var saved sampler.Cursor
			check(t, json.Unmarshal([]byte(text), &saved))
			_, rows := readSteps(t, open(datasets[i]), saved, 3)
			got = append(got, rows)
		}
		r.checkFixture(t, "format-cursors.txt", got)
	})
}
