// The kernels that process the gradients of all parameters: checks, norms, compression and the optimizers.

// A Span is the up to four neighboring values of a vector that a thread processes. Only whole, aligned Spans are
// accessed with one instruction.
struct Span {
	int64 from;
	int count;
};

// span_at returns the part of [from, to) that lies in the four values from start on.
DEVICE Span span_at(int64 start, int64 from, int64 to) {
	from = max(from, start);
	return {from, (int)max(min(to, start + 4) - from, 0ll)};
}

DEVICE bool is_whole_word(const float *x, Span s) { return s.count == 4 && (uint64)(x + s.from) % 16 == 0; }

// load_span returns the values of x in s, followed by zeros.
DEVICE Values load_span(const float *x, Span s) {
	if (is_whole_word(x, s)) return load_floats(x + s.from);
	Values q = {};
	UNROLL(k, 4) if (k < s.count) q.v[k] = x[s.from + k];
	return q;
}

DEVICE void store_span(float *x, Span s, Values q) {
	if (is_whole_word(x, s)) *(Word *)(x + s.from) = pack(q);
	else UNROLL(k, 4) if (k < s.count) x[s.from + k] = q.v[k];
}

// find_run returns the Run of this block.
DEVICE Run find_run(const Run *runs, int count) {
	int low = 0;
	for (int high = count; high - low > 1;) {
		const int middle = (low + high) / 2;
		if (runs[middle].first_block <= blockIdx.x) low = middle;
		else high = middle;
	}
	return runs[low];
}

// span_in returns this thread's part of its block's Run.
DEVICE Span span_in(Run run) { return span_at((run.from & ~3ll) + 4 * ((blockIdx.x - run.first_block) * THREADS + threadIdx.x), run.from, run.to); }

// last_not_finite stores for each block the index of the last infinity or NaN that it has seen, or -1.
KERNEL(last_not_finite, int *last, const float *x, int n)
USES(WRITES(last, grid.x) READS(x, n))
{
	const int64 before = (uint64)x / 4 % 4; // the number of values between the last aligned address and x
	int found = -1;
	for (int64 start = 4ll * (blockIdx.x * THREADS + threadIdx.x) - before; start < n; start += 4ll * gridDim.x * THREADS) {
		const Span s = span_at(start, 0, n);
		const Values q = load_span(x, s);
		UNROLL(k, 4) if (!is_finite(q.v[k])) found = s.from + k;
	}
	found = reduce_block(found, Max());
	if (threadIdx.x == 0) last[blockIdx.x] = found;
}

// squares sums the squares of each block's values. sum_runs then adds up those sums, with one block for each Run.
KERNEL(squares, double *partial, const float *x, const Run *runs, int count, int64 length)
USES(WRITES(partial, grid.x) READS(x, length) READS(runs, count))
{
	const Values q = load_span(x, span_in(find_run(runs, count)));
	double sum = 0;
	UNROLL(k, 4) sum += (double)q.v[k] * q.v[k];
	sum = reduce_block(sum, Sum());
	if (threadIdx.x == 0) partial[blockIdx.x] = sum;
}

KERNEL(sum_runs, double *sums, const double *partial, const Run *runs, int blocks)
USES(WRITES(sums, grid.x) READS(partial, blocks) READS(runs, grid.x))
{
	const int64 end = blockIdx.x + 1 < gridDim.x ? runs[blockIdx.x + 1].first_block : blocks;
	double sum = 0;
	for (int64 i = runs[blockIdx.x].first_block + threadIdx.x; i < end; i += THREADS) sum += partial[i];
	sum = reduce_block(sum, Sum());
	if (threadIdx.x == 0) sums[blockIdx.x] = sum;
}

// to_bf16 rounds to the nearest bfloat16, ties to even. overflows counts finite values that become infinite.
KERNEL(to_bf16, unsigned short *y, const float *x, int *overflows, int n)
USES(WRITES(y, n) READS(x, n) WRITES(overflows, 1))
{
	FOR_THREAD(i, n);
	const unsigned bits = __float_as_uint(x[i]);
	if (x[i] != x[i]) {
		y[i] = (unsigned short)(bits >> 16 | 0x40);
		return;
	}
	y[i] = (unsigned short)((bits + 0x7fff + (bits >> 16 & 1)) >> 16);
	if (is_finite(x[i]) && (y[i] & 0x7f80) == 0x7f80) atomicAdd(overflows, 1);
}

