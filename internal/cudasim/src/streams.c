// A stream is a thread with a queue of operations. Each stream has a clock
// vector, and so has the host. They tell which operations CUDA orders. If it
// doesn't order two operations, that is reported, whichever came first this
// time.
#include "sim.h"

#include <errno.h>
#include <unistd.h>

CUstream slots[SLOTS];
static uint64_t slot_number[SLOTS]; // the last operation of a slot, which several streams may have used
uint64_t slot_done[SLOTS];
clock_vector host_clock;

static void join_clock(clock_vector *a, const clock_vector *b) {
	for (int i = 0; i < SLOTS; i++)
		if (b->c[i] > a->c[i]) a->c[i] = b->c[i];
}

// stream_of returns s, or NULL if it can't be used. Nothing in this module uses
// the null stream.
CUstream stream_of(CUstream s) {
	if (s && s->alive) return s;
	if (sim.handles) cudasim_report(s ? "use after destroy: a stream that was destroyed is used" : "the null stream is used, which isn't simulated");
	return NULL;
}

static void demand(int slot, uint64_t number) {
	CUstream s = slots[slot];
	if (!s || s->demanded >= number) return;
	s->demanded = number;
	pthread_cond_broadcast(&s->news);
}

static void wait_done(int slot, uint64_t number) {
	demand(slot, number);
	while (slot_done[slot] < number) pthread_cond_wait(&done_news, &lock);
}

// run runs an operation, without the lock.
static void run(operation_t *o) {
	switch (o->kind) {
	case COPY:
		if (o->summed && checksum_of(o->from, o->bytes) != o->sum)
			cudasim_report("source changed: %s copies %zu bytes of host memory at %p, which have changed since the call", o->what, o->bytes, (const void *)o->view);
		memcpy(o->to, o->from, o->bytes);
		break;
	case SET: memset(o->to, o->value, o->bytes); break;
	case CALL: o->fn(o->argument); break;
	case EVENT:
	case WAIT: break;
	}
}

// linger delays an operation. A lazy stream waits until someone needs the
// result, but not for ever, so that nothing hangs.
static void linger(CUstream s, operation_t *o) {
	if (sim.policy == RANDOM && o->kind != EVENT && o->kind != WAIT && o->delay > 0) {
		pthread_mutex_unlock(&lock);
		usleep((useconds_t)o->delay);
		pthread_mutex_lock(&lock);
	}
	if (sim.policy != LAZY) return;
	struct timespec end = o->born;
	end.tv_nsec += 200 * 1000000l;
	end.tv_sec += end.tv_nsec / 1000000000l;
	end.tv_nsec %= 1000000000l;
	while (s->demanded < o->number && !s->stopping)
		if (pthread_cond_timedwait(&s->news, &lock, &end) == ETIMEDOUT) return;
}

static void *work(void *argument) {
	CUstream s = argument;
	pthread_mutex_lock(&lock);
	for (;;) {
		while (!s->first && !s->stopping) pthread_cond_wait(&s->news, &lock);
		operation_t *o = s->first;
		if (!o) break;
		if (o->kind == WAIT) wait_done(o->wait_slot, o->wait_number);
		linger(s, o);
		pthread_mutex_unlock(&lock);
		run(o);
		pthread_mutex_lock(&lock);
		if (o->event && o->event->slot == s->slot && o->event->number == o->number) clock_gettime(CLOCK_MONOTONIC, &o->event->reached);
		s->first = o->next;
		if (!s->first) s->last = &s->first;
		slot_done[s->slot] = o->number;
		stats.operations++;
		if (o->task) release_task(o->task);
		free(o);
		pthread_cond_broadcast(&done_news);
	}
	slots[s->slot] = NULL;
	pthread_mutex_unlock(&lock);
	return NULL;
}

// stop_stream ends the thread after the operations in the queue. The handle is
// never freed, so that a later use is noticed.
void stop_stream(CUstream s) {
	discard_capture(s);
	s->alive = false;
	s->stopping = true;
	pthread_cond_broadcast(&s->news);
}

// begin makes a new operation. It comes after all that the host has waited for.
operation_t *begin(CUstream s, kind_t kind, const char *what) {
	operation_t *o = calloc(1, sizeof *o);
	o->kind = kind;
	o->what = what;
	o->number = s->next;
	clock_gettime(CLOCK_MONOTONIC, &o->born);
	if (sim.policy == RANDOM && sim.delay > 0) o->delay = (int)(chance() % (unsigned)(sim.delay + 1));
	join_clock(&s->clock, &host_clock);
	s->clock.c[s->slot] = o->number;
	return o;
}

// submit queues an operation from begin.
void submit(CUstream s, operation_t *o) {
	slot_number[s->slot] = o->number;
	s->next = o->number + 1;
	*s->last = o;
	s->last = &o->next;
	pthread_cond_broadcast(&s->news);
}

