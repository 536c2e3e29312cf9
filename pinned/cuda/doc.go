// Package cuda drives NVIDIA GPUs. Most programs need only Open, whose Device is a pinned.Device:
// pinned.NewFeeder copies batches to it on a CUDA stream. Build with -tags cuda.
//
//	func Count() (int, error)
//	func Describe(ordinal int) (Info, error)
//	func Open(ordinal int) (*Device, error)
//	func (*Device) Do(f func(*Thread) error) error
//	func (*Device) Close() error
//
// Do gives streams, events and kernels to programs that compute on the GPU.
//
// The build needs a C compiler, but no file of NVIDIA's. The program starts on any machine: it
// loads the driver, libcuda.so.1, at run time. If the driver is missing, Count and Open say so.
//
// go doc ignores build tags, so it lists no names here. Their comments are in cuda.go, thread.go
// and kernel.go, in the folder that this command prints:
//
//	go list -f '{{.Dir}}' github.com/shardfeed/shardfeed/pinned/cuda
package cuda
