package train

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/device"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

const (
	hiddenUnits     = 512 // width of the MLP's hidden layer
	minCNNImageSize = 16  // minimum height and width of images for nn.CNN
)

// Allowed values for --model, --precision, --optimizer, --schedule, --non-finite and --grad-dtype. The first value in
// each list is the default.
var (
	models     = []string{"mlp", "cnn", "resnet", "resnet18", "resnet34"}
	precisions = []string{"tf32", "float32", "bfloat16"}
	optimizers = []string{"sgd", "adamw"}
	schedules  = []string{"linear", "cosine", "step", "constant"}
	policies   = []string{"fail", "skip"}
	dtypes     = []string{"float32", "bfloat16"}
)

// convolutionalModels contains the constructor of each model other than mlp.
var convolutionalModels = map[string]func(channels, height, width, classes int) []nn.Layer{
	"cnn": nn.CNN, "resnet": nn.SmallResNet, "resnet18": nn.ResNet18, "resnet34": nn.ResNet34,
}

// buildNetwork returns the layers of the selected model, sized for the images in set. group is only used with
// --syncbn.
func (o *options) buildNetwork(set *imagePipeline, group trainer.AllGatherer) (net []nn.Layer, err error) {
	if o.model == "mlp" {
		net = nn.MLP(batch.Field{Shape: set.shape}.Values(), hiddenUnits, o.classes)
	} else {
		channels, height, width, err := o.imageDimensions(set.shape)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", set.path, err)
		}
		if o.model == "cnn" && min(height, width) < minCNNImageSize {
			return nil, fmt.Errorf("%s: image size %d×%d is too small for --model cnn, "+
				"which requires at least %d×%d; use --model mlp", set.path, height, width, minCNNImageSize, minCNNImageSize)
		}
		net = convolutionalModels[o.model](channels, height, width, o.classes)
	}
	if o.dropout > 0 { // before the last layer
		net = slices.Insert(net, len(net)-1, nn.Layer(&nn.Dropout{P: o.dropout}))
	}
	if o.syncBN {
		nn.SyncBatchNorm(net, group)
	}
	return net, o.freezeParams(net)
}

// imageDimensions interprets shape as the channel count, height and width of an image. It returns an error for
// unsupported layouts, such as channels-last color images.
func (o *options) imageDimensions(shape []int) (channels, height, width int, err error) {
	const maxChannels = 4 // a larger dimension is assumed to be a height or width
	switch {
	case len(shape) == 2, len(shape) == 3 && shape[2] == 1:
		return 1, shape[0], shape[1], nil
	case len(shape) == 3 && shape[2] <= maxChannels && shape[0] > maxChannels:
		return 0, 0, 0, fmt.Errorf("image shape %v is channels-last, but --model %s requires [channels, height, width]; "+
			"transpose the arrays, or store image files", shape, o.model)
	case len(shape) == 3:
		return shape[0], shape[1], shape[2], nil
	}
	return 0, 0, 0, fmt.Errorf("unsupported image shape %v: --model %s requires [height, width] or [channels, height, "+
		"width]; use --model mlp, or convert the images", shape, o.model)
}

// freezeParams freezes the parameters whose names start with one of the prefixes listed in --freeze.
func (o *options) freezeParams(net []nn.Layer) error {
	var names []string
	prefixes, used := strings.FieldsFunc(o.freeze, func(r rune) bool { return r == ',' }), map[string]bool{}
	for _, l := range net {
		for _, p := range l.Params() {
			names = append(names, p.Name)
			for _, prefix := range prefixes {
				if strings.HasPrefix(p.Name, prefix) {
					used[prefix] = true
					if p.Role == trainer.Trained {
						p.Role = trainer.Frozen
					}
				}
			}
		}
	}
	for _, prefix := range prefixes {
		if !used[prefix] {
			return cli.Usagef("--freeze prefix %s does not match any parameter; available parameters: %s", prefix, strings.Join(names, ", "))
		}
	}
	return nil
}

// newOptimizer returns the selected optimizer, with a learning rate schedule that spans the given number of updates.
func (o *options) newOptimizer(updates int) trainer.Optimizer {
	rate := optim.Constant(o.lr)
	decaySteps := max(1, updates-o.warmup) // a short run may end during warmup
	switch o.schedule {
	case "linear":
		rate = optim.Linear(o.lr, decaySteps)
	case "cosine":
		rate = optim.Cosine(o.lr, decaySteps, 0)
	case "step":
		rate = optim.StepDecay(o.lr, (decaySteps+2)/3, 0.1)
	}
	if o.warmup > 0 {
		rate = optim.Warmup(o.warmup, 0, rate)
	}
	clip := optim.Clip{Norm: o.clipNorm, Value: o.clipValue}
	if o.optimizer == "adamw" {
		return &optim.AdamW{LR: rate, WeightDecay: o.weightDecay, Decay: optim.IsWeight, Clip: clip}
	}
	return &optim.SGD{LR: rate, Momentum: o.momentum, Nesterov: o.nesterov, WeightDecay: o.weightDecay, Decay: optim.IsWeight, Clip: clip}
}

// ddpConfig returns the configuration for data-parallel training on the chosen device, including the settings that
// must be identical on all ranks.
func (o *options) ddpConfig(choice device.Choice) trainer.Config {
	cfg := trainer.Config{
		FirstBucket: int(o.firstBucket * (1 << 20)), Bucket: int(o.bucket * (1 << 20)),
		Accumulate: o.accumulate, SkipNonFinite: o.nonFinite == "skip",
		MustMatch: []string{
			choice.Kind(),
			fmt.Sprintf("--samples-log: %t", o.samplesLog != ""), // the directory itself may differ between ranks
			fmt.Sprintf("--weights: %t", o.weights != ""),
		},
	}
	for _, name := range []string{
		"epochs", "steps", "global-batch", "tail", "dropout", "syncbn", "optimizer", "lr", "schedule", "warmup",
		"momentum", "nesterov", "weight-decay", "clip-norm", "clip-value", "grad-dtype", "precision", "augment", "normalize",
	} {
		cfg.MustMatch = append(cfg.MustMatch, "--"+name+" "+o.flagValues[name])
	}
	return cfg
}

// defaultLearningRates holds the default value of --lr for each combination of optimizer and model. The rate
// for sgd with resnet18 and resnet34 is torchvision's, which is 0.1 for 256 samples, scaled to the default batch size.
var defaultLearningRates = map[string]string{
	"sgd mlp": "0.2", "sgd cnn": "0.04", "sgd resnet": "0.2", "sgd resnet18": "0.05", "sgd resnet34": "0.05",
	"adamw mlp": "0.002", "adamw cnn": "0.002", "adamw resnet": "0.002", "adamw resnet18": "0.002", "adamw resnet34": "0.002",
}
