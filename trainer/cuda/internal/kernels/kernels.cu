// The trainer's kernels. make.sh compiles them to kernels.ptx, which both real
// and simulated GPUs run.
//
// Threads don't communicate, and sums have a fixed order, so equal inputs give
// equal bits. The last parameter of a one-dimensional kernel is n, the number
// of threads that have work. Those of a two-dimensional kernel are columns and
// rows. The KERNEL line lists the memory that a kernel reads and writes, for
// the simulated GPU.
#define KERNEL(name, parameters, touches)

typedef long long int64;

#define I (blockIdx.x * blockDim.x + threadIdx.x)
// A grid has at most 65,535 blocks in y, so rows continue in z.
#define J ((blockIdx.z * gridDim.y + blockIdx.y) * blockDim.y + threadIdx.y)
#define FOR(i, n) \
	const int i = (int)I; \
	if (i >= (n)) return

static __device__ bool finite(float x) { return (__float_as_int(x) & 0x7f800000) != 0x7f800000; }

// gemm multiplies matrices if cuBLAS isn't installed: c = op(a)·op(b), or c +=
// op(a)·op(b). All are row-major. op(a) is m×k and op(b) is k×n.
extern "C" __global__ void gemm(float *c, const float *a, const float *b, int k, int ta, int tb, int accumulate, int n, int m) {
	const int j = (int)I, i = (int)J;
	if (J >= (unsigned)m || j >= n) return;
	float sum = 0;
	for (int l = 0; l < k; l++) sum = fmaf(ta ? a[(int64)l * m + i] : a[(int64)i * k + l], tb ? b[(int64)j * k + l] : b[(int64)l * n + j], sum);
	const int64 at = (int64)i * n + j;
	c[at] = accumulate ? c[at] + sum : sum;
}
KERNEL(gemm, (float *c, const float *a, const float *b, int k, int, int, int, int n, int m), WRITES(c, (int64)m * n) READS(a, (int64)m * k) READS(b, (int64)k * n))

// last_not_finite sets last to the index of the last infinity or NaN. last must
// be -1 before.
extern "C" __global__ void last_not_finite(int *last, const float *x, int n) {
	FOR(i, n);
	if (!finite(x[i])) atomicMax(last, i);
}
KERNEL(last_not_finite, (int *last, const float *x, int n), WRITES(last, 1) READS(x, n))

// squares sums the squares of each 1024 values. total adds up these sums.
extern "C" __global__ void squares(double *partial, const float *x, int count, int n) {
	FOR(i, n);
	const int64 from = (int64)i * 1024, to = from + 1024 < count ? from + 1024 : count;
	double sum = 0;
	for (int64 j = from; j < to; j++) sum += (double)x[j] * (double)x[j];
	partial[i] = sum;
}
KERNEL(squares, (double *partial, const float *x, int count, int n), WRITES(partial, n) READS(x, count))

extern "C" __global__ void total(double *sum, const double *partial, int count, int n) {
	FOR(i, n);
	double s = 0;
	for (int j = 0; j < count; j++) s += partial[j];
	sum[i] = s;
}
KERNEL(total, (double *sum, const double *partial, int count, int n), WRITES(sum, n) READS(partial, count))

// to_bf16 rounds to the nearest bfloat16, ties to even. overflows counts finite
// values that become infinite.
extern "C" __global__ void to_bf16(unsigned short *y, const float *x, int *overflows, int n) {
	FOR(i, n);
	const unsigned bits = (unsigned)__float_as_int(x[i]);
	if (x[i] != x[i]) {
		y[i] = (unsigned short)(bits >> 16 | 0x40);
		return;
	}
	y[i] = (unsigned short)((bits + 0x7fff + (bits >> 16 & 1)) >> 16);
	if (finite(x[i]) && (y[i] & 0x7f80) == 0x7f80) atomicAdd(overflows, 1);
}
KERNEL(to_bf16, (unsigned short *y, const float *x, int *overflows, int n), WRITES(y, n) READS(x, n) WRITES(overflows, 1))

