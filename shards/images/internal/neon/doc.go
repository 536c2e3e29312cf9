// Package neon has the image kernels for arm64. They use only the Advanced SIMD instructions of
// ARMv8.0, which every such processor has. Each kernel gives the same bits as a portable function
// in the package that calls it, and is tested against it there.
//
// Kernels check no bounds. The caller cuts the slices to the lengths that a kernel's comment names,
// and leaves the remaining pixels to the portable function. A pixel has 4 bytes.
//
// bench/instructions.py counts each kernel's instructions a pixel under qemu, beside those of its
// portable twin. It runs BenchmarkKernel of the calling packages.
//
// Go's assembler lacks most of NEON's arithmetic, so instructions.h encodes it. All kernels are in
// this package because the go command notices changes only to the headers in a package's own folder.
package neon