// new_task returns a task with one reference. It omits empty ranges.
task_t *new_task(kind_t kind, const char *what, const cudasim_range *ranges, int n) {
	task_t *t = calloc(1, sizeof *t);
	*t = (task_t){.references = 1, .kind = kind, .what = what, .free_argument = free};
	for (int i = 0; i < n; i++)
		if (ranges[i].bytes) t->ranges[t->range_count++] = ranges[i];
	return t;
}

// start_task queues an operation that runs t, whose memory must be allocated.
void start_task(CUstream s, task_t *t) {
	operation_t *o = begin(s, t->kind, t->what);
	o->task = t;
	t->references++;
	o->bytes = t->bytes;
	o->value = t->value;
	o->fn = t->fn;
	o->argument = t->argument;
	touch_task(s, o, t);
	submit(s, o);
}

void release_task(task_t *t) {
	if (--t->references) return;
	t->free_argument(t->argument);
	free(t);
}

static void sync_stream(CUstream s) {
	clock_vector until = s->clock;
	trace("wait", 0);
	wait_done(s->slot, s->next - 1);
	join_clock(&host_clock, &until);
}

void sync_context(CUcontext c) {
	for (int i = 0; i < SLOTS; i++)
		if (slots[i] && slots[i]->context == c) sync_stream(slots[i]);
	observed();
}

// after_sync returns the error of work that has ended.
static CUresult after_sync(void) {
	if (late_error && !sticky) sticky = late_error;
	return sticky;
}

// The API of streams.

CUresult cuStreamCreate(CUstream *out, unsigned flags) {
	BEGIN("cuStreamCreate");
	NEED_CONTEXT();
	int slot = 0;
	while (slot < SLOTS && slots[slot]) slot++;
	if (slot == SLOTS) RETURN(CUDA_ERROR_OUT_OF_MEMORY);
	if (flags != CU_STREAM_NON_BLOCKING) RETURN(CUDA_ERROR_NOT_SUPPORTED);
	CUstream s = calloc(1, sizeof *s);
	*s = (struct CUstream_st){.context = current, .slot = slot, .alive = true, .next = slot_number[slot] + 1, .clock = host_clock};
	s->last = &s->first;
	pthread_condattr_t monotonic;
	pthread_condattr_init(&monotonic);
	pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
	pthread_cond_init(&s->news, &monotonic);
	pthread_t thread;
	if (pthread_create(&thread, NULL, work, s)) RETURN(CUDA_ERROR_OUT_OF_MEMORY);
	pthread_detach(thread);
	*out = slots[slot] = s;
	stats.streams++;
	RETURN(CUDA_SUCCESS);
}

CUresult cuStreamDestroy_v2(CUstream s) {
	BEGIN("cuStreamDestroy");
	if (!stream_of(s)) RETURN(CUDA_ERROR_INVALID_HANDLE);
	stop_stream(s);
	stats.streams--;
	RETURN(CUDA_SUCCESS);
}

CUresult cuStreamSynchronize(CUstream s) {
	BEGIN_UNCAPTURED("cuStreamSynchronize");
	NEED_CONTEXT();
	if (!stream_of(s)) RETURN(CUDA_ERROR_INVALID_HANDLE);
	CHECK(forbid_on_capturing_stream(s, "cuStreamSynchronize"));
	sync_stream(s);
	observed();
	RETURN(after_sync());
}

CUresult cuLaunchHostFunc(CUstream s, CUhostFn fn, void *argument) {
	BEGIN("cuLaunchHostFunc");
	NEED_CONTEXT();
	if (!stream_of(s)) RETURN(CUDA_ERROR_INVALID_HANDLE);
	report_if_capturing(s, "cuLaunchHostFunc");
	operation_t *o = begin(s, CALL, "cuLaunchHostFunc");
	o->fn = fn;
	o->argument = argument;
	submit(s, o);
	RETURN(CUDA_SUCCESS);
}

// enqueue queues the task of a library call. The caller keeps its reference.
static CUresult enqueue(CUstream s, task_t *t, const char *shape) {
	CUresult injected = enter(t->what);
	if (injected) return injected;
	if (!current) return CUDA_ERROR_INVALID_CONTEXT;
	if (!stream_of(s)) return CUDA_ERROR_INVALID_HANDLE;
	for (const cudasim_range *r = t->ranges; r < t->ranges + t->range_count; r++)
		if (!memory_of(r->at, r->bytes)) {
			cudasim_report("bad address: %s uses 0x%llx+%zu, which isn't allocated device memory", t->what, (unsigned long long)r->at, r->bytes);
			return CUDA_ERROR_INVALID_VALUE;
		}
	if (!s->capture) trace(t->what, 0);
	if (!shape) {
		report_if_capturing(s, t->what);
		start_task(s, t);
		return CUDA_SUCCESS;
	}
	t->references++;
	return queue_task(s, t, shape);
}

