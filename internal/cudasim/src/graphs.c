// Stream capture and CUDA graphs. A graph is a list of tasks, which a replay
// queues one after the other, with the same checks as for any other work.
#include "sim.h"

// graph_t is a capture in progress, a CUgraph or a CUgraphExec. Handles are
// never freed, so that a later use is noticed.
typedef struct graph {
	struct graph *next;
	CUcontext context;
	bool alive, executable;
	task_t **tasks;
	int count;
	pthread_t thread; // that began the capture
	bool invalidated; // by a forbidden call during the capture
} graph_t;

static graph_t *graphs;
static __thread int begun_captures; // by this thread; nonzero if one may still be in progress

#define VIOLATION(...) (sim.capture ? cudasim_report("capture: " __VA_ARGS__) : (void)0)

static void append(graph_t *g, task_t *t) {
	g->tasks = realloc(g->tasks, sizeof *g->tasks * (size_t)(g->count + 1));
	g->tasks[g->count++] = t;
	t->references++;
}

static void clear(graph_t *g) {
	while (g->count) release_task(g->tasks[--g->count]);
	free(g->tasks);
	g->tasks = NULL;
}

static void *publish(graph_t *g) {
	g->alive = true;
	g->next = graphs;
	stats.graphs++;
	return graphs = g;
}

static void destroy(graph_t *g) {
	clear(g);
	g->alive = false;
	stats.graphs--;
}

// The driver and the libraries load code and allocate memory at the first use of an operation, which can break a
// capture. So each context has a hash set of the operations that were queued outside a capture.

#define BUCKETS 256
static struct warmed {
	struct warmed *next;
	uint64_t key;
} *warmed[DEVICES][BUCKETS];

// warm_up adds an operation to the set. It returns whether the set already contained it.
static bool warm_up(CUcontext c, const char *name, const char *shape) {
	uint64_t key = checksum_of(name, strlen(name)) * 31 + checksum_of(shape, strlen(shape));
	struct warmed **bucket = &warmed[c->device][key % BUCKETS];
	for (struct warmed *w = *bucket; w; w = w->next)
		if (w->key == key) return true;
	struct warmed *w = malloc(sizeof *w);
	*w = (struct warmed){*bucket, key};
	*bucket = w;
	return false;
}

int forget_graphs(CUcontext c) {
	for (int i = 0; i < BUCKETS; i++)
		for (struct warmed *w, **bucket = &warmed[c->device][i]; (w = *bucket); free(w)) *bucket = w->next;
	int left = 0;
	for (graph_t *g = graphs; g; g = g->next)
		if (g->alive && g->context == c) destroy(g), left++;
	return left;
}

// The rules of a capture.

CUresult forbid_on_capturing_thread(const char *name) {
	for (int i = 0; begun_captures && i < SLOTS; i++) {
		graph_t *g = slots[i] ? slots[i]->capture : NULL;
		if (!g || !pthread_equal(g->thread, pthread_self())) continue;
		VIOLATION("%s is called on a thread that is capturing a graph", name);
		g->invalidated = true;
		return CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED;
	}
	return CUDA_SUCCESS;
}

int cudasim_allocates(const char *name) {
	pthread_mutex_lock(&lock);
	RETURN(forbid_on_capturing_thread(name));
}

void report_if_capturing(CUstream s, const char *name) {
	if (s && s->capture) VIOLATION("%s uses a stream that is capturing a graph", name);
}

void cudasim_never_captured(void *stream, const char *name) {
	pthread_mutex_lock(&lock);
	report_if_capturing(stream, name);
	pthread_mutex_unlock(&lock);
}

CUresult forbid_on_capturing_stream(CUstream s, const char *name) {
	if (!s->capture) return CUDA_SUCCESS;
	report_if_capturing(s, name);
	s->capture->invalidated = true;
	return CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED;
}

static CUresult capture(graph_t *g, task_t *t) {
	if (g->invalidated) return CUDA_ERROR_STREAM_CAPTURE_INVALIDATED;
	if (!pthread_equal(g->thread, pthread_self())) VIOLATION("%s is queued on a stream that another thread is capturing", t->what);
	if (t->host && !is_pinned(t->host, t->bytes)) {
		VIOLATION("%s uses pageable memory, whose address the graph would keep", t->what);
		return CUDA_SUCCESS;
	}
	append(g, t);
	return CUDA_SUCCESS;
}

CUresult queue_task(CUstream s, task_t *t, const char *shape) {
	CUresult result = CUDA_SUCCESS;
	bool is_first_use = shape && !warm_up(s->context, t->what, shape);
	if (s->capture) {
		if (is_first_use) VIOLATION("%s%s%s is captured, but has never run outside a capture", t->what, *shape ? " of " : "", shape);
		result = capture(s->capture, t);
	} else {
		start_task(s, t);
	}
	release_task(t);
	return result;
}

void discard_capture(CUstream s) {
	if (!s->capture) return;
	clear(s->capture);
	free(s->capture);
	s->capture = NULL;
}

// The API of captures and graphs.