// from_bf16 converts the sum x of all ranks' values, of which mine are this rank's. overflows counts sums that are
// infinite though this rank's value is finite.
KERNEL(from_bf16, float *y, const unsigned short *x, const unsigned short *mine, int *overflows, int n)
USES(WRITES(y, n) READS(x, n) READS(mine, n) WRITES(overflows, 1))
{
	FOR_THREAD(i, n);
	y[i] = __uint_as_float((unsigned)x[i] << 16);
	if ((x[i] & 0x7f80) == 0x7f80 && (mine[i] & 0x7f80) != 0x7f80) atomicAdd(overflows, 1);
}

// The optimizers have the formulas of package optim, and round each operation in the same way. They clear the
// gradients.

DEVICE float scale_and_clip(float grad, float scale, float clip) {
	if (scale != 1) grad = __fmul_rn(grad, scale);
	if (clip > 0) {
		if (grad > clip) grad = clip;
		if (grad < -clip) grad = -clip;
	}
	return grad;
}

DEVICE float flush_subnormal(float x) { return (__float_as_uint(x) & 0x7f800000) ? x : 0; }

KERNEL(sgd, float *value, float *grad, float *momenta, float scale, float clip, float rate, float mu, int nesterov, const Run *runs, int count, int64 length)
USES(WRITES(value, length) WRITES(grad, length) WRITES(momenta, length) READS(runs, count))
{
	const Run run = find_run(runs, count);
	const Span s = span_in(run);
	const float decay = (float)run.decay;
	const Values grads = load_span(grad, s);
	Values v = load_span(value, s), m = momenta ? load_span(momenta, s) : Values{};
	UNROLL(k, 4) {
		float g = scale_and_clip(grads.v[k], scale, clip);
		if (decay != 0) g = __fadd_rn(g, __fmul_rn(v.v[k], decay));
		if (momenta) {
			m.v[k] = flush_subnormal(__fadd_rn(__fmul_rn(m.v[k], mu), g));
			g = nesterov ? __fadd_rn(g, __fmul_rn(m.v[k], mu)) : m.v[k];
		}
		v.v[k] = __fadd_rn(v.v[k], -__fmul_rn(g, rate));
	}
	store_span(value, s, v);
	store_span(grad, s, {});
	if (momenta) store_span(momenta, s, m);
}

// In adamw, fresh is 1-β₁, kept is β₂, and fresh_square is 1-β₂.
KERNEL(adamw, float *value, float *grad, float *average, float *squared, float scale, float clip, double decay_rate, float fresh, float kept, float fresh_square, float rate, float eps, int keep_subnormal, const Run *runs, int count, int64 length)
USES(WRITES(value, length) WRITES(grad, length) WRITES(average, length) WRITES(squared, length) READS(runs, count))
{
	const Run run = find_run(runs, count);
	const Span s = span_in(run);
	const float keep = (float)(1 - __dmul_rn(decay_rate, run.decay));
	const Values grads = load_span(grad, s);
	Values v = load_span(value, s), averages = load_span(average, s), squares = load_span(squared, s);
	UNROLL(k, 4) {
		const float g = scale_and_clip(grads.v[k], scale, clip);
		const float m = __fadd_rn(averages.v[k], __fmul_rn(__fadd_rn(g, -averages.v[k]), fresh));
		const float square = __fadd_rn(__fmul_rn(squares.v[k], kept), __fmul_rn(__fmul_rn(g, fresh_square), g));
		averages.v[k] = keep_subnormal ? m : flush_subnormal(m);
		squares.v[k] = keep_subnormal ? square : flush_subnormal(square);
		if (keep != 1) v.v[k] = __fmul_rn(v.v[k], keep);
		v.v[k] = __fadd_rn(v.v[k], -__fmul_rn(rate, m / __fadd_rn(sqrtf(square), eps)));
	}
	store_span(value, s, v);
	store_span(grad, s, {});
	store_span(average, s, averages);
	store_span(squared, s, squares);
}
