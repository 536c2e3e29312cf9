// Package shardfeed has no code: this page is a map of the module. Start with examples/chain, one
// program that uses the packages sampler, batch, loader, pinned and trainer.
//
// shardfeed loads training data on many ranks, and has a small data-parallel trainer. Each rank
// computes its own order of samples, so a killed run resumes exactly, on any number of ranks.
//
// # The chain
//
// Data passes through five packages. The last column has their counterparts in PyTorch:
//
//	sampler   Distributed   which samples a rank reads       DistributedSampler, set_epoch
//	batch     Plan, From    steps of samples, their data     BatchSampler, collate_fn
//	loader    New           fetches batches ahead, in order  DataLoader
//	pinned    NewFeeder     copies them on a CUDA stream     pin_memory, non_blocking
//	trainer   New, DDP      averages gradients over ranks    DistributedDataParallel
//
// A program may stop after any of them. The first three need only the standard library and
// golang.org/x/sync.
//
// # Around the chain
//
//	pipeline        sampler, batch and loader, assembled for files: local, in object stores or on the Hub
//	shards          reads Arrow, Parquet, JSON lines, CSV, images and others, and writes shards
//	shards/images   decodes images; shards/records converts Arrow's records
//	trainer/loop    epochs, evaluation, checkpoints and resuming
//	trainer/nn      layers and nets, up to a ResNet
//	trainer/optim   SGD, AdamW and learning rate schedules
//	bench           Measure finds the speed and the bottleneck of a pipeline
//
// # GPUs and several machines
//
// The default build is pure Go. On CPUs, its ranks share one machine, through trainer/ranks/local.
// With backend.Config.GPU, it uses pinned/cuda, trainer/cuda/gpu and trainer/cuda/nccl, on any number
// of machines. The build tag cuda binds them through gorgonia.org/cu. The tag mpi adds
// trainer/ranks/mpi, for the CPUs of several machines. With trainer/backend, one source serves all
// three builds.
//
// The command is cmd/shardfeed, the Python package is in python, and the manual is in docs.
package shardfeed
