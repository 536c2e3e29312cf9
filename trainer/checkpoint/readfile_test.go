package checkpoint

import (
	"errors"
	"io/fs"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/shardfeed/shardfeed/trainer"
)

func TestReadFile(t *testing.T) {
	dir := t.TempDir()
	want := []trainer.Tensor{{Name: "fc.weight", Shape: []int{1, 2}, Data: []float32{0.5, -2}}}
	if err := Save(dir, Checkpoint{Step: 1, Tensors: want}, 0); err != nil {
		t.Fatal(err)
	}
	got, err := ReadFile(filepath.Join(dir, "step-1", modelName))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %v, error %v", got, err)
	}
	if _, err := ReadFile(filepath.Join(dir, modelName)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file gives %v", err)
	}
}
