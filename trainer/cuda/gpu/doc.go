// Package gpu trains on an NVIDIA GPU. A program needs two names: Open returns an Engine, which
// holds a model's values in the GPU's memory, and Classifier is nn.Classifier there. Build with
// -tags cuda, which needs a C compiler, but no file of NVIDIA's.
//
// The optimizers of package optim work on the GPU as they do on the host:
//
//	engine, err := gpu.Open(world.LocalRank)
//	group, err := nccl.Join(ctx, world, engine)
//	model := &gpu.Classifier{Net: nn.MLP(784, 512, 10)}
//	ddp, err := trainer.New(ctx, group, model, &optim.SGD{}, trainer.Config{})
//
// go doc ignores build tags, so it lists no names here. Their comments are in gpu.go and
// classifier.go, in the folder that this command prints:
//
//	go list -f '{{.Dir}}' github.com/shardfeed/shardfeed/trainer/cuda/gpu
package gpu
