// Package cuda drives NVIDIA GPUs. Most programs need only Open, whose Device is a pinned.Device:
// pinned.NewFeeder copies batches to it on a CUDA stream.
// Programs that compute on the GPU can use streams, events and kernels through [Device.Do].
//
// The driver, libcuda.so.1, is loaded on first use, so a program also starts on machines without it.
// There, Count and Open return an error. GPUs are only supported on Linux.
//
// The default build needs only Go. With -tags cuda, the calls go through gorgonia.org/cu, which needs
// a C compiler.
package cuda
