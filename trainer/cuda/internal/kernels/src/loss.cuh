// The cross-entropy loss.

#if !BF16
// set_targets stores the inputs of cross_entropy that change in each step, which a CUDA graph must not contain. The
// labels after the last row of the column become -1.
KERNEL(set_targets, int64 *labels, double *scale, const char *column, int type, double new_scale, int rows, int n)
USES(WRITES(labels, n) WRITES(scale, 1) READS(column, (int64)rows * (type & 15)))
{
	FOR_THREAD(i, n);
	labels[i] = i < rows ? read_integer(column, type, i) : -1;
	if (i == 0) *scale = new_scale;
}
#endif

// cross_entropy computes a row's loss, the first class with the highest score, and scale times the gradient with
// respect to the scores. If the label is not a class, the loss and the gradient are 0, and the host reports the label.
// Each block computes one row.
KERNEL(cross_entropy, double *losses, int64 *best, Element *__restrict__ gradient, const Element *__restrict__ scores, const int64 *labels, const double *scale, int classes, int pitch)
USES(WRITES(losses, grid.x) WRITES(best, grid.x) WRITES(gradient, (int64)grid.x * pitch) READS(scores, (int64)grid.x * pitch) READS(labels, grid.x) READS(scale, 1))
{
	const unsigned row = blockIdx.x;
	const int64 label = labels[row];
	const bool is_class = label >= 0 && label < classes;
	scores += row * pitch;

	float top = __uint_as_float(0xff800000); // -∞
	for (unsigned j = threadIdx.x; j < classes; j += blockDim.x) top = max(top, to_float(scores[j]));
	top = reduce_block(top, Max());

	double sum = 0;
	int from_end = 0; // the distance of the first highest score from the end of the row
	for (unsigned j = threadIdx.x; j < classes; j += blockDim.x) {
		sum += expf(to_float(scores[j]) - top);
		if (to_float(scores[j]) == top) from_end = max(from_end, (int)(classes - j));
	}
	sum = reduce_block(sum, Sum());
	from_end = reduce_block(from_end, Max());
	if (threadIdx.x == 0) {
		losses[row] = is_class ? log(sum) - ((double)to_float(scores[label]) - top) : 0;
		best[row] = (classes - from_end) % classes;
	}

	if (!gradient) return;
	const double inverse = 1 / sum;
	for (unsigned j = threadIdx.x; j < pitch; j += blockDim.x) {
		const double difference = expf(to_float(scores[j]) - top) * inverse - (j == label);
		gradient[row * pitch + j] = to_element(is_class && j < classes ? (float)(*scale * difference) : 0);
	}
}
