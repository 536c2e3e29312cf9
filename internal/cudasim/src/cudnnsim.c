// A simulated libcudnn.so.9, with the legacy convolution functions that the
// trainer uses. Convolutions are operations of the simulated streams. All
// tensors have their channels last.
//
//	SIM_CUDNN_REFUSE=gpu      every convolution fails when it is queued, as on a GPU that cuDNN doesn't support
//	SIM_CUDNN_REFUSE=strided  the heuristics find no algorithm for a stride above 1
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#include "cudasim.h"
#include "numbers.h"

enum { SUCCESS = 0, NOT_INITIALIZED = 1001, BAD_PARAM = 2000, NOT_SUPPORTED = 3000, ARCH_MISMATCH = 3007, EXECUTION_FAILED = 5000 };
enum { FLOAT = 0, BFLOAT16 = 9 };
enum { NHWC = 1, CROSS_CORRELATION = 1 };
enum { DEFAULT_MATH, TENSOR_OP_MATH, ALLOW_CONVERSION, FMA_MATH };

typedef enum { FORWARD, BACKWARD_DATA, BACKWARD_FILTER } direction_t;
static const char *const names[] = {"cudnnConvolutionForward", "cudnnConvolutionBackwardData", "cudnnConvolutionBackwardFilter"};

// The heuristics list the algorithms in this order, so that only a caller that checks every result finds GOOD.
enum { NONDETERMINISTIC, FAILED, HUGE_WORKSPACE, GOOD, ALGORITHMS };

// REJECT reports a violation, and returns from the calling function with an error.
#define REJECT(...) return cudasim_report("cuDNN: " __VA_ARGS__), BAD_PARAM

static bool refuses(const char *what) {
	const char *setting = getenv("SIM_CUDNN_REFUSE");
	return setting && !strcmp(setting, what);
}

int cudnnGetProperty(int which, int *value) {
	CUDASIM_LIBRARY_CALL;
	*value = which == 0 ? 9 : which == 1 ? 19 : 0;
	return SUCCESS;
}

const char *cudnnGetErrorString(int status) {
	CUDASIM_LIBRARY_CALL;
	switch (status) {
	case SUCCESS: return "CUDNN_STATUS_SUCCESS";
	case NOT_INITIALIZED: return "CUDNN_STATUS_NOT_INITIALIZED";
	case BAD_PARAM: return "CUDNN_STATUS_BAD_PARAM";
	case NOT_SUPPORTED: return "CUDNN_STATUS_NOT_SUPPORTED";
	case ARCH_MISMATCH: return "CUDNN_STATUS_NOT_SUPPORTED_ARCH_MISMATCH";
	case EXECUTION_FAILED: return "CUDNN_STATUS_EXECUTION_FAILED";
	default: return "CUDNN_UNKNOWN_STATUS";
	}
}

// Handles and descriptors. They are never freed, so that a later use is noticed.

typedef enum { DESTROYED, HANDLE, TENSOR, FILTER, CONVOLUTION } kind_t;

typedef struct {
	kind_t kind;
	void *context, *stream;    // of a handle
	int type, n, c, h, w;      // of a tensor or a filter
	int padding, stride, math; // of a convolution
} object_t;

