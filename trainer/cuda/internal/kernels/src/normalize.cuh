// Batch normalization, fused with a bias, the addition of a shortcut and ReLU.
//
// Sums over a channel take two kernels. The blocks of a tiled kernel store partial sums, as float64 of the shape
// [blocks][2][pitch], and a finish kernel adds those up. The tiled kernel visits the last pixels first, because the
// previous kernel has left them in the cache.

// Norm holds the entries of a normalization table for one group of channels.
struct Norm {
	Values mean, scale, bias;
};

// load_norm returns a group's entries of table. Without a table, it returns a Norm that changes nothing.
DEVICE Norm load_norm(const float *table, int groups, int group) {
	if (table) return {table_row(table, MEAN, groups, group), table_row(table, SCALE, groups, group), table_row(table, BIAS, groups, group)};
	Norm identity = {};
	UNROLL(k, N) identity.scale.v[k] = 1;
	return identity;
}

DEVICE Values normalize(Values x, const Norm &norm) {
	UNROLL(k, N) x.v[k] = fmaf(x.v[k] - norm.mean.v[k], norm.scale.v[k], norm.bias.v[k]);
	return x;
}

// Slopes holds the factors of the backward pass for one group of channels.
struct Slopes {
	Values mean, scale, offset, slope;
};

DEVICE Slopes load_slopes(const float *norm, const float *slopes, int groups, int group) {
	return {table_row(norm, MEAN, groups, group), table_row(norm, SCALE, groups, group), table_row(slopes, OFFSET, groups, group), table_row(slopes, SLOPE, groups, group)};
}

// input_gradient returns the gradient with respect to x, given the gradient dy with respect to the normalized x.
DEVICE Values input_gradient(Values dy, Values x, const Slopes &s) {
	UNROLL(k, N) dy.v[k] = fmaf(s.mean.v[k] - x.v[k], s.slope.v[k], dy.v[k] - s.offset.v[k]) * s.scale.v[k];
	return dy;
}

// apply_mask sets the channels to 0 whose bits in mask are 0.
DEVICE Values apply_mask(Values x, unsigned mask) {
	UNROLL(k, N) if (!(mask >> k & 1)) x.v[k] = 0;
	return x;
}

DEVICE void store_partial(double *partial, int groups, int channel, double first, double second) {
	partial[(int64)2 * blockIdx.y * groups * N + channel] = first;
	partial[((int64)2 * blockIdx.y + 1) * groups * N + channel] = second;
}

// moments computes the partial sums of x and x². To avoid cancellation in float32, a thread sums the differences from
// its first pixel, and corrects the result in float64.
KERNEL(moments, double *partial, const Word *__restrict__ x, int pixels, int groups)
USES(WRITES(partial, (int64)grid.y * 2 * groups * N) READS(x, (int64)pixels * groups))
{
	double totals[N] = {}, square_totals[N] = {};
	if (GROUP < groups && FIRST_PIXEL < pixels) {
		const unsigned origin_pixel = pixels - 1 - FIRST_PIXEL;
		const Values origin = unpack(x[origin_pixel * groups + GROUP]);
		Values sum = {}, squares = {};
		for (unsigned p = FIRST_PIXEL; p < pixels; p += 4 * PIXEL_STEP) {
			Word words[4];
			UNROLL(u, 4) words[u] = x[(p + u * PIXEL_STEP < pixels ? pixels - 1 - p - u * PIXEL_STEP : origin_pixel) * groups + GROUP];
			UNROLL(u, 4) UNROLL(k, N) {
				const float difference = unpack(words[u]).v[k] - origin.v[k];
				sum.v[k] += difference;
				squares.v[k] = fmaf(difference, difference, squares.v[k]);
			}
		}
		const double count = origin_pixel / PIXEL_STEP + 1;
		UNROLL(k, N) {
			totals[k] = sum.v[k] + count * origin.v[k];
			square_totals[k] = squares.v[k] + origin.v[k] * (sum.v[k] + totals[k]);
		}
	}
	const double a = sum_tile(totals), b = sum_tile(square_totals);
	const int channel = tile_channel(groups);
	if (channel >= 0) store_partial(partial, groups, channel, a, b);
}

