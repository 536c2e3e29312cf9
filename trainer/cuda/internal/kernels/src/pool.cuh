// Pooling. Max pooling is fused with the normalization before it, so that the normalized image is never stored.

// Taps holds the position of the maximum within its window, for each channel of a Word.
template <class Tap> struct alignas(N * sizeof(Tap)) Taps {
	Tap at[N];
};

// find_maxima stores in y the values of x that are the highest in their window after the normalization. The first of
// equal values wins, and a NaN wins over all. Padding never wins, so each window must contain a value of x.
template <class Tap> DEVICE void find_maxima(Word *y, Taps<Tap> *taps, const Word *x, const float *table, WINDOW, int pixels, int groups) {
	if (GROUP >= groups) return;
	const Norm norm = load_norm(table, groups, GROUP);
	for (unsigned p = FIRST_PIXEL; p < pixels; p += PIXEL_STEP) {
		const int left = p % out_width * stride - padding, top = p / out_width % out_height * stride - padding;
		const unsigned image = p / out_width / out_height;
		Values best, highest;
		unsigned best_tap[N];
		// A tap in the padding repeats the nearest pixel, which is also in the window, and cannot win twice. So the
		// loads need no conditions, and overlap.
		UNROLL(dy, size) UNROLL(dx, size) {
			const int row = min(max(top + dy, 0), height - 1), column = min(max(left + dx, 0), width - 1);
			const Values v = unpack(x[((image * height + row) * width + column) * groups + GROUP]), key = normalize(v, norm);
			UNROLL(k, N) if (dy + dx == 0 || (!(key.v[k] <= highest.v[k]) && highest.v[k] == highest.v[k])) {
				best.v[k] = v.v[k];
				highest.v[k] = key.v[k];
				best_tap[k] = (row - top) * size + column - left;
			}
		}
		y[p * groups + GROUP] = pack(best);
		Taps<Tap> found;
		UNROLL(k, N) found.at[k] = best_tap[k];
		if (taps) taps[p * groups + GROUP] = found;
	}
}

// spread_gradient sums dy over the windows in which a value of x was the highest. Windows may overlap. With a
// normalization table, it continues with the backward pass of the normalization.
template <class Tap> DEVICE void spread_gradient(Word *dx, const Word *dy, const Taps<Tap> *taps, const Word *x, const float *table, const float *slopes, WINDOW, int pixels, int groups) {
	if (GROUP >= groups) return;
	const Slopes s = table ? load_slopes(table, slopes, groups, GROUP) : Slopes{};
	const int overlap = (size + stride - 1) / stride; // the most windows that contain a pixel, in each direction
	for (unsigned p = FIRST_PIXEL; p < pixels; p += PIXEL_STEP) {
		const unsigned column = p % width + padding, row = p / width % height + padding, image = p / width / height;
		const Word input = table ? x[p * groups + GROUP] : Word{};
		Values sum = {};
		UNROLL(up, overlap) UNROLL(back, overlap) {
			const unsigned out_row = row / stride - up, out_column = column / stride - back;
			const unsigned tap_row = row - out_row * stride, tap_column = column - out_column * stride;
			const bool is_window = out_row < out_height && out_column < out_width;
			if (!is_window || max(tap_row, tap_column) >= size) continue;
			const unsigned window = ((image * out_height + out_row) * out_width + out_column) * groups + GROUP;
			const Values g = unpack(dy[window]);
			const Taps<Tap> winners = taps[window];
			UNROLL(k, N) if (winners.at[k] == tap_row * size + tap_column) sum.v[k] += g.v[k];
		}
		dx[p * groups + GROUP] = pack(table ? input_gradient(sum, unpack(input), s) : sum);
	}
}

// The max_pool kernels store a tap in tap_bytes bytes: 1 for the usual windows, which are unrolled, and 4 for others.
// pixels counts those of the output.
KERNEL(max_pool, Word *__restrict__ y, char *__restrict__ taps, const Word *__restrict__ x, const float *table, int tap_bytes, WINDOW, int pixels, int groups)
USES(WRITES(y, (int64)pixels * groups) WRITES(taps, (int64)pixels * groups * N * tap_bytes) READS(x, (int64)pixels / out_height / out_width * height * width * groups) READS(table, (int64)NORM_ROWS * groups * N))
{
	if (tap_bytes == 4) find_maxima(y, (Taps<unsigned> *)taps, x, table, height, width, size, stride, padding, out_height, out_width, pixels, groups);
	else if (size == 2) find_maxima(y, (Taps<unsigned char> *)taps, x, table, height, width, 2, 2, padding, out_height, out_width, pixels, groups);
	else find_maxima(y, (Taps<unsigned char> *)taps, x, table, height, width, 3, 2, padding, out_height, out_width, pixels, groups);
}

KERNEL(max_pool_back, Word *__restrict__ dx, const Word *__restrict__ dy, const char *__restrict__ taps, const Word *__restrict__ x, const float *table, const float *slopes, int tap_bytes, WINDOW, int pixels, int groups)
USES(WRITES(dx, (int64)pixels * groups) READS(dy, (int64)pixels / height / width * out_height * out_width * groups) READS(taps, (int64)pixels / height / width * out_height * out_width * groups * N * tap_bytes) READS(x, (int64)pixels * groups) READS(table, (int64)NORM_ROWS * groups * N) READS(slopes, (int64)SLOPE_ROWS * groups * N))
{
	if (tap_bytes == 4) spread_gradient(dx, dy, (const Taps<unsigned> *)taps, x, table, slopes, height, width, size, stride, padding, out_height, out_width, pixels, groups);
	else if (size == 2) spread_gradient(dx, dy, (const Taps<unsigned char> *)taps, x, table, slopes, height, width, 2, 2, padding, out_height, out_width, pixels, groups);
	else spread_gradient(dx, dy, (const Taps<unsigned char> *)taps, x, table, slopes, height, width, 3, 2, padding, out_height, out_width, pixels, groups);
}

// average_pool computes the mean of each channel of an image. A tiled block computes one image at a time.
KERNEL(average_pool, Element *__restrict__ y, const Word *__restrict__ x, int rows, int area, int groups)
USES(WRITES(y, (int64)rows * groups * N) READS(x, (int64)rows * area * groups))
{
	const int channel = tile_channel(groups);
	for (unsigned row = blockIdx.y; row < rows; row += gridDim.y) {
		Values sum = {};
		for (unsigned p = threadIdx.y; p < area && GROUP < groups; p += blockDim.y) {
			const Values v = unpack(x[(row * area + p) * groups + GROUP]);
			UNROLL(k, N) sum.v[k] += v.v[k];
		}
		const float total = sum_tile(sum.v);
		if (channel >= 0) y[row * groups * N + channel] = to_element(total / area);
	}
}

KERNEL(average_pool_back, Word *__restrict__ dx, const Word *__restrict__ dy, int area, int groups, int n)
USES(WRITES(dx, n) READS(dy, n / area))
{
	FOR_THREAD(i, n);
	Values v = unpack(dy[i / groups / area * groups + i % groups]);
	UNROLL(k, N) v.v[k] /= area;
	dx[i] = pack(v);
}