// from_bf16 converts the sum x of all ranks' values, of which mine are this
// rank's. overflows counts sums that are infinite though this rank's value is
// finite.
extern "C" __global__ void from_bf16(float *y, const unsigned short *x, const unsigned short *mine, int *overflows, int n) {
	FOR(i, n);
	y[i] = __int_as_float((int)((unsigned)x[i] << 16));
	if ((x[i] & 0x7f80) == 0x7f80 && (mine[i] & 0x7f80) != 0x7f80) atomicAdd(overflows, 1);
}
KERNEL(from_bf16, (float *y, const unsigned short *x, const unsigned short *mine, int *overflows, int n), WRITES(y, n) READS(x, n) READS(mine, n) WRITES(overflows, 1))

// The optimizers have the formulas of package optim, and round each operation
// in the same way. They clear the gradients.
static __device__ float bounded(float grad, float scale, float clip) {
	if (scale != 1) grad = __fmul_rn(grad, scale);
	if (clip > 0) {
		if (grad > clip) grad = clip;
		if (grad < -clip) grad = -clip;
	}
	return grad;
}

static __device__ float flush_subnormal(float x) { return (__float_as_int(x) & 0x7f800000) ? x : 0; }

extern "C" __global__ void sgd(float *value, float *grad, float *momenta, float scale, float clip, float decay, float rate, float mu, int nesterov, int n) {
	FOR(i, n);
	float g = bounded(grad[i], scale, clip);
	if (decay != 0) g = __fadd_rn(g, __fmul_rn(value[i], decay));
	if (momenta) {
		const float m = flush_subnormal(__fadd_rn(__fmul_rn(momenta[i], mu), g));
		momenta[i] = m;
		g = nesterov ? __fadd_rn(g, __fmul_rn(m, mu)) : m;
	}
	value[i] = __fadd_rn(value[i], -__fmul_rn(g, rate));
	grad[i] = 0;
}
KERNEL(sgd, (float *value, float *grad, float *momenta, float, float, float, float, float, int, int n), WRITES(value, n) WRITES(grad, n) WRITES(momenta, n))

// keep is 1 - rate·decay, fresh is 1-β₁, kept is β₂, and fresh_square is 1-β₂.
extern "C" __global__ void adamw(float *value, float *grad, float *average, float *squared, float scale, float clip, float keep, float fresh, float kept, float fresh_square, float rate, float small, int keep_subnormal, int n) {
	FOR(i, n);
	const float g = bounded(grad[i], scale, clip);
	float v = value[i];
	if (keep != 1) v = __fmul_rn(v, keep);
	const float m = __fadd_rn(average[i], __fmul_rn(__fadd_rn(g, -average[i]), fresh));
	const float s = __fadd_rn(__fmul_rn(squared[i], kept), __fmul_rn(__fmul_rn(g, fresh_square), g));
	average[i] = keep_subnormal ? m : flush_subnormal(m);
	squared[i] = keep_subnormal ? s : flush_subnormal(s);
	value[i] = __fadd_rn(v, -__fmul_rn(rate, m / __fadd_rn(sqrtf(s), small)));
	grad[i] = 0;
}
KERNEL(adamw, (float *value, float *grad, float *average, float *squared, float, float, float, float, float, float, float, float, int, int n), WRITES(value, n) WRITES(grad, n) WRITES(average, n) WRITES(squared, n))

// pixels converts the bytes of images to 0 … 1.
extern "C" __global__ void pixels(float *y, const unsigned char *x, int n) {
	FOR(i, n);
	y[i] = (float)x[i] / 255;
}
KERNEL(pixels, (float *y, const unsigned char *x, int n), WRITES(y, n) READS(x, n))

// label_of returns label i of a column of whole numbers, each of 1, 2, 4 or 8
// bytes. A number above 2^63-1 becomes negative, which is no class either.
static __device__ int64 label_of(const char *labels, int bytes, int is_signed, int i) {
	switch (is_signed ? -bytes : bytes) {
	case 1: return ((const unsigned char *)labels)[i];
	case 2: return ((const unsigned short *)labels)[i];
	case 4: return ((const unsigned *)labels)[i];
	case -1: return ((const signed char *)labels)[i];
	case -2: return ((const short *)labels)[i];
	case -4: return ((const int *)labels)[i];
	default: return ((const int64 *)labels)[i];
	}
}

