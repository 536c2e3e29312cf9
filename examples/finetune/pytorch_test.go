package main

import (
	"cmp"
	"os"
	"os/exec"
	"regexp"
	"testing"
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

// classifyInPyTorch checks that the guide's net predicts the class of some images of each class.
const classifyInPyTorch = `
from torchvision import transforms as T

prepare = T.Compose([T.Resize(32), T.ToTensor(), T.Normalize([0.485, 0.456, 0.406], [0.229, 0.224, 0.225])])
images = torchvision.datasets.ImageFolder("photos", prepare)
some = [images[i] for i in range(0, len(images), 40)]
predicted = [classes[net(image[None]).argmax()] for image, _ in some]
assert predicted == [images.classes[label] for _, label in some], predicted
`

// runPyTorch runs a program with $SHARDFEED_PYTHON, or python3 by default. It skips the test if a library is missing.
func runPyTorch(t *testing.T, program string) {
	python := cmp.Or(os.Getenv("SHARDFEED_PYTHON"), "python3")
	const find = `from importlib.util import find_spec; assert find_spec("torchvision") and find_spec("safetensors")`
	if err := exec.CommandContext(t.Context(), python, "-c", find).Run(); err != nil {
		t.Skipf("%s: %v; set SHARDFEED_PYTHON to a Python with torchvision and safetensors", python, err)
	}
	if output, err := exec.CommandContext(t.Context(), python, "-c", program).CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, output)
	}
}