#define NEED(object, wanted, name) \
	if (!(object) || (object)->kind != wanted) REJECT("%s needs a " #wanted " for " #object ", which is null, destroyed or of another kind", name)

static int create(object_t **out, kind_t kind) {
	*out = calloc(1, sizeof **out);
	**out = (object_t){.kind = kind, .context = cudasim_context()};
	cudasim_count_descriptors(1);
	return SUCCESS;
}

static int destroy(object_t *object) {
	object->kind = DESTROYED;
	cudasim_count_descriptors(-1);
	return SUCCESS;
}

int cudnnCreate(object_t **out) {
	CUDASIM_LIBRARY_CALL;
	if (!cudasim_context() || cudasim_allocates(__func__)) return NOT_INITIALIZED;
	return create(out, HANDLE);
}

int cudnnDestroy(object_t *handle) {
	CUDASIM_LIBRARY_CALL;
	NEED(handle, HANDLE, __func__);
	return cudasim_allocates(__func__) ? EXECUTION_FAILED : destroy(handle);
}

int cudnnSetStream(object_t *handle, void *stream) {
	CUDASIM_LIBRARY_CALL;
	NEED(handle, HANDLE, __func__);
	handle->stream = stream;
	return SUCCESS;
}

#define DESCRIPTOR(Name, KIND)                                 \
	int cudnnCreate##Name##Descriptor(object_t **out) {        \
		CUDASIM_LIBRARY_CALL;                                  \
		return create(out, KIND);                              \
	}                                                          \
	int cudnnDestroy##Name##Descriptor(object_t *descriptor) { \
		CUDASIM_LIBRARY_CALL;                                  \
		NEED(descriptor, KIND, __func__);                      \
		return destroy(descriptor);                            \
	}
DESCRIPTOR(Tensor, TENSOR)
DESCRIPTOR(Filter, FILTER)
DESCRIPTOR(Convolution, CONVOLUTION)

static size_t count_of(const object_t *t) { return (size_t)t->n * (size_t)t->c * (size_t)t->h * (size_t)t->w; }
static size_t size_of(const object_t *t) { return t->type == FLOAT ? 4 : 2; }
static size_t bytes_of(const object_t *t) { return count_of(t) * size_of(t); }

static int describe(const char *name, object_t *t, int format, int type, int n, int c, int h, int w) {
	if (format != NHWC) REJECT("%s has the format %d, but only NHWC is simulated", name, format);
	if (type != FLOAT && type != BFLOAT16) REJECT("%s has the data type %d, but only float and bfloat16 are simulated", name, type);
	if (n < 1 || c < 1 || h < 1 || w < 1) REJECT("%s has the dimensions %dx%dx%dx%d, which must be positive", name, n, c, h, w);
	if ((double)n * c * h * w >= 0x1p31) return NOT_SUPPORTED;
	*t = (object_t){.kind = t->kind, .type = type, .n = n, .c = c, .h = h, .w = w};
	return SUCCESS;
}

int cudnnSetTensor4dDescriptor(object_t *tensor, int format, int type, int n, int c, int h, int w) {
	CUDASIM_LIBRARY_CALL;
	NEED(tensor, TENSOR, __func__);
	return describe(__func__, tensor, format, type, n, c, h, w);
}

int cudnnSetFilter4dDescriptor(object_t *filter, int type, int format, int k, int c, int h, int w) {
	CUDASIM_LIBRARY_CALL;
	NEED(filter, FILTER, __func__);
	return describe(__func__, filter, format, type, k, c, h, w);
}

int cudnnSetConvolution2dDescriptor(object_t *conv, int pad_h, int pad_w, int stride_h, int stride_w, int dilation_h, int dilation_w, int mode, int type) {
	CUDASIM_LIBRARY_CALL;
	NEED(conv, CONVOLUTION, __func__);
	if (pad_h < 0 || stride_h < 1) REJECT("%s has the padding %d and the stride %d", __func__, pad_h, stride_h);
	if (pad_h != pad_w || stride_h != stride_w) REJECT("%s differs between height and width, which isn't simulated", __func__);
	if (dilation_h != 1 || dilation_w != 1) REJECT("%s has a dilation, which isn't simulated", __func__);
	if (mode != CROSS_CORRELATION || type != FLOAT) REJECT("%s must select cross-correlation with sums in float", __func__);
	conv->padding = pad_h;
	conv->stride = stride_h;
	return SUCCESS;
}

int cudnnSetConvolutionMathType(object_t *conv, int math) {
	CUDASIM_LIBRARY_CALL;
	NEED(conv, CONVOLUTION, __func__);
	if (math < DEFAULT_MATH || math > FMA_MATH) REJECT("%s has the unknown math type %d", __func__, math);
	conv->math = math;
	return SUCCESS;
}

// Choosing an algorithm.

