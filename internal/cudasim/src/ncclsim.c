// A simulated libnccl.so.2 on the simulated driver, with the functions that
// package nccl uses. Ranks are processes of one machine. A collective is an
// operation of the simulated stream. Data goes through shared memory, which
// rank 0 holds open: the unique id is its path in /proc.
//
// If a rank has died, the others wait until they are aborted, as with NCCL.
//
//	SIM_NCCL_VERSION  the result of ncclGetVersion (default 22803)
//	SIM_NCCL_FAIL     function@nth=code,…; a negative code raises that signal
//	SIM_NCCL_SHM      the free bytes of /dev/shm (default: enough)
//	SIM_NCCL_SLOW_MS  how long the start takes, and the first collective again
//	SIM_NCCL_RECONNECT_MS     how long a later collective takes to start, if it uses a new algorithm
//	SIM_NCCL_WAIT_FOR_PEERS   with 1, an abort or a destroy waits until all ranks have made one, or exited
#define _GNU_SOURCE
#include <cuda.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "cudasim.h"
#include "numbers.h"

typedef enum { OK, UNHANDLED_CUDA, SYSTEM, INTERNAL, ARGUMENT, USAGE, REMOTE, IN_PROGRESS } result_t;
typedef enum { UINT8 = 1, FLOAT32 = 7, FLOAT64 = 8, BFLOAT16 = 9 } type_t;
typedef enum { SUM = 0, AVG = 4 } op_t;
typedef enum { ALL_REDUCE, BROADCAST, ALL_GATHER } kind_t;
static const char *const kinds[] = {"ncclAllReduce", "ncclBroadcast", "ncclAllGather"};

typedef struct {
	char bytes[128];
} unique_id;

#define RANKS 16
#define CHUNK (256 << 10)

// call_t is a call of a rank, which all ranks compare.
typedef struct {
	uint64_t number, count;
	int kind, type, op, root;
} call_t;

typedef struct {
	_Atomic int joined, arrived, phase;
	struct {
		char uuid[16];
		call_t call;
		_Atomic int connected_pid; // 0 unless the rank is connected to the others
	} rank[RANKS];
	char data[RANKS][CHUNK];
} shared_t;

typedef struct comm {
	shared_t *shared;
	int rank, size, device;
	CUcontext context;
	unique_id id;
	_Atomic int aborted, error, running, inside, issuing;
	uint64_t number;
	bool connected;
	unsigned algorithms; // a bit for each algorithm that has been used
	pthread_t joiner;
} comm_t;

static char last_error[256]; // of any thread, as in NCCL

static long setting(const char *variable, long otherwise) {
	const char *text = getenv(variable);
	return text ? atol(text) : otherwise;
}

static int version(void) { return (int)setting("SIM_NCCL_VERSION", 22803); }

// delay waits for the milliseconds in an environment variable, or until an abort.
static void delay(comm_t *c, const char *variable) {
	for (long left = setting(variable, 0); left > 0 && !c->aborted; left -= 10) usleep(10000);
}

static void say(int rank, const char *text) {
	snprintf(last_error, sizeof last_error, "%s", text);
	fprintf(stderr, "ncclsim: rank %d: %s\n", rank, text);
}

// injected returns the code that SIM_NCCL_FAIL has for this call, or 0.
static int injected(const char *name) {
	static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
	static struct {
		char name[64];
		long nth, seen;
		int code;
	} list[8];
	static int n = -1;
	int code = 0;
	pthread_mutex_lock(&lock);
	if (n < 0) {
		const char *text = getenv("SIM_NCCL_FAIL");
		char *copy = text ? strdup(text) : NULL, *rest;
		n = 0;
		for (char *word = copy ? strtok_r(copy, ",", &rest) : NULL; word && n < 8; word = strtok_r(NULL, ",", &rest))
			if (sscanf(word, "%63[^@]@%ld=%d", list[n].name, &list[n].nth, &list[n].code) == 3) n++;
		free(copy);
	}
	for (int i = 0; i < n; i++)
		if (!strcmp(list[i].name, name) && ++list[i].seen == list[i].nth) code = list[i].code;
	pthread_mutex_unlock(&lock);
	if (code < 0) raise(-code);
	return code;
}

