// The trainer's kernels. make.sh compiles them twice: with BF16=0 for float32 activations, and with BF16=1 for
// bfloat16. Both real and simulated GPUs run the resulting PTX.
//
// An activation is stored as [pixels][groups] Words, with the channels last. The channels after the last real one, up
// to a whole Word, are 0. Sums have a fixed order, so equal inputs give equal bits. A null pointer omits the step
// that it belongs to.

#include "types.cuh"

#if BF16
#define NAME(name) name##_bf16
#else
#define NAME(name) name
#endif

// KERNEL begins the definition of a kernel. The USES line after it lists the memory that the kernel reads and
// writes, for the simulated GPU.
#define KERNEL(name, ...) extern "C" __global__ void __launch_bounds__(THREADS) NAME(name)(__VA_ARGS__)
#define USES(ranges)

#include "vectors.cuh"

#include "convert.cuh"
#include "dropout.cuh"
#include "loss.cuh"
#include "normalize.cuh"
#include "pool.cuh"
#include "products.cuh"

#if !BF16
#include "gradients.cuh"
#endif