// problem_t has the descriptors of a call. In the backward directions, x, w and y may describe gradients.
typedef struct {
	direction_t direction;
	const object_t *handle, *x, *w, *y, *conv;
} problem_t;

static int output_side(int input, int kernel, const object_t *conv) {
	int room = input + 2 * conv->padding - kernel;
	return room < 0 ? 0 : room / conv->stride + 1;
}

static int check(problem_t p) {
	const char *name = names[p.direction];
	const object_t *handle = p.handle, *x = p.x, *w = p.w, *y = p.y, *conv = p.conv;
	NEED(handle, HANDLE, name);
	NEED(x, TENSOR, name);
	NEED(w, FILTER, name);
	NEED(y, TENSOR, name);
	NEED(conv, CONVOLUTION, name);
	if (handle->context != cudasim_context()) REJECT("%s is called on a thread without the handle's context", name);
	if (!x->n || !w->n || !y->n || !conv->stride) REJECT("%s has a descriptor that was never set", name);
	if (x->type != w->type || x->type != y->type) REJECT("%s has different data types: x %d, w %d and y %d", name, x->type, w->type, y->type);
	if (x->c != w->c) REJECT("%s has mismatched shapes: x has %d channels, but w has %d", name, x->c, w->c);
	int height = output_side(x->h, w->h, conv), width = output_side(x->w, w->w, conv);
	if (y->n != x->n || y->c != w->n || y->h != height || y->w != width)
		REJECT("%s has mismatched shapes: y is %dx%dx%dx%d, but must be %dx%dx%dx%d", name, y->n, y->h, y->w, y->c, x->n, height, width, w->n);
	return SUCCESS;
}

static int status_of(problem_t p, int algorithm) {
	if (algorithm < 0 || algorithm >= ALGORITHMS || algorithm == FAILED) return NOT_SUPPORTED;
	if (p.x->type == BFLOAT16 && cudasim_capability() < 80) return ARCH_MISMATCH;
	return p.conv->stride > 1 && refuses("strided") ? NOT_SUPPORTED : SUCCESS;
}

// workspace_of returns the bytes that an algorithm needs. The huge size looks small if it is truncated to 32 bits. The
// other size doesn't grow steadily with the batch, since a real algorithm may need more for a smaller batch.
static size_t workspace_of(problem_t p, int algorithm) {
	if (algorithm == HUGE_WORKSPACE) return (1ull << 32) + 256;
	return 256 * (1 + (count_of(p.x) + 3 * count_of(p.w) + 5 * count_of(p.y) + p.direction) % 251);
}

typedef struct {
	int algorithm, status;
	float time;
	size_t memory;
	int deterministic, math, reserved[3];
} result_t;

static int heuristics(problem_t p, int wanted, int *count, result_t *results) {
	int status = check(p);
	if (status) return status;
	for (*count = 0; *count < wanted && *count < ALGORITHMS; ++*count) {
		int algorithm = *count;
		results[algorithm] = (result_t){algorithm, status_of(p, algorithm), -1, workspace_of(p, algorithm), algorithm != NONDETERMINISTIC, p.conv->math, {}};
	}
	return SUCCESS;
}

static int workspace_size(problem_t p, int algorithm, size_t *bytes) {
	int status = check(p);
	if (!status) status = status_of(p, algorithm);
	if (!status) *bytes = workspace_of(p, algorithm);
	return status;
}

// Running a convolution.

enum { X, W, Y };
static const int outputs[] = {[FORWARD] = Y, [BACKWARD_DATA] = X, [BACKWARD_FILTER] = W};

// convolution_t is a queued call. It has copies of the descriptors, which the program may destroy at once.
typedef struct {
	direction_t direction;
	object_t tensors[3], conv;
	uint64_t addresses[3], workspace;
	size_t workspace_bytes;
	bool uses_tf32;
	float alpha, beta;
} convolution_t;

static double dot(const float *a, const float *b, size_t n) {
	double sum = 0;
#pragma omp simd reduction(+ : sum)
	for (size_t i = 0; i < n; i++) sum += (double)a[i] * b[i];
	return sum;
}