// need_context reports a call on a thread without a context, or with another one
// than the communicator's. c may be NULL.
static void need_context(const char *name, const comm_t *c) {
	CUcontext current = cudasim_context();
	if (current && (!c || current == c->context)) return;
	cudasim_report("context: %s on a thread without the rank's context: NCCL would open another GPU", name);
}

#define INJECT(name)            \
	do {                        \
		int code = injected(name); \
		if (code) return code;  \
	} while (0)

static size_t size_of(int type) { return type == FLOAT64 ? 8 : type == FLOAT32 ? 4 : type == BFLOAT16 ? 2 : type == UINT8 ? 1 : 0; }

// barrier waits until all ranks have called it. It returns false after an
// abort.
static bool barrier(comm_t *c) {
	shared_t *s = c->shared;
	int phase = s->phase;
	if (atomic_fetch_add(&s->arrived, 1) == c->size - 1) {
		s->arrived = 0;
		s->phase = phase + 1;
		return true;
	}
	for (int i = 0; s->phase == phase; i++) {
		if (c->aborted) return false;
		usleep(i < 50 ? 5 : 100);
	}
	return true;
}

// reduce adds up the values of all ranks in the order of the ranks, so all get
// the same bits. For an average it scales them first.
static void reduce(comm_t *c, void *to, size_t n, int type, int op) {
	const shared_t *s = c->shared;
	float scale = op == AVG ? 1.0f / (float)c->size : 1;
	for (size_t i = 0; i < n; i++) {
		if (type == FLOAT64) {
			double sum = ((const double *)s->data[0])[i] * scale;
			for (int r = 1; r < c->size; r++) sum += ((const double *)s->data[r])[i] * scale;
			((double *)to)[i] = sum;
		} else if (type == FLOAT32) {
			float sum = ((const float *)s->data[0])[i] * scale;
			for (int r = 1; r < c->size; r++) sum += ((const float *)s->data[r])[i] * scale;
			((float *)to)[i] = sum;
		} else {
			float sum = from_bf16(to_bf16(from_bf16(((const uint16_t *)s->data[0])[i]) * scale));
			for (int r = 1; r < c->size; r++) sum = from_bf16(to_bf16(sum + from_bf16(((const uint16_t *)s->data[r])[i]) * scale));
			((uint16_t *)to)[i] = to_bf16(sum);
		}
	}
}

typedef struct {
	comm_t *comm;
	call_t call;
	uint64_t from, to;
	size_t bytes, result_bytes;
	void *stream;
} collective_t;

// agreed reports whether all ranks have made the same call.
static bool agreed(comm_t *c, const call_t *mine) {
	for (int r = 0; r < c->size; r++) {
		const call_t *theirs = &c->shared->rank[r].call;
		if (!memcmp(mine, theirs, sizeof *mine)) continue;
		cudasim_report("desync: rank %d calls %s of %llu values, rank %d %s of %llu: NCCL would hang or mix up the data", c->rank, kinds[mine->kind], (unsigned long long)mine->count, r, kinds[theirs->kind], (unsigned long long)theirs->count);
		return false;
	}
	return true;
}

// exchange moves the data, in chunks. It stops after an abort.
static void exchange(comm_t *c, const collective_t *k, const char *from, char *to) {
	shared_t *s = c->shared;
	size_t size = size_of(k->call.type), per = CHUNK / size, count = k->call.count;
	for (size_t at = 0; at < count; at += per) {
		size_t n = count - at < per ? count - at : per;
		if (k->call.kind != BROADCAST || c->rank == k->call.root) memcpy(s->data[c->rank], from + at * size, n * size);
		if (!barrier(c)) return;
		if (k->call.kind == ALL_REDUCE) reduce(c, to + at * size, n, k->call.type, k->call.op);
		else if (k->call.kind == ALL_GATHER)
			for (int r = 0; r < c->size; r++) memcpy(to + (r * count + at) * size, s->data[r], n * size);
		else memcpy(to + at * size, s->data[k->call.root], n * size);
		if (!barrier(c)) return;
	}
}

static void run(void *argument) {
	collective_t *k = argument;
	comm_t *c = k->comm;
	const char *from = cudasim_host(k->from, k->bytes);
	char *to = cudasim_host(k->to, k->result_bytes);
	int error = c->error;
	if ((!error || error == IN_PROGRESS) && !c->aborted && k->call.count && from && to) {
		k->call.number = ++c->number;
		c->shared->rank[c->rank].call = k->call;
		if (barrier(c)) {
			if (agreed(c, &k->call) && barrier(c)) exchange(c, k, from, to);
			else while (!c->aborted) usleep(200); // NCCL hangs, too
		}
		if (c->aborted) memset(to, 0xDB, k->result_bytes); // the result of an aborted collective is garbage
	}
	c->running--;
}

