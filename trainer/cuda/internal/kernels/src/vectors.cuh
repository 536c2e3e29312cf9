// Wide loads and stores, and reductions by whole blocks.

#define DEVICE __device__ __forceinline__
#define UNROLL(i, n) _Pragma("unroll") for (int i = 0; i < (n); i++)

// FOR_THREAD declares the index i of a thread in a one-dimensional grid, and ends the threads from n on.
#define FOR_THREAD(i, n)                                    \
	const unsigned i = blockIdx.x * blockDim.x + threadIdx.x; \
	if (i >= (unsigned)(n)) return

// In a tiled kernel, a thread keeps one GROUP of channels, and visits every PIXEL_STEP-th pixel from FIRST_PIXEL on.
// It loads the Words of several pixels before it uses the first one, to hide the latency of memory.
#define GROUP (blockIdx.x * blockDim.x + threadIdx.x)
#define FIRST_PIXEL (blockIdx.y * blockDim.y + threadIdx.y)
#define PIXEL_STEP (gridDim.y * blockDim.y)

// Values holds the channels of a Word as float32.
struct Values {
	float v[N];
};

DEVICE bool is_finite(float x) { return (__float_as_uint(x) & 0x7f800000) != 0x7f800000; }

DEVICE Values unpack(Word w) {
	Values x;
	UNROLL(k, N) x.v[k] = __uint_as_float(!BF16 ? w.u[k % 4] : k % 2 ? w.u[k / 2] & 0xffff0000 : w.u[k / 2] << 16);
	return x;
}

// pack rounds to the nearest Element, ties to even.
DEVICE Word pack(Values x) {
	Word w;
#if BF16
	UNROLL(k, 4) asm("cvt.rn.bf16x2.f32 %0, %1, %2;" : "=r"(w.u[k]) : "f"(x.v[2 * k + 1]), "f"(x.v[2 * k]));
#else
	UNROLL(k, 4) w.u[k] = __float_as_uint(x.v[k]);
#endif
	return w;
}

DEVICE float to_float(Element x) { return BF16 ? __uint_as_float((unsigned)x << 16) : x; }

DEVICE Element to_element(float x) { return BF16 ? (Element)(pack({x}).u[0] & 0xffff) : (Element)x; }

// load_floats returns N floats from an address that is aligned to 16 bytes.
DEVICE Values load_floats(const float *from) {
	Values x;
	UNROLL(part, N / 4) {
		const Word w = ((const Word *)from)[part];
		UNROLL(k, 4) x.v[4 * part + k] = __uint_as_float(w.u[k]);
	}
	return x;
}

// table_row returns the entries of a table's row for one group of channels.
DEVICE Values table_row(const float *table, int row, int groups, int group) { return load_floats(table + ((int64)row * groups + group) * N); }

struct Sum {
	template <class T> __device__ T operator()(T a, T b) const { return a + b; }
};

struct Max {
	template <class T> __device__ T operator()(T a, T b) const { return max(a, b); }
};

// reduce_block combines x over the threads of a one-dimensional block whose indices are equal modulo lanes, and
// returns the result to each of them. The size of the block and lanes must be powers of two.
template <class T, class Combine> DEVICE T reduce_block(T x, Combine combine, unsigned lanes = 1) {
	__shared__ T shared[THREADS];
	shared[threadIdx.x] = x;
	__syncthreads();
	for (unsigned half = blockDim.x / 2; half >= lanes; half /= 2) {
		if (threadIdx.x < half) shared[threadIdx.x] = x = combine(x, shared[threadIdx.x + half]);
		__syncthreads();
	}
	x = shared[threadIdx.x % lanes];
	__syncthreads(); // the next reduction overwrites the result
	return x;
}

// tile_channel returns the channel whose sum this thread receives from sum_tile, or -1 if there is none.
DEVICE int tile_channel(int groups) {
	const unsigned thread = threadIdx.y * blockDim.x + threadIdx.x;
	const unsigned channel = blockIdx.x * blockDim.x * N + thread;
	return thread < blockDim.x * N && channel < groups * N ? (int)channel : -1;
}

// sum_tile adds up each channel of x over the threads of a tiled block.
template <class T> DEVICE T sum_tile(const T (&x)[N]) {
	__shared__ T shared[THREADS * N];
	const unsigned thread = threadIdx.y * blockDim.x + threadIdx.x, channels = blockDim.x * N;
	UNROLL(k, N) shared[thread * N + k] = x[k];
	__syncthreads();
	T sum = 0;
	if (thread < channels)
		for (unsigned y = 0; y < blockDim.y; y++) sum += shared[y * channels + thread];
	__syncthreads(); // the next sum overwrites the terms
	return sum;
}
