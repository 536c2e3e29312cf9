package train

import (
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/launch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/compare"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/device"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// options holds the flags of the train command and the state derived from them.
type options struct {
	input       *input.Flags
	data, cache string
	classes     int
	imageSize   int
	augment     bool
	normalize   bool
	holdout     float64
	order, tail string
	lanes       int
	globalBatch int
	dropLast    bool
	seed        uint64

	model               string
	weights             string
	precision           string
	dropout             float64
	syncBN              bool
	freeze              string
	epochs, steps       int
	optimizer           string
	lr                  float64
	schedule            string
	warmup              int
	momentum            float64
	nesterov            bool
	weightDecay         float64
	clipNorm, clipValue float64
	nonFinite           string
	accumulate          int

	checkpoint      string
	checkpointEvery int
	keep            int
	resume          bool
	allowChanges    bool

	json         bool
	samplesLog   string
	compare, out string
	config       string

	device              device.Flag
	launch              launch.Options
	initMethod          string
	timeout             time.Duration
	firstBucket, bucket float64 // gradient bucket sizes in MiB
	gradDtype           string
	bindCPUs            bool

	// The remaining fields are not flags.
	cmd            *cobra.Command
	failpoint      func(name string)
	deviceReason   string    // why the CPU or GPU was selected
	localRanks     int       // number of ranks on this machine; 0 in a process that runs no rank
	startTime      time.Time // when the user started the command
	datasets       datasetPair
	previous       *checkpoint.Checkpoint // the latest checkpoint in --checkpoint, without tensors; nil if there is none
	dataRules      dataRules              // how the run reads its dataset
	compareEntries []compare.Entry        // parsed value of --compare
	flagValues     map[string]string      // flag values by name, passed to ranks and saved in checkpoints
}

func (o *options) addDataFlags(f *pflag.FlagSet) {
	f.StringVar(&o.data, "data", "", "dataset with image and label columns, "+
		"or an image directory with one subdirectory per class (default MNIST)")
	o.input.Define(f, "config")
	f.IntVar(&o.classes, "classes", 10, "number of classes, if the dataset has no class names; labels start at 0")
	f.IntVar(&o.imageSize, "image-size", 0, "resize and crop images to this height and width (default: "+
		"all images must be the same size as the first)")
	f.BoolVar(&o.augment, "augment", false, "crop and flip training images at random, and resize and center-crop "+
		"test images (requires --image-size)")
	f.BoolVar(&o.normalize, "normalize", false, "normalize images with ImageNet's mean and standard deviation, "+
		"as pretrained weights expect")
	f.Float64Var(&o.holdout, "holdout", defaultHoldout, "fraction of the rows to hold out for testing, if the data has no test split")
	f.IntVar(&o.globalBatch, "global-batch", 128, "global batch size: the number of samples per step across all ranks")
	f.Uint64Var(&o.seed, "seed", 0, "random seed for the sampling order, initial weights, augmentation and dropout")
	f.StringVar(&o.order, "order", "keyed", "sampling order: shuffled (or keyed), interleaved (or lanes), streaming, "+
		"streaming:auto, torch or sequential")
	f.IntVar(&o.lanes, "lanes", 0, input.LanesUsage)
	f.StringVar(&o.tail, "tail", "pad", "what to do if the last samples of an epoch do not divide evenly among the ranks: "+
		"pad, drop, or uneven (some ranks get fewer)")
	f.BoolVar(&o.dropLast, "drop-last", false, "drop the last training batch of each epoch if it is incomplete")
	cli.OutputVar(f, &o.cache, "cache", "directory for the converted MNIST dataset (default shardfeed in the user's cache directory)")
}

func (o *options) addTrainingFlags(f *pflag.FlagSet) {
	cli.OneOfVar(f, &o.model, "model", "model (resnet is a small one for CPUs)", models)
	f.StringVar(&o.weights, "weights", "", "safetensors file with initial weights, named as in torchvision or timm; "+
		"a head of another size is omitted")
	cli.OneOfVar(f, &o.precision, "precision", "number format on GPUs (tf32 lets convolutions use tensor cores; "+
		"bfloat16 is mixed precision, and requires a GPU)", precisions)
	f.IntVar(&o.epochs, "epochs", 4, "number of passes over the training data")
	f.IntVar(&o.steps, "steps", 0, "stop after this many optimizer steps, including those before resuming (0 means no limit)")
	cli.OneOfVar(f, &o.optimizer, "optimizer", "optimizer", optimizers)
	f.Float64Var(&o.lr, "lr", 0, "learning rate (0 means 0.002 for adamw; for sgd, it means 0.04 with --model cnn, "+
		"0.05 with resnet18 or resnet34, and 0.2 with other models)")
	cli.OneOfVar(f, &o.schedule, "schedule", "learning rate schedule (step divides the rate by 10 after each third of the run)", schedules)
	f.IntVar(&o.warmup, "warmup", 0, "number of optimizer steps of learning rate warmup before the schedule starts")
	f.Float64Var(&o.momentum, "momentum", 0.9, "momentum factor for sgd")
	f.BoolVar(&o.nesterov, "nesterov", false, "use Nesterov momentum")
	f.Float64Var(&o.weightDecay, "weight-decay", 0, "weight decay; not applied to biases and normalization layers")
	f.Float64Var(&o.clipNorm, "clip-norm", 0, "maximum total gradient norm (0 means no limit)")
	f.Float64Var(&o.clipValue, "clip-value", 0, "maximum absolute value of each gradient (0 means no limit)")
	f.IntVar(&o.accumulate, "accumulate", 1, "number of gradient accumulation steps")
	cli.OneOfVar(f, &o.nonFinite, "non-finite", "whether to stop training or skip the optimizer step if a loss or "+
		"gradient is infinite or NaN", policies)
	f.Float64Var(&o.dropout, "dropout", 0, "dropout rate before the last layer")
	f.BoolVar(&o.syncBN, "syncbn", false, "synchronize batch norm statistics across all ranks")
	f.StringVar(&o.freeze, "freeze", "", "freeze parameters whose names start with these prefixes, such as conv1,bn1")
}

func (o *options) addCheckpointFlags(f *pflag.FlagSet) {
	cli.OutputVar(f, &o.checkpoint, "checkpoint", "directory for checkpoints (default none)")
	f.IntVar(&o.checkpointEvery, "checkpoint-every", 0, "number of optimizer steps between checkpoints (0 means save at "+
		"the end of each epoch)")
	f.IntVar(&o.keep, "keep", 2, "number of checkpoints to keep, besides the one with the best test accuracy (0 means all)")
	f.BoolVar(&o.resume, "resume", false, "resume from the latest checkpoint in --checkpoint, if there is one")
	f.BoolVar(&o.allowChanges, "allow-changes", false, "resume even if the files of the training data have changed")
}

func (o *options) addOutputFlags(f *pflag.FlagSet) {
	f.BoolVar(&o.json, "json", false, "print a JSON object for each optimizer step, for each epoch, and at the end")
	cli.OutputVar(f, &o.samplesLog, "samples-log", "directory for a log of the samples that each rank trained on")
	f.StringVar(&o.compare, "compare", "", "train once with each of these world sizes, such as 1,2,4,4+syncbn, and compare the runs")
	cli.OutputVar(f, &o.out, "out", "directory for the results of --compare: compare.png, compare.svg and compare.json")
	f.StringVar(&o.config, "config", "", "TOML file with values for these options")
}

func (o *options) addRankFlags(f *pflag.FlagSet) {
	o.device = "auto"
	f.Var(&o.device, "device", "cpu, cuda, or auto, which means cpu; in a build with -tags cuda, auto means cuda if there is a GPU for each rank")
	f.BoolVar(&o.bindCPUs, "bind-cpus", false, "bind each rank to the CPU socket of its GPU (Linux only)")
	o.launch.Define(f)
	f.Lookup("grace").Usage += "; with --checkpoint, the default is " + checkpointGracePeriod.String()
	f.StringVar(&o.initMethod, "init-method", "env://",
		"how ranks started by another program find each other: env://, tcp://HOST:PORT or file:///PATH; "+
			"add ?rank=R&world_size=W unless RANK and WORLD_SIZE are set")
	f.DurationVar(&o.timeout, "timeout", 60*time.Second, "how long to wait for another rank before reporting it as failed "+
		"(0 means forever); NCCL initialization is allowed at least 10 minutes")
	f.Float64Var(&o.firstBucket, "first-bucket-mb", 1, "size in MiB of the first bucket of gradients to all-reduce")
	f.Float64Var(&o.bucket, "bucket-mb", 25, "size in MiB of the remaining gradient buckets")
	cli.OneOfVar(f, &o.gradDtype, "grad-dtype", "data type of gradients sent between GPUs", dtypes)
	// Old versions of torchrun pass --local-rank or --local_rank. Package
	// rendezvous compares it with LOCAL_RANK.
	f.Int(localRank, 0, "")
	if err := f.MarkHidden(localRank); err != nil {
		panic(err)
	}
	f.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(strings.Replace(name, "local_rank", localRank, 1))
	})
}

const localRank = "local-rank"