// cross_entropy computes for each row its loss, the class with the best score,
// and d: scale times the gradient with respect to the scores. If the label is
// no class, or labels is 0, loss and gradient are 0. The host reports wrong
// labels.
extern "C" __global__ void cross_entropy(double *losses, int *best, float *d, const float *scores, const char *labels, int bytes, int is_signed, double scale, int classes, int n) {
	FOR(i, n);
	const float *row = scores + (int64)i * classes;
	double top = row[0];
	int highest = 0;
	for (int j = 0; j < classes; j++) {
		if (row[j] > row[highest]) highest = j;
		if (row[j] > top || row[j] != row[j]) top = row[j];
	}
	double sum = 0;
	for (int j = 0; j < classes; j++) sum += exp((double)row[j] - top);
	const int64 label = labels ? label_of(labels, bytes, is_signed, i) : -1;
	const bool known = label >= 0 && label < classes;
	for (int j = 0; j < classes; j++) {
		double p = exp((double)row[j] - top) / sum;
		if (j == label) p--;
		d[(int64)i * classes + j] = known ? (float)(scale * p) : 0;
	}
	best[i] = highest;
	losses[i] = known ? log(sum) - ((double)row[label] - top) : 0;
}
KERNEL(cross_entropy, (double *losses, int *best, float *d, const float *scores, const char *labels, int bytes, int, double, int classes, int n), WRITES(losses, n) WRITES(best, n) WRITES(d, (int64)n * classes) READS(scores, (int64)n * classes) READS(labels, (int64)n * bytes))

extern "C" __global__ void relu(float *y, const float *x, int n) {
	FOR(i, n);
	y[i] = x[i] > 0 || x[i] != x[i] ? x[i] : 0; // a NaN stays NaN, so that the loss shows it
}
KERNEL(relu, (float *y, const float *x, int n), WRITES(y, n) READS(x, n))

extern "C" __global__ void relu_back(float *dx, const float *dy, const float *y, int n) {
	FOR(i, n);
	dx[i] = y[i] > 0 ? dy[i] : 0;
}
KERNEL(relu_back, (float *dx, const float *dy, const float *y, int n), WRITES(dx, n) READS(dy, n) READS(y, n))

extern "C" __global__ void multiply(float *y, const float *x, const float *mask, int n) {
	FOR(i, n);
	y[i] = x[i] * mask[i];
}
KERNEL(multiply, (float *y, const float *x, const float *mask, int n), WRITES(y, n) READS(x, n) READS(mask, n))

extern "C" __global__ void add(float *y, const float *a, const float *b, int n) {
	FOR(i, n);
	y[i] = a[i] + b[i];
}
KERNEL(add, (float *y, const float *a, const float *b, int n), WRITES(y, n) READS(a, n) READS(b, n))

// add_bias adds a bias to each column of y, whose rows have width values.
extern "C" __global__ void add_bias(float *y, const float *bias, int width, int n) {
	FOR(i, n);
	y[i] += bias[i % width];
}
KERNEL(add_bias, (float *y, const float *bias, int width, int n), WRITES(y, n) READS(bias, width))

// column_sums sums the columns of x over each chunk of rows. add_columns adds
// these sums to a gradient.
extern "C" __global__ void column_sums(double *partial, const float *x, int count, int chunk, int columns, int rows) {
	const int j = (int)I, i = (int)J;
	if (J >= (unsigned)rows || j >= columns) return;
	const int from = i * chunk, to = from + chunk < count ? from + chunk : count;
	double sum = 0;
	for (int r = from; r < to; r++) sum += x[(int64)r * columns + j];
	partial[(int64)i * columns + j] = sum;
}
KERNEL(column_sums, (double *partial, const float *x, int count, int, int columns, int rows), WRITES(partial, (int64)rows * columns) READS(x, (int64)count * columns))

extern "C" __global__ void add_columns(float *grad, const double *partial, int rows, int n) {
	FOR(j, n);
	double sum = 0;
	for (int i = 0; i < rows; i++) sum += partial[(int64)i * n + j];
	grad[j] += (float)sum;
}
KERNEL(add_columns, (float *grad, const double *partial, int rows, int n), WRITES(grad, n) READS(partial, (int64)rows * n))

