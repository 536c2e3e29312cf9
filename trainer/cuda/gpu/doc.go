// Package gpu trains models on an NVIDIA GPU. [Open] returns an [Engine], which keeps a model's
// parameters in GPU memory, and [Classifier] is the GPU version of nn.Classifier.
// For a loss other than cross-entropy, use a [Model].
//
// The optimizers of package optim work on the GPU as they do on the host:
//
//	engine, err := gpu.Open(world.LocalRank)
//	group, err := nccl.Join(ctx, world, engine)
//	model := &gpu.Classifier{Net: nn.MLP(784, 512, 10)}
//	ddp, err := trainer.New(ctx, group, model, &optim.SGD{}, trainer.Config{})
package gpu

// A model's layers are compiled by package plan. network.go keeps a model's plans and their memory, program.go queues
// the operations of one plan, and pass.go adds the batch and the host's work. The kernels are in package kernels.
