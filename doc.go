// Package shardfeed feeds distributed training from sharded files, with a distributed sampler, a batch sampler,
// a prefetching loader, pinned memory and a small data-parallel trainer. Each rank (training process) computes its
// own sampling order, so an interrupted run resumes exactly where it stopped, even with a different number of ranks.
//
// This package contains no code; its page is an overview of the module. Start with examples/chain, a program that
// uses all five stages.
//
// # Which packages to import
//
// Most programs import only a few of the module's packages:
//
//   - To read files, import pipeline, with batch for the batches and sampler for the cursor that resumes a run.
//     Add shards to set reading options or to write a dataset.
//   - To load custom data without the file formats, import sampler, batch and loader.
//   - To copy batches to a GPU, add pinned and pinned/cuda.
//   - To train in Go, add trainer, trainer/backend, trainer/loop, trainer/nn and trainer/optim.
//
// The other packages support these, or serve special purposes such as benchmarks.
//
// # Core packages
//
// Data passes through five packages. The last column shows their PyTorch counterparts:
//
//	sampler   Distributed   which samples a rank reads       DistributedSampler, set_epoch
//	batch     Plan, From    steps of samples, their data     BatchSampler, collate_fn
//	loader    New           fetches batches ahead, in order  DataLoader
//	pinned    NewFeeder     copies them on a CUDA stream     pin_memory, non_blocking
//	trainer   New, DDP      averages gradients over ranks    DistributedDataParallel
//
// A program can use just the first few. The first three depend only on the standard library and
// golang.org/x/sync.
//
// # Supporting packages
//
//	pipeline          combines sampler, batch and loader for files on disk, in object storage or on the Hub
//	pipeline/results  writes the results of batch inference exactly once, across kills
//	shards            reads Arrow, Parquet, JSON lines, CSV, images and others, and writes shards
//	shards/images     decodes images; shards/records converts Arrow's records
//	trainer/loop      epochs, evaluation, checkpoints and resuming
//	trainer/nn        layers and nets, up to a ResNet
//	trainer/optim     SGD, AdamW and learning rate schedules
//	bench             Measure finds the speed and the bottleneck of a pipeline
//
// # GPUs and several machines
//
// The default build is pure Go. For CPU training, all ranks run on one machine and communicate through
// trainer/ranks/local. With backend.Config.GPU, training uses pinned/cuda, trainer/cuda/gpu and
// trainer/cuda/nccl, on any number of machines.
//
// The cuda build tag makes these packages call CUDA through gorgonia.org/cu. The mpi build tag adds
// trainer/ranks/mpi, for CPU training on several machines. A program that uses trainer/backend works
// unchanged in all three builds.
//
// The command is cmd/shardfeed, the Python package is in python, and the manual is in docs.
package shardfeed
