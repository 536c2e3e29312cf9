package train

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// loadWeights loads the --weights file into model, whose layers are net. If the head, which is the last layer, is missing
// from the file or has another size, loadWeights omits it and returns a notice for the user. A resumed run has the weights
// of its checkpoint, so it does not read the file.
func (o *options) loadWeights(model trainer.Model[*batch.Batch], net []nn.Layer) (notice string, err error) {
	if o.weights == "" || o.previous != nil {
		return "", nil
	}
	if info, err := os.Stat(o.weights); err == nil && info.IsDir() { // ReadFile reports other errors
		return "", fmt.Errorf("--weights %s is a directory; specify a safetensors file, such as a checkpoint's model.safetensors", o.weights)
	}
	tensors, err := checkpoint.ReadFile(o.weights)
	if err != nil {
		return "", fmt.Errorf("--weights: %s", strings.TrimPrefix(err.Error(), "checkpoint: "))
	}
	headWeight := net[len(net)-1].Params()[0]
	head := strings.TrimSuffix(headWeight.Name, ".weight")
	// The name may have a prefix, such as the one that torch.compile adds.
	i := slices.IndexFunc(tensors, func(t trainer.Tensor) bool { return strings.HasSuffix("."+t.Name, "."+headWeight.Name) })
	switch {
	case i < 0:
		notice = fmt.Sprintf("--weights: the head %s starts from random values, because the file has none", head)
	case !slices.Equal(tensors[i].Shape, headWeight.Shape):
		notice = fmt.Sprintf("--weights: the head %s starts from random values, because its shape is %v in the file, but %v for %d classes",
			head, tensors[i].Shape, headWeight.Shape, o.classes)
	}
	var omitted []string
	if notice != "" {
		omitted = []string{head}
	}
	if err := trainer.Load(model, tensors, omitted...); err != nil {
		problems := cmp.Or(errors.Unwrap(err), err) // Load's introduction and advice are meant for Go programs
		return "", fmt.Errorf("--weights %s does not match --model %s: %v; set --model to the architecture of the file", o.weights, o.model, problems)
	}
	return notice, nil
}