static void add_scaled(double *to, double scale, const float *from, size_t n) {
	for (size_t i = 0; i < n; i++) to[i] += scale * from[i];
}

// convolve_pixel adds the products of one output channel and pixel to sums. Each row of the kernel meets a contiguous
// run of x.
static void convolve_pixel(const convolution_t *c, float *const in[3], double *sums, int image, int row, int column, int channel) {
	const object_t *x = &c->tensors[X], *w = &c->tensors[W], *y = &c->tensors[Y];
	int top = row * c->conv.stride - c->conv.padding, left = column * c->conv.stride - c->conv.padding;
	int first = left < 0 ? -left : 0, end = left + w->w > x->w ? x->w - left : w->w;
	if (first >= end) return;
	size_t run = (size_t)(end - first) * x->c, at_y = (((size_t)image * y->h + row) * y->w + column) * y->c + channel;
	for (int r = top < 0 ? -top : 0; r < w->h && top + r < x->h; r++) {
		size_t at_x = (((size_t)image * x->h + top + r) * x->w + left + first) * x->c;
		size_t at_w = (((size_t)channel * w->h + r) * w->w + first) * w->c;
		switch (c->direction) {
		case FORWARD: sums[at_y] += dot(in[X] + at_x, in[W] + at_w, run); break;
		case BACKWARD_DATA: add_scaled(sums + at_x, in[Y][at_y], in[W] + at_w, run); break;
		case BACKWARD_FILTER: add_scaled(sums + at_w, in[Y][at_y], in[X] + at_x, run); break;
		}
	}
}

// load returns a copy of an input tensor, as the floats that the GPU would multiply.
static float *load(const convolution_t *c, int which) {
	const object_t *t = &c->tensors[which];
	const char *from = cudasim_host(c->addresses[which], bytes_of(t));
	size_t count = count_of(t), size = size_of(t);
	float *values = malloc(sizeof *values * count);
	for (size_t i = 0; i < count; i++) values[i] = load_number(from, size, i);
	if (c->uses_tf32)
		for (size_t i = 0; i < count; i++) values[i] = round_to_tf32(values[i]);
	return values;
}

static void run(void *argument) {
	const convolution_t *c = argument;
	memset(cudasim_host(c->workspace, c->workspace_bytes), 0xFF, c->workspace_bytes); // NaN in every format
	int output = outputs[c->direction];
	float *in[3] = {};
	for (int i = X; i <= Y; i++)
		if (i != output) in[i] = load(c, i);
	const object_t *out = &c->tensors[output], *y = &c->tensors[Y];
	size_t count = count_of(out), size = size_of(out);
	double *sums = calloc(count, sizeof *sums);
	for (int image = 0; image < y->n; image++)
		for (int channel = 0; channel < y->c; channel++)
			for (int row = 0; row < y->h; row++)
				for (int column = 0; column < y->w; column++) convolve_pixel(c, in, sums, image, row, column, channel);
	char *to = cudasim_host(c->addresses[output], bytes_of(out));
	double alpha = c->alpha, beta = c->beta;
	for (size_t i = 0; i < count; i++) store_number(to, size, i, (float)(alpha * sums[i] + (beta != 0 ? beta * load_number(to, size, i) : 0)));
	free(sums);
	for (int i = X; i <= Y; i++) free(in[i]);
}

// check_memory checks that the ranges are aligned, and that no written range overlaps another.
static int check_memory(const char *name, const cudasim_range ranges[4]) {
	static const char *const parts[] = {"x", "w", "y", "the workspace"};
	for (int i = 0; i < 4; i++) {
		cudasim_range a = ranges[i];
		if (a.at % 16) REJECT("%s has a misaligned address: %s is at 0x%llx, which isn't a multiple of 16", name, parts[i], (unsigned long long)a.at);
		for (int j = 0; j < i; j++) {
			cudasim_range b = ranges[j];
			bool overlap = a.at < b.at + b.bytes && b.at < a.at + a.bytes;
			if (overlap && (a.writes || b.writes)) REJECT("%s has overlapping memory: %s and %s", name, parts[j], parts[i]);
		}
	}
	return SUCCESS;
}

