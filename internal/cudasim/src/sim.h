// The state of the simulated driver. One lock guards all of it. The lock is
// free only while operations run and while threads wait.
#ifndef SIM_H
#define SIM_H

#define _GNU_SOURCE
#include <cuda.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "cudasim.h"

#define SLOTS 64 // streams at a time
#define DEVICES 16
#define PAGE 4096ul

// clock_vector is a point in time: for each stream, the number of its last
// operation that comes before.
typedef struct {
	uint64_t c[SLOTS];
} clock_vector;

// access_t is an access to memory by an operation. It is kept as long as a
// later operation may be unordered with it.
typedef struct access {
	struct access *next;
	uint64_t from, to;
	int slot;
	uint64_t number;
	bool writes;
	const char *what;
} access_t;

// memory_t is device memory. Its bytes lie at host, which programs don't know.
// No address is used twice.
typedef struct memory {
	struct memory *next;
	uint64_t at, bytes;
	char *host;
	int device;
	access_t *accesses;
} memory_t;

// pinned_t is page-locked memory, mapped twice: view is for the program, and is
// protected while a copy needs it; inner is for the copies.
typedef struct pinned {
	struct pinned *next;
	char *view, *inner;
	size_t bytes, mapped;
	int device;
	unsigned char *protection; // of each page
	access_t *pending;         // copies that may still run, as far as the host knows
} pinned_t;

typedef enum { COPY, SET, EVENT, WAIT, CALL } kind_t;

// task_t is a copy, a fill, a kernel or a library call, with the arguments that
// the program passed. Graphs and queued operations share it.
typedef struct {
	int references;
	kind_t kind;
	const char *what;
	cudasim_range ranges[CUDASIM_RANGES]; // the device memory that it uses
	int range_count;
	size_t bytes;        // of a COPY or a SET
	char *host;          // of a COPY: the side that isn't in ranges, if any
	unsigned char value; // of a SET
	void (*fn)(void *);  // of a CALL
	void *argument;
	void (*free_argument)(void *);
	CUmodule module; // of a kernel
} task_t;

typedef struct operation {
	struct operation *next;
	kind_t kind;
	const char *what;
	uint64_t number;
	struct timespec born;
	int delay; // µs
	int wait_slot; // a WAIT waits for the operation wait_number of this stream
	uint64_t wait_number;
	char *to; // of a COPY or a SET
	size_t bytes;
	unsigned char value;     // of a SET
	const char *from, *view; // of a COPY; view is the program's address of host memory
	bool summed;             // sum is the checksum of from at the time of the call
	uint64_t sum;
	void (*fn)(void *); // of a CALL
	void *argument;
	CUevent event; // of an EVENT
	task_t *task;  // that the operation runs, if any
} operation_t;

struct CUctx_st {
	int device, references;
};

struct CUstream_st {
	CUcontext context;
	int slot;
	bool alive, stopping;
	pthread_cond_t news;
	operation_t *first, **last;
	uint64_t next, demanded; // numbers of operations: the next one, and the last that someone waits for
	clock_vector clock;
	struct graph *capture; // the capture in progress, if any
};

struct CUevent_st {
	CUcontext context;
	bool alive, recorded, timed;
	struct timespec reached; // by its stream
	int slot;
	uint64_t number;
	clock_vector clock;
	int polls;
	struct CUevent_st *next;
};

struct CUmod_st {
	CUcontext context;
	char *image;
	bool alive;
	struct CUmod_st *next;
};

struct CUfunc_st {
	CUmodule module;
	const cudasim_kernel *kernel;
};

// Settings, from the environment.
typedef enum { EAGER, RANDOM, LAZY } policy_t;
extern struct settings {
	int devices, driver;
	uint64_t memory, pinnable;
	policy_t policy;
	int delay; // the longest, in µs
	bool abort;
	bool clocks, guard, checksum, poison, leaks, handles, addresses, strict, capture; // the detectors
} sim;

// The state.
extern pthread_mutex_t lock;
extern pthread_cond_t done_news;
extern CUresult sticky, late_error; // the error of a lost context; an error of work that has run
extern cudasim_stats_t stats;
extern clock_vector host_clock; // what the host has waited for
extern CUstream slots[SLOTS];
extern uint64_t slot_done[SLOTS]; // the last operation that has ended
extern memory_t *memories;
extern pinned_t *pins;
extern CUevent events;
extern CUmodule modules;
extern __thread CUcontext current;

// driver.c
CUresult enter(const char *name); // an error if the call must fail
unsigned chance(void);
void trace(const char *name, uint64_t threads); // the lock must be held

// memory.c
extern bool has_refused_to_pin;
memory_t *memory_of(uint64_t at, size_t bytes);
bool is_pinned(const char *at, size_t bytes);
void touch_task(CUstream s, operation_t *o, const task_t *t);
void observed(void);
void forget_device(int device);
uint64_t checksum_of(const char *p, size_t n);

// streams.c
CUstream stream_of(CUstream s);
void stop_stream(CUstream s);
operation_t *begin(CUstream s, kind_t kind, const char *what);
void submit(CUstream s, operation_t *o);
void sync_context(CUcontext c);
task_t *new_task(kind_t kind, const char *what, const cudasim_range *ranges, int n);
void start_task(CUstream s, task_t *t);
void release_task(task_t *t);

// graphs.c

// queue_task starts a task or captures it, and releases the caller's reference.
// shape is NULL for work that needs no warm-up before a capture.
CUresult queue_task(CUstream s, task_t *t, const char *shape);
// The next three functions report a call that a capture doesn't allow. The first
// two are for calls that CUDA also rejects, and they invalidate the capture.
CUresult forbid_on_capturing_thread(const char *name);
CUresult forbid_on_capturing_stream(CUstream s, const char *name);
void report_if_capturing(CUstream s, const char *name);
void discard_capture(CUstream s);
int forget_graphs(CUcontext c); // returns the number of graphs that were still alive

#define MAX_PINNABLE (1ull << 40)

// Each function of the API begins with BEGIN and ends with RETURN.
#define BEGIN(name)                      \
	pthread_mutex_lock(&lock);           \
	{                                    \
		CUresult e_ = enter(name);       \
		if (e_) {                        \
			pthread_mutex_unlock(&lock); \
			return e_;                   \
		}                                \
	}
#define RETURN(x)                    \
	do {                             \
		CUresult r_ = (x);           \
		pthread_mutex_unlock(&lock); \
		return r_;                   \
	} while (0)
#define CHECK(x)                    \
	do {                            \
		CUresult error_ = (x);      \
		if (error_) RETURN(error_); \
	} while (0)
// BEGIN_UNCAPTURED replaces BEGIN in functions that allocate, free, wait for the GPU or query it.
#define BEGIN_UNCAPTURED(name) \
	BEGIN(name);               \
	CHECK(forbid_on_capturing_thread(name))
#define NEED_CONTEXT() \
	if (!current) RETURN(CUDA_ERROR_INVALID_CONTEXT)

#endif