#define GROUP 256

// group_t is the collectives between ncclGroupStart and ncclGroupEnd.
typedef struct {
	int n;
	CUcontext context;
	collective_t *of[GROUP];
} group_t;

static __thread int depth;
static __thread group_t group;

// connect_gpus connects the GPUs at the first use of each algorithm, which depends on the kind and size of the
// collective. It fails as NCCL does if the GPUs of a machine can't reach each other.
static int connect_gpus(comm_t *c, const collective_t *k) {
	unsigned algorithm = 1u << (2 * k->call.kind + (k->bytes > CHUNK));
	if (c->algorithms & algorithm || c->size == 1) return OK;
	c->algorithms |= algorithm;
	if (c->connected) {
		delay(c, "SIM_NCCL_RECONNECT_MS");
		return OK;
	}
	c->connected = true;
	delay(c, "SIM_NCCL_SLOW_MS");
	// With this option, Slurm can deny a task the device files of the other tasks' GPUs.
	if (setting("SLURM_GPUS_PER_TASK", 0) && !setting("NCCL_P2P_DISABLE", 0)) {
		say(c->rank, "Cuda failure 101 'invalid device ordinal'");
		return UNHANDLED_CUDA;
	}
	long needed = 9637888l * c->size;
	if (setting("SIM_NCCL_SHM", needed) < needed) {
		say(c->rank, "Error while creating shared memory segment /dev/shm/nccl-cudasim (size 9637888)");
		return SYSTEM;
	}
	return OK;
}

static int launch(collective_t *k) {
	cudasim_range ranges[] = {{k->from, k->bytes, 0}, {k->to, k->result_bytes, 1}};
	comm_t *c = k->comm;
	c->running++;
	if (!cudasim_enqueue(k->stream, kinds[k->call.kind], NULL, run, k, ranges, 2)) return OK;
	c->running--;
	return UNHANDLED_CUDA;
}

// issue_later queues a group on its streams in the background. Work that the
// program queues before NCCL reports the end of that comes first.
static void *issue_later(void *argument) {
	group_t *g = argument;
	cudasim_library_thread();
	usleep((useconds_t)(g->of[0]->call.count * 7919 % 400)); // rarely at once
	int result = cuCtxSetCurrent(g->context) ? UNHANDLED_CUDA : OK;
	for (int i = 0; i < g->n; i++) {
		comm_t *c = g->of[i]->comm;
		if (!result) result = connect_gpus(c, g->of[i]);
		if (result) free(g->of[i]);
		else result = launch(g->of[i]);
		if (c->issuing == 1 || result) c->error = result;
		c->issuing--; // then c may be freed
	}
	free(g);
	return NULL;
}

// issue starts issue_later for the thread's group.
static int issue(void) {
	if (!group.n) return OK;
	if (cuCtxGetCurrent(&group.context)) {
		while (group.n) free(group.of[--group.n]);
		return UNHANDLED_CUDA;
	}
	group_t *g = malloc(sizeof *g);
	*g = group;
	group.n = 0;
	for (int i = 0; i < g->n; i++) {
		g->of[i]->comm->error = IN_PROGRESS;
		g->of[i]->comm->issuing++;
	}
	pthread_t thread;
	pthread_create(&thread, NULL, issue_later, g);
	pthread_detach(thread);
	return IN_PROGRESS;
}

