package pipeline_test

import (
	"context"
	"errors"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// A field that only the public struct has would be silently ignored.
func TestMirrorsHaveAllPublicFields(t *testing.T) {
	for _, pair := range [][2]any{
		{shards.Options{}, storage.Options{}}, {shards.IndexOptions{}, storage.IndexOptions{}},
		{shards.WriterConfig{}, write.WriterConfig{}}, {shards.Column{}, storage.Column{}},
		{pipeline.Config{}, engine.Config{}}, {pipeline.Images{}, engine.Images{}}, {pipeline.Packing{}, engine.Packing{}},
		{pipeline.Streaming{}, engine.Streaming{}}, {pipeline.Stats{}, engine.Stats{}}, {pipeline.Consumption{}, engine.Consumption{}},
	} {
		public, internal := reflect.TypeOf(pair[0]), reflect.TypeOf(pair[1])
		for field := range public.Fields() {
			mirrored, ok := internal.FieldByName(field.Name)
			if field.IsExported() && (!ok || mirrored.Type.Kind() != field.Type.Kind()) {
				t.Errorf("%v has no field like %v.%s", internal, public, field.Name)
			}
		}
	}
	if pipeline.StreamingAuto != engine.StreamingAuto {
		t.Errorf("StreamingAuto is %q, but %q in the engine", pipeline.StreamingAuto, engine.StreamingAuto)
	}
}

// writeLabels writes a table whose column "label" has the values 0, 1, 0, 1 and two class names.
func writeLabels(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "labels")
	w, err := shards.Create(dir, shards.WriterConfig{Classes: map[string][]string{"label": {"cat", "dog"}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Write(batch.Values("label", []int64{0, 1, 0, 1})), w.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestOwnKeepsTheClassesOfATable(t *testing.T) {
	table, err := shards.Open(writeLabels(t), shards.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	data, err := pipeline.Own("labels", table).Open(t.Context(), pipeline.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	if got := data.Classes()["label"]; !slices.Equal(got, []string{"cat", "dog"}) {
		t.Errorf("got the classes %q, want cat and dog", got)
	}
	if data.Table() != nil {
		t.Error("a pipeline without files has a Table")
	}
}

func failingTransform(context.Context, pipeline.Rows) ([]batch.Column, error) {
	return nil, errors.New("no tokenizer")
}

func TestStreamErrorNamesTheUsersTransform(t *testing.T) {
	_, err := pipeline.Stream(writeLabels(t), pipeline.Streaming{Transform: failingTransform}).Open(t.Context(), pipeline.Config{})
	if err == nil || !strings.Contains(err.Error(), "failingTransform") {
		t.Errorf("got %v, want an error that names failingTransform", err)
	}
}

func TestEmbeddedPipelineAndTableAreFound(t *testing.T) {
	data, err := pipeline.Open(t.Context(), writeLabels(t), pipeline.Config{BatchSize: 3, DropLast: true, Seed: 5})
	if err != nil {
		t.Fatal(err)
	}
	defer data.Close()
	both := struct {
		*pipeline.Pipeline
		*shards.Table
	}{data, data.Table()}
	if e, ok := handle.EngineOf(both); !ok || !e.DropsLast() {
		t.Error("the engine of an embedded Pipeline was not found")
	}
	if table, ok := handle.TableOf(both); !ok || table.Traits().Files == nil {
		t.Error("the storage of an embedded Table was not found")
	}
	if cfg := data.Config(); cfg.Seed != 5 || cfg.Workers == 0 || cfg.Alloc == nil {
		t.Errorf("Config lacks the options or their defaults: %+v", cfg)
	}
}
