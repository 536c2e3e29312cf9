// Package neon contains the SIMD image processing functions, called kernels, for arm64. They use only the Advanced
// SIMD instructions of ARMv8.0, which every arm64 CPU supports. Each kernel matches a portable function in the
// calling package bit for bit, and is tested against it there.
//
// Kernels have no bounds checks. The caller must trim the slices to the lengths that the kernel's comment requires,
// and process the remaining pixels with the portable function. A pixel is 4 bytes.
//
// bench/instructions.py counts the instructions per pixel of each kernel and its portable equivalent, by running the
// calling packages' BenchmarkKernel under QEMU.
//
// Go's assembler lacks most NEON arithmetic instructions, so instructions.h encodes them. All kernels are in one
// package because the go command only detects changes to header files in the package's directory.
package neon
