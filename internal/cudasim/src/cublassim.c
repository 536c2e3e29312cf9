// A simulated libcublas.so.12, with the functions that the trainer and doctor
// use. Products are operations of the simulated streams. Matrices are
// column-major.
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#include "cudasim.h"
#include "numbers.h"

enum { SUCCESS = 0, NOT_INITIALIZED = 1, INVALID_VALUE = 7, ARCH_MISMATCH = 8, EXECUTION_FAILED = 13, NOT_SUPPORTED = 15 };
enum { R_32F = 0, R_16BF = 14 };
enum { COMPUTE_32F = 68, GEMM_DEFAULT = -1 };
enum { DEFAULT_MATH = 0, DISALLOW_REDUCED_PRECISION_REDUCTION = 16 };

typedef struct {
	void *stream;
	cudasim_range workspace;
} handle_t;

int cublasCreate_v2(handle_t **out) {
	CUDASIM_LIBRARY_CALL;
	if (cudasim_allocates("cublasCreate")) return NOT_INITIALIZED;
	*out = calloc(1, sizeof **out);
	return *out ? SUCCESS : NOT_INITIALIZED;
}

int cublasDestroy_v2(handle_t *h) {
	CUDASIM_LIBRARY_CALL;
	if (cudasim_allocates("cublasDestroy")) return EXECUTION_FAILED;
	free(h);
	return SUCCESS;
}

// cublasSetStream_v2 also resets the workspace, as the real function does.
int cublasSetStream_v2(handle_t *h, void *stream) {
	CUDASIM_LIBRARY_CALL;
	if (!h) return NOT_INITIALIZED;
	*h = (handle_t){.stream = stream};
	return SUCCESS;
}

int cublasSetWorkspace_v2(handle_t *h, uint64_t at, size_t bytes) {
	CUDASIM_LIBRARY_CALL;
	if (!h) return NOT_INITIALIZED;
	if (at % 256) return INVALID_VALUE;
	h->workspace = (cudasim_range){at, bytes, 1};
	return SUCCESS;
}

int cublasSetMathMode(handle_t *h, int mode) {
	CUDASIM_LIBRARY_CALL;
	if (!h) return NOT_INITIALIZED;
	return mode == DEFAULT_MATH || mode == DISALLOW_REDUCED_PRECISION_REDUCTION ? SUCCESS : INVALID_VALUE;
}

int cublasGetVersion_v2(handle_t *h, int *version) {
	CUDASIM_LIBRARY_CALL;
	*version = 120400;
	return h ? SUCCESS : NOT_INITIALIZED;
}

int cublasGetProperty(int which, int *value) {
	CUDASIM_LIBRARY_CALL;
	*value = which == 0 ? 12 : which == 1 ? 4 : 0;
	return SUCCESS;
}

const char *cublasGetStatusString(int status) {
	CUDASIM_LIBRARY_CALL;
	switch (status) {
	case SUCCESS: return "the operation completed successfully";
	case NOT_INITIALIZED: return "the library was not initialized";
	case INVALID_VALUE: return "an unsupported value or parameter was passed to the function";
	case ARCH_MISMATCH: return "the function requires an architectural feature absent from the device";
	case EXECUTION_FAILED: return "the GPU program failed to execute";
	case NOT_SUPPORTED: return "the requested functionality is not supported";
	default: return "unknown";
	}
}

typedef struct {
	uint64_t at;
	size_t size; // of an element
	int ld;      // the leading dimension
	int transposed;
} matrix_t;

typedef struct {
	int m, n, k;
	float alpha, beta;
	matrix_t a, b, c;
	cudasim_range workspace;
} product_t;

// range_of returns the memory from the first to the last element of a matrix, which has these rows and columns after
// transposing it.
static cudasim_range range_of(matrix_t x, int rows, int columns, int writes) {
	size_t stored_rows = (size_t)(x.transposed ? columns : rows), stored_columns = (size_t)(x.transposed ? rows : columns);
	return (cudasim_range){x.at, x.size * ((size_t)x.ld * (stored_columns - 1) + stored_rows), writes};
}

// index_of returns the index of the element in row i and column j of a matrix, after transposing it.
static size_t index_of(matrix_t x, int i, int j) {
	return x.transposed ? (size_t)i * (size_t)x.ld + (size_t)j : (size_t)j * (size_t)x.ld + (size_t)i;
}