static int collective(comm_t *c, kind_t kind, const void *from, void *to, size_t count, int type, int op, int root, void *stream) {
	if (!c || !size_of(type) || root < 0 || root >= c->size || (op != SUM && op != AVG)) return ARGUMENT;
	need_context(kinds[kind], c);
	cudasim_never_captured(stream, kinds[kind]);
	INJECT(kinds[kind]);
	if (c->error == IN_PROGRESS) {
		say(c->rank, "the last call on the communicator is still in progress: ask ncclCommGetAsyncError first");
		return ARGUMENT;
	}
	if (c->error) return c->error;
	CUdevice here;
	if (cuCtxGetDevice(&here) || here != c->device) {
		say(c->rank, "the context of the communicator's device isn't current");
		return UNHANDLED_CUDA;
	}
	size_t bytes = count * size_of(type), result_bytes = kind == ALL_GATHER ? c->size * bytes : bytes;
	uint64_t offset = (uint64_t)from - (uint64_t)to;
	if (kind == ALL_GATHER && offset < result_bytes && offset != c->rank * bytes) cudasim_report("overlap: ncclAllGather in place, but not from the rank's own part of the result");
	collective_t *k = malloc(sizeof *k);
	*k = (collective_t){c, {0, count, kind, type, op, root}, (uint64_t)from, (uint64_t)to, bytes, result_bytes, stream};
	if (group.n == GROUP) return USAGE;
	group.of[group.n++] = k;
	return depth ? OK : issue();
}

#define INSIDE(c, call)      \
	do {                     \
		(c)->inside++;       \
		int r_ = (call);     \
		(c)->inside--;       \
		return r_;           \
	} while (0)

int ncclAllReduce(const void *from, void *to, size_t n, int type, int op, comm_t *c, void *stream) {
	CUDASIM_LIBRARY_CALL;
	if (!c) return ARGUMENT;
	INSIDE(c, collective(c, ALL_REDUCE, from, to, n, type, op, 0, stream));
}

int ncclBroadcast(const void *from, void *to, size_t n, int type, int root, comm_t *c, void *stream) {
	CUDASIM_LIBRARY_CALL;
	if (!c) return ARGUMENT;
	INSIDE(c, collective(c, BROADCAST, from, to, n, type, SUM, root, stream));
}

int ncclAllGather(const void *from, void *to, size_t n, int type, comm_t *c, void *stream) {
	CUDASIM_LIBRARY_CALL;
	if (!c) return ARGUMENT;
	INSIDE(c, collective(c, ALL_GATHER, from, to, n, type, SUM, 0, stream));
}

int ncclGroupStart(void) {
	CUDASIM_LIBRARY_CALL;
	need_context(__func__, NULL);
	INJECT("ncclGroupStart");
	depth++;
	return OK;
}

int ncclGroupEnd(void) {
	CUDASIM_LIBRARY_CALL;
	need_context(__func__, NULL);
	INJECT("ncclGroupEnd");
	if (!depth) return USAGE;
	return --depth ? OK : issue();
}

int ncclGetVersion(int *out) {
	CUDASIM_LIBRARY_CALL;
	*out = version();
	return OK;
}

const char *ncclGetErrorString(int code) {
	CUDASIM_LIBRARY_CALL;
	static const char *const texts[] = {"no error", "unhandled cuda error", "unhandled system error", "internal error", "invalid argument", "invalid usage", "remote process exited or there was a network error", "NCCL operation in progress"};
	return code >= 0 && code <= IN_PROGRESS ? texts[code] : "unknown result code";
}

const char *ncclGetLastError(comm_t *c) {
	CUDASIM_LIBRARY_CALL;
	(void)c;
	return last_error;
}

int ncclGetUniqueId(unique_id *id) {
	CUDASIM_LIBRARY_CALL;
	need_context(__func__, NULL);
	INJECT("ncclGetUniqueId");
	int fd = memfd_create("ncclsim", MFD_CLOEXEC);
	if (fd < 0 || ftruncate(fd, sizeof(shared_t))) return SYSTEM;
	memset(id, 0, sizeof *id);
	snprintf(id->bytes, sizeof id->bytes, "/proc/%d/fd/%d", getpid(), fd); // it stays open until the process ends
	return OK;
}