// activate computes y = normalize(x) + other, followed by ReLU if relu is set. Without a normalization table, it adds
// bias instead. The bits of mask record which outputs are positive. A NaN stays NaN, so that the loss shows it.
KERNEL(activate, Word *__restrict__ y, unsigned char *__restrict__ mask, const Word *__restrict__ x, const Word *__restrict__ other, const float *table, const float *bias, int relu, int channels, int pixels, int groups)
USES(WRITES(y, (int64)pixels * groups) WRITES(mask, (int64)pixels * groups) READS(x, (int64)pixels * groups) READS(other, (int64)pixels * groups) READS(table, (int64)NORM_ROWS * groups * N) READS(bias, channels))
{
	if (GROUP >= groups) return;
	Norm norm = load_norm(table, groups, GROUP);
	if (bias) UNROLL(k, N) if (GROUP * N + k < channels) norm.bias.v[k] = bias[GROUP * N + k];
	for (unsigned p = FIRST_PIXEL; p < pixels; p += 2 * PIXEL_STEP) {
		Word xs[2], others[2] = {};
		UNROLL(u, 2) {
			const unsigned i = min(p + u * PIXEL_STEP, pixels - 1) * groups + GROUP;
			xs[u] = x[i];
			if (other) others[u] = other[i];
		}
		UNROLL(u, 2) if (p + u * PIXEL_STEP < pixels) {
			const unsigned i = (p + u * PIXEL_STEP) * groups + GROUP;
			Values v = normalize(unpack(xs[u]), norm);
			unsigned positive = 0;
			UNROLL(k, N) {
				v.v[k] += unpack(others[u]).v[k];
				positive |= (v.v[k] > 0) << k;
				if (relu && v.v[k] <= 0) v.v[k] = 0;
			}
			y[i] = pack(v);
			if (mask) mask[i] = positive;
		}
	}
}

// activate_back computes g = dy + dy2, with 0 where mask has no bit. It stores g, and the partial sums of g and of
// g·(x - mean).
KERNEL(activate_back, Word *__restrict__ g, double *partial, const Word *__restrict__ dy, const Word *__restrict__ dy2, const unsigned char *__restrict__ mask, const Word *__restrict__ x, const float *table, int pixels, int groups)
USES(WRITES(g, (int64)pixels * groups) WRITES(partial, (int64)grid.y * 2 * groups * N) READS(dy, (int64)pixels * groups) READS(dy2, (int64)pixels * groups) READS(mask, (int64)pixels * groups) READS(x, (int64)pixels * groups) READS(table, (int64)NORM_ROWS * groups * N))
{
	Values sum = {}, products = {};
	if (GROUP < groups) {
		const Values mean = table ? table_row(table, MEAN, groups, GROUP) : Values{};
		for (unsigned p = FIRST_PIXEL; p < pixels; p += 2 * PIXEL_STEP) {
			Word dys[2], dy2s[2] = {}, xs[2] = {};
			unsigned masks[2];
			UNROLL(u, 2) {
				const unsigned i = (pixels - 1 - min(p + u * PIXEL_STEP, pixels - 1)) * groups + GROUP;
				dys[u] = dy[i];
				if (dy2) dy2s[u] = dy2[i];
				if (x) xs[u] = x[i];
				masks[u] = mask ? mask[i] : 0xff;
			}
			UNROLL(u, 2) if (p + u * PIXEL_STEP < pixels) {
				Values v = unpack(dys[u]);
				UNROLL(k, N) v.v[k] += unpack(dy2s[u]).v[k];
				const Word rounded = pack(apply_mask(v, masks[u])); // the sums must be those of the g that later kernels read
				if (g) g[(pixels - 1 - p - u * PIXEL_STEP) * groups + GROUP] = rounded;
				v = unpack(rounded);
				UNROLL(k, N) {
					sum.v[k] += v.v[k];
					products.v[k] = fmaf(v.v[k], unpack(xs[u]).v[k] - mean.v[k], products.v[k]);
				}
			}
		}
	}
	if (!partial) return;
	const float a = sum_tile(sum.v), b = sum_tile(products.v);
	const int channel = tile_channel(groups);
	if (channel >= 0) store_partial(partial, groups, channel, a, b);
}

// normalize_back computes the gradient with respect to the input of a normalization.
KERNEL(normalize_back, Word *__restrict__ dx, const Word *__restrict__ dy, const unsigned char *__restrict__ mask, const Word *__restrict__ x, const float *table, const float *slopes, int pixels, int groups)
USES(WRITES(dx, (int64)pixels * groups) READS(dy, (int64)pixels * groups) READS(mask, (int64)pixels * groups) READS(x, (int64)pixels * groups) READS(table, (int64)NORM_ROWS * groups * N) READS(slopes, (int64)SLOPE_ROWS * groups * N))
{
	if (GROUP >= groups) return;
	const Slopes s = load_slopes(table, slopes, groups, GROUP);
	for (unsigned p = FIRST_PIXEL; p < pixels; p += 2 * PIXEL_STEP) {
		Word dys[2], xs[2];
		unsigned masks[2];
		UNROLL(u, 2) {
			const unsigned i = min(p + u * PIXEL_STEP, pixels - 1) * groups + GROUP;
			dys[u] = dy[i];
			xs[u] = x[i];
			masks[u] = mask ? mask[i] : 0xff;
		}
		UNROLL(u, 2) if (p + u * PIXEL_STEP < pixels) {
			dx[(p + u * PIXEL_STEP) * groups + GROUP] = pack(input_gradient(apply_mask(unpack(dys[u]), masks[u]), unpack(xs[u]), s));
		}
	}
}

#if !BF16
// Each block of a finish kernel handles FINISH_CHANNELS channels.
#define FINISH_CHANNELS 4
#define FINISH_CHANNEL (blockIdx.x * FINISH_CHANNELS + threadIdx.x % FINISH_CHANNELS)