int cudasim_enqueue(void *stream, const char *what, const char *shape, void (*fn)(void *), void *argument, const cudasim_range *ranges, int n) {
	task_t *t = new_task(CALL, what, ranges, n);
	t->fn = fn;
	t->argument = argument;
	pthread_mutex_lock(&lock);
	CUresult result = enqueue(stream, t, shape);
	release_task(t);
	RETURN(result);
}

// The API of events.

CUevent events;

#define NEED_EVENT(e, what)                                                                           \
	if (!e || !e->alive) {                                                                            \
		if (e && sim.handles) cudasim_report("use after destroy: %s of an event that was destroyed", what); \
		RETURN(CUDA_ERROR_INVALID_HANDLE);                                                            \
	}

CUresult cuEventCreate(CUevent *out, unsigned flags) {
	BEGIN("cuEventCreate");
	NEED_CONTEXT();
	CUevent e = calloc(1, sizeof *e);
	*e = (struct CUevent_st){.context = current, .alive = true, .timed = !(flags & CU_EVENT_DISABLE_TIMING), .next = events};
	*out = events = e;
	stats.events++;
	RETURN(CUDA_SUCCESS);
}

CUresult cuEventDestroy_v2(CUevent e) {
	BEGIN("cuEventDestroy");
	NEED_EVENT(e, "cuEventDestroy");
	e->alive = false;
	stats.events--;
	RETURN(CUDA_SUCCESS);
}

CUresult cuEventRecord(CUevent e, CUstream s) {
	BEGIN("cuEventRecord");
	NEED_CONTEXT();
	NEED_EVENT(e, "cuEventRecord");
	if (!stream_of(s) || e->context != s->context) RETURN(CUDA_ERROR_INVALID_HANDLE);
	report_if_capturing(s, "cuEventRecord");
	operation_t *o = begin(s, EVENT, "cuEventRecord");
	o->event = e;
	e->recorded = true;
	e->slot = s->slot;
	e->number = o->number;
	e->clock = s->clock;
	submit(s, o);
	RETURN(CUDA_SUCCESS);
}

CUresult cuStreamWaitEvent(CUstream s, CUevent e, unsigned flags) {
	(void)flags;
	BEGIN("cuStreamWaitEvent");
	NEED_CONTEXT();
	NEED_EVENT(e, "cuStreamWaitEvent");
	if (!stream_of(s)) RETURN(CUDA_ERROR_INVALID_HANDLE);
	report_if_capturing(s, "cuStreamWaitEvent");
	if (!e->recorded) RETURN(CUDA_SUCCESS);
	operation_t *o = begin(s, WAIT, "cuStreamWaitEvent");
	o->wait_slot = e->slot;
	o->wait_number = e->number;
	join_clock(&s->clock, &e->clock);
	submit(s, o);
	RETURN(CUDA_SUCCESS);
}

CUresult cuEventQuery(CUevent e) {
	BEGIN_UNCAPTURED("cuEventQuery");
	NEED_EVENT(e, "cuEventQuery");
	if (!e->recorded) RETURN(CUDA_SUCCESS);
	if (slot_done[e->slot] >= e->number) {
		join_clock(&host_clock, &e->clock);
		observed();
		RETURN(after_sync());
	}
	if (++e->polls % 3 == 0) demand(e->slot, e->number); // who asks again needs the result
	RETURN(CUDA_ERROR_NOT_READY);
}

CUresult cuEventSynchronize(CUevent e) {
	BEGIN_UNCAPTURED("cuEventSynchronize");
	NEED_EVENT(e, "cuEventSynchronize");
	if (!e->recorded) RETURN(CUDA_SUCCESS);
	clock_vector until = e->clock; // the event may be recorded again in the meantime
	trace("wait", 0);
	wait_done(e->slot, e->number);
	join_clock(&host_clock, &until);
	observed();
	RETURN(after_sync());
}

CUresult cuEventElapsedTime(float *milliseconds, CUevent from, CUevent to) {
	BEGIN_UNCAPTURED("cuEventElapsedTime");
	NEED_EVENT(from, "cuEventElapsedTime");
	NEED_EVENT(to, "cuEventElapsedTime");
	if (!from->timed || !to->timed || !from->recorded || !to->recorded) RETURN(CUDA_ERROR_INVALID_HANDLE);
	if (slot_done[from->slot] < from->number || slot_done[to->slot] < to->number) RETURN(CUDA_ERROR_NOT_READY);
	*milliseconds = (float)((to->reached.tv_sec - from->reached.tv_sec) * 1e3 + (to->reached.tv_nsec - from->reached.tv_nsec) / 1e6);
	RETURN(CUDA_SUCCESS);
}
