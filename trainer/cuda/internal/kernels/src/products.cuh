// The plain replacements for cuBLAS and cuDNN. They sum in float32.

// gemm computes c = a·b, or adds that product to c. a is m×k and b is k×n, with the given strides between their rows
// and columns. c has Elements, or floats if wide is set.
KERNEL(gemm, char *c, const Element *a, const Element *b, int c_row, int a_row, int a_column, int b_row, int b_column, int wide, int accumulate, int m, int n, int k, int count)
USES(WRITES(c, ((m - 1ll) * c_row + n) * (wide ? 4 : sizeof(Element))) READS(a, (m - 1ll) * a_row + (k - 1ll) * a_column + 1) READS(b, (k - 1ll) * b_row + (n - 1ll) * b_column + 1))
{
	FOR_THREAD(index, count);
	const int64 i = index / n, j = index % n, at = i * c_row + j;
	float sum = 0;
	for (int64 l = 0; l < k; l++) sum = fmaf(to_float(a[i * a_row + l * a_column]), to_float(b[l * b_row + j * b_column]), sum);
	if (accumulate) sum += wide ? ((float *)c)[at] : to_float(((Element *)c)[at]);
	if (wide) ((float *)c)[at] = sum;
	else ((Element *)c)[at] = to_element(sum);
}

// unfold turns a convolution into a matrix product. For each position of the window, patches has a row with the
// pixels under it.
KERNEL(unfold, Word *__restrict__ patches, const Word *__restrict__ x, WINDOW, int groups, int n)
USES(WRITES(patches, n) READS(x, (int64)n / size / size / out_height / out_width * height * width))
{
	FOR_THREAD(i, n);
	const unsigned tap = i / groups % (size * size), p = i / groups / (size * size), image = p / out_width / out_height;
	const unsigned row = p / out_width % out_height * stride + tap / size - padding, column = p % out_width * stride + tap % size - padding;
	patches[i] = row < height && column < width ? x[((image * height + row) * width + column) * groups + i % groups] : Word{};
}

// fold is the backward pass of unfold: a value of dx is the sum of all its copies in patches.
KERNEL(fold, Word *__restrict__ dx, const float *__restrict__ patches, WINDOW, int groups, int n)
USES(WRITES(dx, n) READS(patches, (int64)n / height / width * out_height * out_width * size * size * N))
{
	FOR_THREAD(i, n);
	const unsigned p = i / groups, column = p % width + padding, row = p / width % height + padding, image = p / width / height;
	Values sum = {};
	for (unsigned tap_row = row % stride; tap_row < size; tap_row += stride)
		for (unsigned tap_column = column % stride; tap_column < size; tap_column += stride) {
			const unsigned out_row = row / stride - tap_row / stride, out_column = column / stride - tap_column / stride;
			if (out_row >= out_height || out_column >= out_width) continue;
			const unsigned window = (image * out_height + out_row) * out_width + out_column;
			const Values v = table_row(patches, (window * size + tap_row) * size + tap_column, groups, i % groups);
			UNROLL(k, N) sum.v[k] += v.v[k];
		}
	dx[i] = pack(sum);
}
