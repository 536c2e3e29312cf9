// The types of the kernels' parameters. The simulated GPU includes this file too.

typedef long long int64;
typedef unsigned long long uint64;

// Element is one value of an activation.
#if BF16
typedef unsigned short Element;
#else
typedef float Element;
#endif

// THREADS is the maximum size of a block.
#define THREADS 256

// A Word holds N neighboring channels, which a thread loads with one instruction.
#define N (BF16 ? 8 : 4)
struct alignas(16) Word {
	unsigned u[4];
};

// A normalization table has these rows, with one float for each channel: y = (x - mean)·scale + bias.
enum { MEAN, SCALE, BIAS, INVERSE_DEVIATION, NORM_ROWS };

// A table of slopes has these rows: dx = (dy - offset - (x - mean)·slope)·scale.
enum { OFFSET, SLOPE, SLOPE_ROWS };

// WINDOW lists the parameters that describe how a square window moves over images.
#define WINDOW int height, int width, int size, int stride, int padding, int out_height, int out_width

// A Run is a range of parameter values. The blocks from first_block up to that of the next Run process it.
struct Run {
	int64 from, to, first_block;
	double decay;
};
