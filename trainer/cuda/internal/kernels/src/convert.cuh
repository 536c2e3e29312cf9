// Conversions between the layouts of batches and checkpoints, and those of activations and filters.

// A number's type is its size in bytes, plus one of these kinds.
enum { UNSIGNED = 0, SIGNED = 16, FLOAT = 32, SIZE_MASK = 15 };

// read_integer returns x[i]. A value above 2^63-1 becomes negative.
DEVICE int64 read_integer(const char *x, int type, int64 i) {
	if (type == 1) return ((const unsigned char *)x)[i];
	if (type == 2) return ((const unsigned short *)x)[i];
	if (type == 4) return ((const unsigned *)x)[i];
	if (type == SIGNED + 1) return ((const signed char *)x)[i];
	if (type == SIGNED + 2) return ((const short *)x)[i];
	if (type == SIGNED + 4) return ((const int *)x)[i];
	return ((const int64 *)x)[i];
}

DEVICE float read_number(const char *x, int type, int64 i) {
	if (type == FLOAT + 4) return ((const float *)x)[i];
	if (type == FLOAT + 8) return (float)((const double *)x)[i];
	if (type == 8) return (float)((const uint64 *)x)[i];
	return (float)read_integer(x, type, i);
}

// from_rows converts rows of numbers, whose channels come first, to an activation, and divides them by divisor. The
// rows of y after the last row of x become 0.
KERNEL(from_rows, Word *__restrict__ y, const char *__restrict__ x, int type, float divisor, int rows, int channels, int area, int groups, int n)
USES(WRITES(y, n) READS(x, (int64)rows * channels * area * (type & 15)))
{
	FOR_THREAD(i, n);
	const unsigned first = i % groups * N, pixel = i / groups % area, row = i / groups / area;
	const int64 start = ((int64)row * channels + first) * area + pixel;
	const int count = row < rows ? channels - first : 0;
	Values out = {};
	if (type == 1) { // without the choice of a type between them, the loads of pixels overlap
		UNROLL(k, N) if (k < count) out.v[k] = ((const unsigned char *)x)[start + k * area];
	} else {
		UNROLL(k, N) if (k < count) out.v[k] = read_number(x, type, start + k * area);
	}
	if (divisor != 1) UNROLL(k, N) if (k < count) out.v[k] /= divisor;
	y[i] = pack(out);
}

// element_index returns where an activation stores value number column of a row whose channels come first.
DEVICE int64 element_index(unsigned row, unsigned column, unsigned area, unsigned groups) {
	return ((int64)row * area + column % area) * groups * N + column / area;
}

// to_rows converts an activation to rows of float32, whose channels come first.
KERNEL(to_rows, float *__restrict__ y, const Element *__restrict__ x, int channels, int area, int groups, int n)
USES(WRITES(y, n) READS(x, (int64)n / channels * groups * N))
{
	FOR_THREAD(i, n);
	const unsigned columns = channels * area;
	y[i] = to_float(x[element_index(i / columns, i % columns, area, groups)]);
}

// regroup divides the rows of x into another number of channels.
KERNEL(regroup, Word *__restrict__ y, const Element *__restrict__ x, int x_area, int x_groups, int channels, int area, int groups, int n)
USES(WRITES(y, n) READS(x, (int64)n / groups / area * x_area * x_groups * N))
{
	FOR_THREAD(i, n);
	const unsigned first = i % groups * N, pixel = i / groups % area, row = i / groups / area;
	Values out = {};
	UNROLL(k, N) if (first + k < channels) out.v[k] = to_float(x[element_index(row, (first + k) * area + pixel, x_area, x_groups)]);
	y[i] = pack(out);
}

// to_filter converts weights of the shape [out][in][taps] to a filter of [padded out][taps][groups] Words.
KERNEL(to_filter, Word *__restrict__ filter, const float *__restrict__ weight, int out, int in, int taps, int groups, int n)
USES(WRITES(filter, n) READS(weight, (int64)out * in * taps))
{
	FOR_THREAD(i, n);
	const unsigned first = i % groups * N, tap = i / groups % taps, o = i / groups / taps;
	Values w = {};
	UNROLL(k, N) if (o < out && first + k < in) w.v[k] = weight[(o * in + first + k) * taps + tap];
	filter[i] = pack(w);
}

// add_filter adds the gradient of a filter, whose pixels have pitch channels, to the gradient of the weights.
KERNEL(add_filter, float *__restrict__ grad, const Element *__restrict__ filter, int in, int taps, int pitch, int n)
USES(WRITES(grad, n) READS(filter, (int64)n / in * pitch))
{
	FOR_THREAD(i, n);
	const unsigned tap = i % taps, c = i / taps % in, o = i / taps / in;
	grad[i] += to_float(filter[(o * taps + tap) * pitch + c]);
}

#if !BF16
KERNEL(clear, Word *y, int n)
USES(WRITES(y, n))
{
	FOR_THREAD(i, n);
	y[i] = {};
}
#endif