// unfold prepares a convolution, which is a matrix product then. For each
// position of the k×k filter in each image, lines has a line with the in·k·k
// values under it.
extern "C" __global__ void unfold(float *lines, const float *x, int in, int height, int width, int k, int stride, int padding, int places_y, int places_x, int n) {
	FOR(i, n);
	const int kx = i % k, ky = i / k % k, c = i / (k * k) % in;
	const int place = i / (k * k * in), ox = place % places_x, oy = place / places_x % places_y, row = place / (places_x * places_y);
	const int y = oy * stride + ky - padding, xx = ox * stride + kx - padding;
	lines[i] = y >= 0 && y < height && xx >= 0 && xx < width ? x[(((int64)row * in + c) * height + y) * width + xx] : 0;
}
KERNEL(unfold, (float *lines, const float *x, int in, int height, int width, int k, int, int, int places_y, int places_x, int n), WRITES(lines, n) READS(x, (int64)(n / (k * k * in * places_y * places_x)) * in * height * width))

// fold reverses unfold: a value of dx is the sum of all its copies in lines.
extern "C" __global__ void fold(float *dx, const float *lines, int in, int height, int width, int k, int stride, int padding, int places_y, int places_x, int n) {
	FOR(i, n);
	const int xx = i % width, y = i / width % height, c = i / (width * height) % in, row = i / (width * height * in);
	float sum = 0;
	for (int ky = 0; ky < k; ky++)
		for (int kx = 0; kx < k; kx++) {
			const int oy = y + padding - ky, ox = xx + padding - kx;
			if (oy < 0 || ox < 0 || oy % stride || ox % stride || oy / stride >= places_y || ox / stride >= places_x) continue;
			const int64 place = ((int64)row * places_y + oy / stride) * places_x + ox / stride;
			sum += lines[(place * in + c) * k * k + ky * k + kx];
		}
	dx[i] = sum;
}
KERNEL(fold, (float *dx, const float *lines, int in, int height, int width, int k, int, int, int places_y, int places_x, int n), WRITES(dx, n) READS(lines, (int64)(n / (in * height * width)) * places_y * places_x * in * k * k))

// to_planes turns lines, one for each position of the filter, into planes of
// area positions, and adds a bias to each plane, unless its address is 0.
// to_lines turns planes into lines.
extern "C" __global__ void to_planes(float *y, const float *lines, const float *bias, int planes, int area, int n) {
	FOR(i, n);
	const int place = i % area, o = i / area % planes, row = i / (area * planes);
	y[i] = lines[((int64)row * area + place) * planes + o];
	if (bias) y[i] += bias[o];
}
KERNEL(to_planes, (float *y, const float *lines, const float *bias, int planes, int, int n), WRITES(y, n) READS(lines, n) READS(bias, planes))

extern "C" __global__ void to_lines(float *lines, const float *y, int planes, int area, int n) {
	FOR(i, n);
	const int o = i % planes, place = i / planes % area, row = i / (planes * area);
	lines[i] = y[((int64)row * planes + o) * area + place];
}
KERNEL(to_lines, (float *lines, const float *y, int, int, int n), WRITES(lines, n) READS(y, n))

// max_pool finds the highest value of each square, and its index in the plane.
// The first of equal values wins, and a NaN wins over all. Padding never wins,
// so each square must have a value of x.
extern "C" __global__ void max_pool(float *y, int *at, const float *x, int height, int width, int size, int stride, int padding, int places_y, int places_x, int n) {
	FOR(i, n);
	const float *plane = x + (int64)(i / (places_y * places_x)) * height * width;
	const int top = i / places_x % places_y * stride - padding;
	const int left = i % places_x * stride - padding;
	int best = -1;
	for (int row = top < 0 ? 0 : top; row < top + size && row < height; row++)
		for (int column = left < 0 ? 0 : left; column < left + size && column < width; column++) {
			const int place = row * width + column;
			const float v = plane[place];
			if (best < 0 || v > plane[best] || (v != v && plane[best] == plane[best])) best = place;
		}
	y[i] = plane[best];
	at[i] = best;
}
KERNEL(max_pool, (float *y, int *at, const float *x, int height, int width, int, int, int, int places_y, int places_x, int n), WRITES(y, n) WRITES(at, n) READS(x, (int64)(n / (places_y * places_x)) * height * width))