CUresult cuStreamBeginCapture_v2(CUstream s, int mode) {
	enum { THREAD_LOCAL = 1 };
	BEGIN("cuStreamBeginCapture");
	NEED_CONTEXT();
	if (!stream_of(s)) RETURN(CUDA_ERROR_INVALID_HANDLE);
	report_if_capturing(s, "cuStreamBeginCapture");
	if (s->capture) RETURN(CUDA_ERROR_ILLEGAL_STATE);
	if (mode != THREAD_LOCAL) VIOLATION("the mode is %d, but must be thread-local (%d), because other threads use the GPU", mode, THREAD_LOCAL);
	s->capture = calloc(1, sizeof *s->capture);
	*s->capture = (graph_t){.context = s->context, .thread = pthread_self()};
	begun_captures++;
	RETURN(CUDA_SUCCESS);
}

static CUresult check_end(const graph_t *g) {
	if (!g) return CUDA_ERROR_ILLEGAL_STATE;
	if (!pthread_equal(g->thread, pthread_self())) {
		VIOLATION("cuStreamEndCapture is called on another thread than cuStreamBeginCapture");
		return CUDA_ERROR_STREAM_CAPTURE_WRONG_THREAD;
	}
	begun_captures--;
	return g->invalidated ? CUDA_ERROR_STREAM_CAPTURE_INVALIDATED : CUDA_SUCCESS;
}

// cuStreamEndCapture ends the capture even if it fails.
CUresult cuStreamEndCapture(CUstream s, CUgraph *out) {
	pthread_mutex_lock(&lock);
	CUresult injected = enter("cuStreamEndCapture");
	*out = NULL;
	if (!stream_of(s)) RETURN(CUDA_ERROR_INVALID_HANDLE);
	CUresult result = check_end(s->capture);
	if (injected || result) {
		discard_capture(s);
		RETURN(injected ? injected : result);
	}
	*out = publish(s->capture);
	s->capture = NULL;
	RETURN(CUDA_SUCCESS);
}

// graph_of returns the graph of a handle, or NULL if it can't be used.
static graph_t *graph_of(void *handle, bool executable, const char *name) {
	graph_t *g = handle;
	if (g && !g->alive && sim.handles) cudasim_report("use after destroy: %s of a graph that was destroyed", name);
	return g && g->alive && g->executable == executable ? g : NULL;
}

CUresult cuGraphInstantiateWithFlags(CUgraphExec *out, CUgraph handle, unsigned long long flags) {
	BEGIN("cuGraphInstantiateWithFlags");
	NEED_CONTEXT();
	graph_t *template = graph_of(handle, false, "cuGraphInstantiateWithFlags");
	if (!template) RETURN(CUDA_ERROR_INVALID_VALUE);
	if (flags) RETURN(CUDA_ERROR_NOT_SUPPORTED);
	graph_t *g = calloc(1, sizeof *g);
	*g = (graph_t){.context = template->context, .executable = true};
	for (int i = 0; i < template->count; i++) append(g, template->tasks[i]);
	*out = publish(g);
	RETURN(CUDA_SUCCESS);
}

static CUresult destroy_handle(void *handle, bool executable, const char *name) {
	BEGIN(name);
	graph_t *g = graph_of(handle, executable, name);
	if (!g) RETURN(CUDA_ERROR_INVALID_VALUE);
	destroy(g); // queued operations have their own references to the tasks
	RETURN(CUDA_SUCCESS);
}

CUresult cuGraphDestroy(CUgraph handle) { return destroy_handle(handle, false, "cuGraphDestroy"); }

CUresult cuGraphExecDestroy(CUgraphExec handle) { return destroy_handle(handle, true, "cuGraphExecDestroy"); }

// can_replay reports whether the memory and the module of a task still exist.
static bool can_replay(const task_t *t) {
	if (t->module && !t->module->alive) {
		if (sim.handles) cudasim_report("use after destroy: cuGraphLaunch replays %s, whose module is unloaded", t->what);
		return false;
	}
	bool is_freed = t->host && !is_pinned(t->host, t->bytes);
	for (int i = 0; i < t->range_count; i++) is_freed |= !memory_of(t->ranges[i].at, t->ranges[i].bytes);
	if (is_freed && sim.addresses) cudasim_report("bad address: cuGraphLaunch replays %s, whose memory was freed after the capture", t->what);
	return !is_freed;
}

CUresult cuGraphLaunch(CUgraphExec handle, CUstream s) {
	BEGIN("cuGraphLaunch");
	NEED_CONTEXT();
	graph_t *g = graph_of(handle, true, "cuGraphLaunch");
	if (!g) RETURN(CUDA_ERROR_INVALID_VALUE);
	if (!stream_of(s) || s->context != g->context) RETURN(CUDA_ERROR_INVALID_HANDLE);
	CHECK(forbid_on_capturing_stream(s, "cuGraphLaunch"));
	for (int i = 0; i < g->count; i++)
		if (!can_replay(g->tasks[i])) RETURN(CUDA_SUCCESS); // a real driver doesn't notice either
	for (int i = 0; i < g->count; i++) start_task(s, g->tasks[i]);
	trace("cuGraphLaunch", 0);
	RETURN(CUDA_SUCCESS);
}