struct alignas(16) Sums {
	double first, second;
	__device__ Sums operator+(Sums other) const { return {first + other.first, second + other.second}; }
};

// add_partials returns the sums of this thread's FINISH_CHANNEL.
DEVICE Sums add_partials(const double *partial, int blocks, int pitch) {
	Sums sums = {};
	_Pragma("unroll 4") for (int64 block = threadIdx.x / FINISH_CHANNELS; block < blocks; block += THREADS / FINISH_CHANNELS)
		sums = sums + Sums{partial[2 * block * pitch + FINISH_CHANNEL], partial[(2 * block + 1) * pitch + FINISH_CHANNEL]};
	return reduce_block(sums, Sum(), FINISH_CHANNELS);
}

// finish_totals stores this rank's sums, as [2][pitch], followed by the number of values in a channel. The ranks of
// a synchronized BatchNorm then add up their totals.
KERNEL(finish_totals, double *totals, const double *partial, double count, int blocks, int pitch)
USES(WRITES(totals, 2 * (int64)pitch + 1) READS(partial, (int64)blocks * 2 * pitch))
{
	const Sums sums = add_partials(partial, blocks, pitch);
	if (threadIdx.x >= FINISH_CHANNELS) return;
	totals[FINISH_CHANNEL] = sums.first;
	totals[pitch + FINISH_CHANNEL] = sums.second;
	if (FINISH_CHANNEL == 0) totals[2 * pitch] = count;
}

// finish_norm fills a normalization table from the sums of count values, or from the totals of all ranks. It moves
// the running statistics by a tenth towards those of the batch. If there are no values, it uses the running statistics.
KERNEL(finish_norm, float *table, float *running_mean, float *running_var, float *batches, const float *weight, const float *bias, const double *partial, const double *totals, double count, int blocks, int channels, int pitch)
USES(WRITES(table, (int64)NORM_ROWS * pitch) ACCESSES(running_mean, channels, count || totals) ACCESSES(running_var, channels, count || totals) WRITES(batches, count || totals) READS(weight, channels) READS(bias, channels) READS(partial, (int64)blocks * 2 * pitch) READS(totals, 2 * (int64)pitch + 1))
{
	Sums sums = add_partials(partial, blocks, pitch);
	const int c = FINISH_CHANNEL;
	if (threadIdx.x >= FINISH_CHANNELS) return;
	if (c >= channels) {
		UNROLL(row, NORM_ROWS) table[(int64)row * pitch + c] = 0;
		return;
	}
	if (totals) {
		sums = {totals[c], totals[pitch + c]};
		count = totals[2 * pitch];
	}
	double mean = running_mean[c], variance = running_var[c];
	if (count > 1) {
		const double old_mean = mean, old_variance = variance;
		mean = sums.first / count;
		variance = sums.second / count - mean * mean;
		if (variance < 0) variance = 0;
		running_mean[c] = (float)(0.9 * old_mean + 0.1 * mean);
		running_var[c] = (float)(0.9 * old_variance + 0.1 * variance * count / (count - 1));
		if (c == 0) batches[0]++;
	}
	const double inverse = 1 / sqrt(variance + 1e-5);
	table[(int64)MEAN * pitch + c] = (float)mean;
	table[(int64)SCALE * pitch + c] = (float)(inverse * weight[c]);
	table[(int64)BIAS * pitch + c] = bias[c];
	table[(int64)INVERSE_DEVIATION * pitch + c] = (float)inverse;
}

// finish_back adds this rank's sums from activate_back to the gradients of the weight and the bias. It fills a table
// of slopes from the same sums of count values, or from the totals of all ranks. Without values, the slopes are 0,
// which is right if the forward pass used the running statistics.
KERNEL(finish_back, float *slopes, float *weight_grad, float *bias_grad, const float *table, const double *partial, const double *totals, double count, int blocks, int channels, int pitch)
USES(WRITES(slopes, (int64)SLOPE_ROWS * pitch) WRITES(weight_grad, channels) WRITES(bias_grad, channels) READS(table, (int64)NORM_ROWS * pitch) READS(partial, (int64)blocks * 2 * pitch) READS(totals, 2 * (int64)pitch + 1))
{
	Sums sums = add_partials(partial, blocks, pitch);
	const int c = FINISH_CHANNEL;
	if (threadIdx.x >= FINISH_CHANNELS) return;
	const double inverse = table ? table[(int64)INVERSE_DEVIATION * pitch + c] : 0;
	if (weight_grad && c < channels) weight_grad[c] += (float)(sums.second * inverse);
	if (bias_grad && c < channels) bias_grad[c] += (float)sums.first;
	if (!slopes) return;
	if (totals) {
		sums = {totals[c], totals[pitch + c]};
		count = totals[2 * pitch];
	}
	slopes[(int64)OFFSET * pitch + c] = count > 0 ? (float)(sums.first / count) : 0;
	slopes[(int64)SLOPE * pitch + c] = count > 0 ? (float)(sums.second / count * inverse * inverse) : 0;
}
#endif