// max_pool_back sets a value of dx to the sum of dy over the squares in which
// it was the highest. Squares may overlap.
extern "C" __global__ void max_pool_back(float *dx, const float *dy, const int *at, int height, int width, int size, int stride, int padding, int places_y, int places_x, int n) {
	FOR(i, n);
	const int plane = i / (height * width);
	const int place = i % (height * width);
	const int row = place / width + padding;
	const int column = place % width + padding;
	const int first_y = row < size ? 0 : (row - size) / stride + 1;
	const int first_x = column < size ? 0 : (column - size) / stride + 1;
	float sum = 0;
	for (int oy = first_y; oy <= row / stride && oy < places_y; oy++)
		for (int ox = first_x; ox <= column / stride && ox < places_x; ox++) {
			const int64 square = ((int64)plane * places_y + oy) * places_x + ox;
			if (at[square] == place) sum += dy[square];
		}
	dx[i] = sum;
}
KERNEL(max_pool_back, (float *dx, const float *dy, const int *at, int height, int width, int, int, int, int places_y, int places_x, int n), WRITES(dx, n) READS(dy, (int64)(n / (height * width)) * places_y * places_x) READS(at, (int64)(n / (height * width)) * places_y * places_x))

// average_pool computes the mean of each plane.
extern "C" __global__ void average_pool(float *y, const float *x, int area, int n) {
	FOR(i, n);
	double sum = 0;
	for (int j = 0; j < area; j++) sum += x[(int64)i * area + j];
	y[i] = (float)(sum / area);
}
KERNEL(average_pool, (float *y, const float *x, int area, int n), WRITES(y, n) READS(x, (int64)n * area))

extern "C" __global__ void average_pool_back(float *dx, const float *dy, int area, int n) {
	FOR(i, n);
	dx[i] = dy[i / area] / (float)area;
}
KERNEL(average_pool_back, (float *dx, const float *dy, int area, int n), WRITES(dx, n) READS(dy, n / area))

// The next two kernels divide each plane into parts, one for each thread. Part
// k has the values k, k+parts and so on, so neighboring threads read
// neighboring values. part_index returns where thread i stores its sum: each
// part of a sample counts as a row for channel_sums.
static __device__ int part_index(int i, int channels, int parts) {
	const int plane = i / parts;
	return (plane / channels * parts + i % parts) * channels + plane % channels;
}

// plane_sums sums the values of each part, or their squared differences from
// the mean of the channel, if mean is given.
extern "C" __global__ void plane_sums(double *partial, const float *x, const double *mean, int channels, int area, int parts, int n) {
	FOR(i, n);
	const int plane = i / parts;
	const float *values = x + (int64)plane * area;
	double sum = 0;
	for (int64 j = i % parts; j < area; j += parts) {
		const double v = mean ? (double)values[j] - mean[plane % channels] : (double)values[j];
		sum += mean ? v * v : v;
	}
	partial[part_index(i, channels, parts)] = sum;
}
KERNEL(plane_sums, (double *partial, const float *x, const double *mean, int channels, int area, int parts, int n), WRITES(partial, n) READS(x, (int64)(n / parts) * area) READS(mean, channels))

// plane_gradients sums dy over each part, to the first half of partial, and
// dy·(x-mean), to the second half.
extern "C" __global__ void plane_gradients(double *partial, const float *dy, const float *x, const double *mean, int channels, int area, int parts, int n) {
	FOR(i, n);
	const int plane = i / parts, at = part_index(i, channels, parts);
	double a = 0, b = 0;
	for (int64 j = i % parts; j < area; j += parts) {
		const double d = dy[(int64)plane * area + j];
		a += d;
		b += d * ((double)x[(int64)plane * area + j] - mean[plane % channels]);
	}
	partial[at] = a;
	partial[(int64)n + at] = b;
}
KERNEL(plane_gradients, (double *partial, const float *dy, const float *x, const double *mean, int channels, int area, int parts, int n), WRITES(partial, 2 * (int64)n) READS(dy, (int64)(n / parts) * area) READS(x, (int64)(n / parts) * area) READS(mean, channels))

