package storage

import (
	"reflect"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index"
)

// Each field that Options shares with format.Options must reach the decoder, and an index that was built without it must
// refuse it. Otherwise the index would silently override the option.
func TestDecodingOptionsAreCopiedAndComparedWithIndexes(t *testing.T) {
	x := &index.Index{Format: "csv"}
	x.Flat.Columns = []format.Stored{{}}
	if name, _ := (Options{}).findIndexConflict(x); name != "" {
		t.Fatalf("the zero Options conflict with the index in %s", name)
	}
	shared := 0
	for field := range reflect.TypeFor[format.Options]().Fields() {
		var opts Options
		value := reflect.ValueOf(&opts).Elem().FieldByName(field.Name)
		if isStoredInIndex := field.Tag.Get("json") != "-"; !value.IsValid() || !isStoredInIndex {
			continue
		}
		shared++
		value.Set(nonZeroValue(t, field.Type))
		copied := reflect.ValueOf(opts.cacheOptions().Format).FieldByName(field.Name)
		if !reflect.DeepEqual(copied.Interface(), value.Interface()) {
			t.Errorf("cacheOptions does not copy Options.%s", field.Name)
		}
		if name, _ := opts.findIndexConflict(x); name != field.Name {
			t.Errorf("findIndexConflict returns %q if Options.%s differs from the index", name, field.Name)
		}
	}
	if shared < 10 {
		t.Errorf("only %d shared fields were found, so the test is broken", shared)
	}
}

func nonZeroValue(t *testing.T, typ reflect.Type) reflect.Value {
	for _, value := range []any{true, 7, batch.Int32, "json", []string{"a"}, map[string]string{"a": "b"}} {
		if reflect.TypeOf(value) == typ {
			return reflect.ValueOf(value)
		}
	}
	t.Fatalf("add a value of type %v to nonZeroValue", typ)
	return reflect.Value{}
}
