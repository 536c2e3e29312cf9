// Dropout, with the masks of package nn. Those come from Go's PCG generator, which has one seed for each row, and
// yields one number for each value.

struct Uint128 {
	uint64 high, low;
};

// multiply_add returns a·b + c, modulo 2^128.
DEVICE Uint128 multiply_add(Uint128 a, Uint128 b, Uint128 c) {
	const uint64 low = a.low * b.low + c.low;
	return {__umul64hi(a.low, b.low) + a.high * b.low + a.low * b.high + c.high + (low < c.low), low};
}

// A Jump advances the generator by a fixed number of steps: state = state·factor + increment.
struct Jump {
	Uint128 factor, increment;
};

DEVICE Uint128 advance(Uint128 state, Jump by) { return multiply_add(state, by.factor, by.increment); }

DEVICE Jump concatenate(Jump a, Jump b) { return {multiply_add(a.factor, b.factor, {}), advance(a.increment, b)}; }

// jump returns the Jump over the given number of steps, by repeated squaring.
DEVICE Jump jump(unsigned steps) {
	Jump total = {{0, 1}, {}}, power = {{2549297995355413924, 4865540595714422341}, {6364136223846793005, 1442695040888963407}};
	for (; steps; steps /= 2, power = concatenate(power, power))
		if (steps % 2) total = concatenate(total, power);
	return total;
}

// random_bits returns the high 32 bits of the generator's output.
DEVICE uint64 random_bits(Uint128 state) {
	uint64 x = (state.high ^ state.high >> 32) * 0xda942042e4dd58b5;
	return (x ^ x >> 48) * (state.low | 1) >> 32;
}

// dropout multiplies a value by scale if its random bits are at least limit, and by 0 otherwise. It is also its own
// backward pass. A thread keeps its place in a row, so that it computes its jumps once for several rows.
KERNEL(dropout, Word *__restrict__ y, const Word *__restrict__ x, const uint64 *__restrict__ seeds, uint64 limit, float scale, int rows, int area, int groups)
USES(WRITES(y, (int64)rows * area * groups) READS(x, (int64)rows * area * groups) READS(seeds, 2 * (int64)rows))
{
	FOR_THREAD(i, area * groups);
	const Jump to_first = jump(i % groups * N * area + i / groups + 1), to_next_channel = jump(area);
	for (unsigned row = blockIdx.y; row < rows; row += gridDim.y) {
		Uint128 state = advance({seeds[2 * row], seeds[2 * row + 1]}, to_first);
		Values v = unpack(x[row * area * groups + i]);
		UNROLL(k, N) {
			v.v[k] *= random_bits(state) >= limit ? scale : 0;
			state = advance(state, to_next_channel);
		}
		y[row * area * groups + i] = pack(v);
	}
}
