package main

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// pytorchCodeInGuide returns the code with which the fine-tuning guide loads this example's checkpoint.
func pytorchCodeInGuide(t *testing.T) string {
	guide, err := os.ReadFile("../../docs/trainer/fine-tuning.md")
	if err != nil {
		t.Fatal(err)
	}
	match := regexp.MustCompile("(?s)```python\n(.*?)```").FindSubmatch(guide)
	if match == nil {
		t.Fatal("the guide has no Python code")
	}
	return string(match[1])
}

// classifyInPyTorch checks that the guide's net classifies the validation images correctly, as it has in Go. Its
// predictions for other images may be wrong, because the best checkpoint can be early, and depends on the CPU's rounding.
const classifyInPyTorch = `
import sys

from PIL import Image
from torchvision import transforms as T

prepare = T.Compose([T.Resize(36), T.CenterCrop(32), T.ToTensor(), T.Normalize([0.485, 0.456, 0.406], [0.229, 0.224, 0.225])])
paths = [Path(name) for name in sys.argv[1:]]
assert len(paths) == 80, paths
predicted = [classes[net(prepare(Image.open(path))[None]).argmax()] for path in paths]
assert predicted == [path.parent.name for path in paths], predicted
`

// validationFiles returns the images in dir that the example holds out.
func validationFiles(t *testing.T, dir string) (files []string) {
	heldOut, _ := pipeline.Files(dir, shards.Options{Columns: []string{"file_name", "label"}}).SplitByClass(0.2, 0, "label")
	p, err := heldOut.Open(t.Context(), pipeline.Config{BatchSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, filepath.Join(dir, string(b.Column("file_name").Data)))
	}
	return files
}

// runPyTorch runs a program with the given arguments in $SHARDFEED_PYTHON, or python3 by default. It skips the test if a library is missing.
func runPyTorch(t *testing.T, program string, args ...string) {
	python := cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3")
	const find = `from importlib.util import find_spec; assert find_spec("torchvision") and find_spec("safetensors")`
	if err := exec.CommandContext(t.Context(), python, "-c", find).Run(); err != nil {
		t.Skipf("%s: %v; set SHARDFEED_PYTHON to a Python with torchvision and safetensors", python, err)
	}
	if output, err := exec.CommandContext(t.Context(), python, append([]string{"-c", program}, args...)...).CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, output)
	}
}