// channel_sums sums partial[row·channels + c] over all rows, and divides by
// divisor.
extern "C" __global__ void channel_sums(double *sum, const double *partial, int rows, double divisor, int n) {
	FOR(c, n);
	double s = 0;
	for (int i = 0; i < rows; i++) s += partial[(int64)i * n + c];
	sum[c] = s / divisor;
}
KERNEL(channel_sums, (double *sum, const double *partial, int rows, double, int n), WRITES(sum, n) READS(partial, (int64)rows * n))

// track computes invstd from the batch: count values of a channel with this
// mean and this sum m2 of squared differences. It moves the running statistics
// by a tenth towards those of the batch.
extern "C" __global__ void track(double *invstd, float *running_mean, float *running_var, float *batches, const double *mean, const double *m2, double count, int n) {
	FOR(c, n);
	invstd[c] = 1 / sqrt(m2[c] / count + 1e-5);
	running_mean[c] = (float)((1 - 0.1) * (double)running_mean[c] + 0.1 * mean[c]);
	running_var[c] = (float)((1 - 0.1) * (double)running_var[c] + 0.1 * m2[c] / (count - 1));
	if (c == 0) batches[0]++;
}
KERNEL(track, (double *invstd, float *running_mean, float *running_var, float *batches, const double *mean, const double *m2, double, int n), WRITES(invstd, n) WRITES(running_mean, n) WRITES(running_var, n) WRITES(batches, 1) READS(mean, n) READS(m2, n))

// take_running takes the running statistics instead of the batch's.
extern "C" __global__ void take_running(double *mean, double *invstd, const float *running_mean, const float *running_var, int n) {
	FOR(c, n);
	mean[c] = running_mean[c];
	invstd[c] = 1 / sqrt((double)running_var[c] + 1e-5);
}
KERNEL(take_running, (double *mean, double *invstd, const float *running_mean, const float *running_var, int n), WRITES(mean, n) WRITES(invstd, n) READS(running_mean, n) READS(running_var, n))

extern "C" __global__ void normalize(float *y, const float *x, const double *mean, const double *invstd, const float *weight, const float *bias, int channels, int area, int n) {
	FOR(i, n);
	const int c = i / area % channels;
	y[i] = __fadd_rn(__fmul_rn(__fadd_rn(x[i], -(float)mean[c]), (float)(invstd[c] * weight[c])), bias[c]);
}
KERNEL(normalize, (float *y, const float *x, const double *mean, const double *invstd, const float *weight, const float *bias, int channels, int, int n), WRITES(y, n) READS(x, n) READS(mean, channels) READS(invstd, channels) READS(weight, channels) READS(bias, channels))

// norm_gradients adds to the gradients of weight and bias, except those whose
// address is 0. sums has those of dy and then those of dy·(x-mean), for each
// channel.
extern "C" __global__ void norm_gradients(float *weight_grad, float *bias_grad, const double *sums, const double *invstd, int n) {
	FOR(c, n);
	if (weight_grad) weight_grad[c] += (float)(sums[n + c] * invstd[c]);
	if (bias_grad) bias_grad[c] += (float)sums[c];
}
KERNEL(norm_gradients, (float *weight_grad, float *bias_grad, const double *sums, const double *invstd, int n), WRITES(weight_grad, n) WRITES(bias_grad, n) READS(sums, 2 * (int64)n) READS(invstd, n))

// norm_back computes the gradient with respect to x. count is the number of
// values of a channel in the whole batch; 0 if the statistics were the running
// ones.
extern "C" __global__ void norm_back(float *dx, const float *dy, const float *x, const double *mean, const double *invstd, const float *weight, const double *sums, double count, int channels, int area, int n) {
	FOR(i, n);
	const int c = i / area % channels;
	float shift = 0, slope = 0;
	if (count > 0) {
		shift = (float)(sums[c] / count);
		slope = (float)(sums[channels + c] / count * invstd[c] * invstd[c]);
	}
	dx[i] = (dy[i] - shift - (x[i] - (float)mean[c]) * slope) * (float)(invstd[c] * weight[c]);
}
KERNEL(norm_back, (float *dx, const float *dy, const float *x, const double *mean, const double *invstd, const float *weight, const double *sums, double, int channels, int, int n), WRITES(dx, n) READS(dy, n) READS(x, n) READS(mean, channels) READS(invstd, channels) READS(weight, channels) READS(sums, 2 * (int64)channels))