static void run(void *argument) {
	const product_t *p = argument;
	// Overwriting all of a large workspace would take longer than most products.
	size_t overwritten = p->workspace.bytes < 65536 ? p->workspace.bytes : 65536;
	if (overwritten) memset(cudasim_host(p->workspace.at, overwritten), 0xFF, overwritten);
	const char *a = cudasim_host(p->a.at, 1), *b = cudasim_host(p->b.at, 1);
	char *c = cudasim_host(p->c.at, 1);
	// a is packed so that the innermost loop runs along a column of c.
	double *column = malloc(sizeof(double) * (size_t)p->m); // doubles, since cuBLAS adds in a more exact order
	float *packed = malloc(sizeof(float) * (size_t)p->m * (size_t)p->k);
	for (int l = 0; l < p->k; l++)
		for (int i = 0; i < p->m; i++) packed[(size_t)l * (size_t)p->m + (size_t)i] = load_number(a, p->a.size, index_of(p->a, i, l));
	for (int j = 0; j < p->n; j++) {
		memset(column, 0, sizeof(double) * (size_t)p->m);
		for (int l = 0; l < p->k; l++) {
			float x = load_number(b, p->b.size, index_of(p->b, l, j));
			const float *y = packed + (size_t)l * (size_t)p->m;
			for (int i = 0; i < p->m; i++) column[i] += (double)(y[i] * x);
		}
		for (int i = 0; i < p->m; i++) {
			size_t at = index_of(p->c, i, j);
			float kept = p->beta != 0 ? p->beta * load_number(c, p->c.size, at) : 0;
			store_number(c, p->c.size, at, (float)(p->alpha * column[i] + kept));
		}
	}
	free(packed);
	free(column);
}

static bool is_valid(matrix_t x, int rows, int columns) {
	bool is_aligned = x.at % x.size == 0, has_known_operation = x.transposed == 0 || x.transposed == 1;
	return is_aligned && has_known_operation && x.ld >= (x.transposed ? columns : rows);
}

static int multiply(handle_t *h, const char *name, product_t p) {
	if (!h) return NOT_INITIALIZED;
	if (p.m < 0 || p.n < 0 || p.k < 0) return INVALID_VALUE;
	if (!is_valid(p.a, p.m, p.k) || !is_valid(p.b, p.k, p.n) || !is_valid(p.c, p.m, p.n)) return INVALID_VALUE;
	if (!p.m || !p.n || !p.k) return SUCCESS;
	p.workspace = h->workspace;
	if (!p.workspace.at) cudasim_never_captured(h->stream, "cuBLAS without cublasSetWorkspace");
	cudasim_range ranges[] = {range_of(p.a, p.m, p.k, 0), range_of(p.b, p.k, p.n, 0), range_of(p.c, p.m, p.n, 1), p.workspace};
	char shape[200];
	snprintf(shape, sizeof shape, "m %d, n %d, k %d, transposes %d and %d, leading dimensions %d, %d and %d, and element sizes %zu and %zu",
		p.m, p.n, p.k, p.a.transposed, p.b.transposed, p.a.ld, p.b.ld, p.c.ld, p.a.size, p.c.size);
	product_t *queued = memcpy(malloc(sizeof p), &p, sizeof p);
	return cudasim_enqueue(h->stream, name, shape, run, queued, ranges, 4) ? EXECUTION_FAILED : SUCCESS;
}

int cublasGemmEx(handle_t *h, int ta, int tb, int m, int n, int k, const float *alpha, uint64_t a, int a_type, int lda, uint64_t b, int b_type, int ldb,
	const float *beta, uint64_t c, int c_type, int ldc, int compute_type, int algorithm) {
	CUDASIM_LIBRARY_CALL;
	if (a_type != b_type || (a_type != R_32F && a_type != R_16BF)) return NOT_SUPPORTED;
	if (c_type != R_32F && c_type != a_type) return NOT_SUPPORTED;
	if (compute_type != COMPUTE_32F || algorithm != GEMM_DEFAULT) return NOT_SUPPORTED;
	if (a_type == R_16BF && cudasim_capability() < 80) return ARCH_MISMATCH;
	size_t in = a_type == R_32F ? 4 : 2, out = c_type == R_32F ? 4 : 2;
	return multiply(h, "cublasGemmEx", (product_t){m, n, k, *alpha, *beta, {a, in, lda, ta}, {b, in, ldb, tb}, {c, out, ldc, 0}, {}});
}