static int convolve(problem_t p, const uint64_t addresses[3], int algorithm, uint64_t workspace, size_t workspace_bytes, float alpha, float beta) {
	const char *name = names[p.direction];
	size_t needed;
	int status = workspace_size(p, algorithm, &needed);
	if (status) return status;
	if (refuses("gpu")) return ARCH_MISMATCH;
	if (algorithm == NONDETERMINISTIC) REJECT("%s uses a nondeterministic algorithm", name);
	if (p.conv->math == ALLOW_CONVERSION) REJECT("%s allows conversion, so a GPU may round the inputs to float16", name);
	if (workspace_bytes < needed) REJECT("%s has too small a workspace: %zu bytes instead of %zu", name, workspace_bytes, needed);
	cudasim_range ranges[] = {{addresses[X], bytes_of(p.x), 0}, {addresses[W], bytes_of(p.w), 0}, {addresses[Y], bytes_of(p.y), 0}, {workspace, workspace_bytes, 1}};
	ranges[outputs[p.direction]].writes = 1;
	if ((status = check_memory(name, ranges))) return status;

	bool uses_tf32 = p.x->type == FLOAT && p.conv->math != FMA_MATH && cudasim_capability() >= 80;
	convolution_t *c = malloc(sizeof *c);
	*c = (convolution_t){p.direction, {*p.x, *p.w, *p.y}, *p.conv, {addresses[X], addresses[W], addresses[Y]}, workspace, needed, uses_tf32, alpha, beta};
	char shape[200];
	snprintf(shape, sizeof shape, "x %dx%dx%dx%d, w %dx%dx%dx%d, stride %d, padding %d, data type %d and math type %d",
		p.x->n, p.x->h, p.x->w, p.x->c, p.w->n, p.w->h, p.w->w, p.w->c, p.conv->stride, p.conv->padding, p.x->type, p.conv->math);
	return cudasim_enqueue(p.handle->stream, name, shape, run, c, ranges, 4) ? EXECUTION_FAILED : SUCCESS;
}

// The three functions of a direction take the two inputs a and b, and then the output.
#define DIRECTION(Name, DIRECTION, a, b, out)                                                                                                  \
	int cudnnGetConvolution##Name##Algorithm_v7(object_t *handle, object_t *a, object_t *b, object_t *conv, object_t *out, int wanted,         \
		int *count, result_t *results) {                                                                                                       \
		CUDASIM_LIBRARY_CALL;                                                                                                                  \
		return heuristics((problem_t){DIRECTION, handle, x, w, y, conv}, wanted, count, results);                                              \
	}                                                                                                                                          \
	int cudnnGetConvolution##Name##WorkspaceSize(object_t *handle, object_t *a, object_t *b, object_t *conv, object_t *out, int algorithm,     \
		size_t *bytes) {                                                                                                                       \
		CUDASIM_LIBRARY_CALL;                                                                                                                  \
		return workspace_size((problem_t){DIRECTION, handle, x, w, y, conv}, algorithm, bytes);                                                \
	}                                                                                                                                          \
	int cudnnConvolution##Name(object_t *handle, const float *alpha, object_t *a, uint64_t a##_at, object_t *b, uint64_t b##_at,               \
		object_t *conv, int algorithm, uint64_t workspace, size_t bytes, const float *beta, object_t *out, uint64_t out##_at) {                \
		CUDASIM_LIBRARY_CALL;                                                                                                                  \
		return convolve((problem_t){DIRECTION, handle, x, w, y, conv}, (uint64_t[]){x_at, w_at, y_at}, algorithm, workspace, bytes, *alpha, *beta); \
	}
DIRECTION(Forward, FORWARD, x, w, y)
DIRECTION(BackwardData, BACKWARD_DATA, w, y, x)
DIRECTION(BackwardFilter, BACKWARD_FILTER, x, y, w)