static int join(comm_t *c) {
	int fd = open(c->id.bytes, O_RDWR | O_CLOEXEC);
	if (fd < 0) return SYSTEM;
	shared_t *s = mmap(NULL, sizeof(shared_t), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	close(fd);
	if (s == MAP_FAILED) return SYSTEM;
	c->shared = s;
	s->rank[c->rank].connected_pid = getpid();
	CUuuid id;
	// Up to 2.29, NCCL takes all MIG instances of a GPU for the same device.
	if ((version() < 23000 ? cuDeviceGetUuid : cuDeviceGetUuid_v2)(&id, c->device)) return UNHANDLED_CUDA;
	memcpy(s->rank[c->rank].uuid, &id, sizeof id);
	if (atomic_fetch_add(&s->joined, 1) >= c->size) {
		say(c->rank, "the unique id was used before");
		return USAGE;
	}
	while (s->joined < c->size) {
		if (c->aborted) return INTERNAL;
		usleep(200);
	}
	if (setting("SIM_NCCL_OLD_DRIVER", 0)) {
		say(c->rank, "Cuda failure 'CUDA driver version is insufficient for CUDA runtime version'");
		return SYSTEM;
	}
	const char *multi = getenv("NCCL_MULTI_RANK_GPU_ENABLE");
	if (multi && !strcmp(multi, "1")) return OK;
	for (int i = 0; i < c->size; i++)
		for (int j = 0; j < i; j++)
			if (!memcmp(s->rank[i].uuid, s->rank[j].uuid, sizeof id)) {
				char text[128];
				snprintf(text, sizeof text, "Duplicate GPU detected : rank %d and rank %d both on CUDA device %x", j, i, (0x10 + s->rank[i].uuid[15]) << 12);
				say(c->rank, text);
				return USAGE;
			}
	return OK;
}

static void *join_later(void *argument) {
	comm_t *c = argument;
	cudasim_library_thread();
	delay(c, "SIM_NCCL_SLOW_MS");
	c->error = join(c);
	return NULL;
}

// config_t is the configuration of version 2.14. Later versions have more
// fields.
typedef struct {
	size_t size;
	unsigned magic, version;
	int blocking;
} config_t;

int ncclCommInitRankConfig(comm_t **out, int size, unique_id id, int rank, config_t *config) {
	CUDASIM_LIBRARY_CALL;
	if (size < 1 || size > RANKS || rank < 0 || rank >= size || !config || config->magic != 0xcafebeef || config->blocking) return ARGUMENT; // only communicators that don't block are simulated
	need_context(__func__, NULL);
	INJECT("ncclCommInitRankConfig");
	CUdevice device;
	if (cuCtxGetDevice(&device)) return UNHANDLED_CUDA;
	comm_t *c = calloc(1, sizeof *c);
	c->size = size;
	c->rank = rank;
	c->id = id;
	c->device = device;
	c->context = cudasim_context();
	c->error = IN_PROGRESS;
	*out = c;
	pthread_create(&c->joiner, NULL, join_later, c);
	return IN_PROGRESS;
}

int ncclCommGetAsyncError(comm_t *c, int *error) {
	CUDASIM_LIBRARY_CALL;
	if (!c) return ARGUMENT;
	need_context(__func__, c);
	INJECT("ncclCommGetAsyncError");
	*error = c->error;
	return OK;
}

// disconnect imitates NCCL's proxy thread, which can live as long as other ranks of the machine are connected to it.
static void disconnect(comm_t *c) {
	c->shared->rank[c->rank].connected_pid = 0;
	if (!setting("SIM_NCCL_WAIT_FOR_PEERS", 0)) return;
	for (int r = 0; r < c->size; r++)
		for (int pid; (pid = c->shared->rank[r].connected_pid) && !kill(pid, 0);) usleep(10000);
}

static void drop(comm_t *c) {
	pthread_join(c->joiner, NULL);
	if (c->shared) disconnect(c);
	if (c->shared) munmap(c->shared, sizeof(shared_t));
	free(c);
}

static void settle(comm_t *c) {
	for (int i = 0; c->running || c->issuing; i++) usleep(i < 100 ? 100 : 5000);
}

int ncclCommFinalize(comm_t *c) {
	CUDASIM_LIBRARY_CALL;
	if (!c) return ARGUMENT;
	need_context(__func__, c);
	INJECT("ncclCommFinalize");
	settle(c);
	return c->error;
}

int ncclCommDestroy(comm_t *c) {
	CUDASIM_LIBRARY_CALL;
	if (!c) return ARGUMENT;
	need_context(__func__, c);
	INJECT("ncclCommDestroy");
	settle(c);
	drop(c);
	return OK;
}

int ncclCommAbort(comm_t *c) {
	CUDASIM_LIBRARY_CALL;
	if (!c) return ARGUMENT;
	need_context(__func__, c);
	if (c->inside) cudasim_report("abort: ncclCommAbort during another call on the communicator");
	c->aborted = 1;
	settle(c);
	drop(c);
	return OK;
}
