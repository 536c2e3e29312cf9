// Device memory, page-locked memory, and a check that accesses to them are in
// order.
#include "sim.h"

#include <sys/mman.h>
#include <unistd.h>

memory_t *memories;
pinned_t *pins;
static uint64_t given[DEVICES], used[DEVICES]; // bytes of addresses, and of memory

#define BASE 0x400000000000ull // the first address of device 0
#define SPAN (1ull << 36)      // addresses for each device

uint64_t checksum_of(const char *p, size_t n) {
	uint64_t h = 1469598103934665603ull; // like FNV-1a, but eight bytes at a time
	size_t i = 0;
	for (; i + 8 <= n; i += 8) {
		uint64_t v;
		memcpy(&v, p + i, 8);
		h = (h ^ v) * 1099511628211ull;
		h ^= h >> 29;
	}
	for (; i < n; i++) h = (h ^ (unsigned char)p[i]) * 1099511628211ull;
	return h;
}

memory_t *memory_of(uint64_t at, size_t bytes) {
	for (memory_t *m = memories; m; m = m->next)
		if (at >= m->at && at + bytes <= m->at + m->bytes) return m;
	return NULL;
}

char *cudasim_host(uint64_t at, size_t bytes) {
	pthread_mutex_lock(&lock);
	memory_t *m = memory_of(at, bytes);
	char *p = m ? m->host + (at - m->at) : NULL;
	pthread_mutex_unlock(&lock);
	return p;
}

// drop removes the accesses that come before a point in time. It returns
// whether there were any.
static bool drop(access_t **list, const clock_vector *clock) {
	bool any = false;
	while (*list) {
		access_t *a = *list;
		if (clock->c[a->slot] >= a->number) {
			*list = a->next;
			free(a);
			any = true;
		} else {
			list = &a->next;
		}
	}
	return any;
}

static void add(access_t **list, CUstream s, operation_t *o, uint64_t at, size_t bytes, bool writes) {
	access_t *a = malloc(sizeof *a);
	*a = (access_t){*list, at, at + bytes, s->slot, o->number, writes, o->what};
	*list = a;
}

// unordered returns an access to some of the same bytes that isn't ordered
// before the next operation of s.
static access_t *unordered(access_t *list, CUstream s, uint64_t at, size_t bytes, bool writes) {
	for (access_t *a = list; a; a = a->next)
		if (a->from < at + bytes && at < a->to && (writes || a->writes) && s->clock.c[a->slot] < a->number) return a;
	return NULL;
}

// supersede removes earlier accesses that need no check any more, because a
// later access that is unordered with them is also unordered with the new one.
static void supersede(access_t **list, CUstream s, uint64_t at, size_t bytes, bool writes) {
	while (*list) {
		access_t *a = *list;
		bool inside = at <= a->from && a->to <= at + bytes;
		if (inside && s->clock.c[a->slot] >= a->number && (writes || (!a->writes && a->slot == s->slot))) {
			*list = a->next;
			free(a);
		} else {
			list = &a->next;
		}
	}
}

// touch checks and records an access to allocated device memory.
static void touch(CUstream s, operation_t *o, uint64_t at, size_t bytes, bool writes) {
	memory_t *m = memory_of(at, bytes);
	if (!m || !sim.clocks) return;
	access_t *a = unordered(m->accesses, s, at, bytes, writes);
	if (a)
		cudasim_report("device race: %s (stream %d) %s [0x%llx,+%zu), but %s (stream %d), which %s it, isn't ordered before", o->what, s->slot, writes ? "writes" : "reads", (unsigned long long)at, bytes, a->what, a->slot, a->writes ? "writes" : "reads");
	supersede(&m->accesses, s, at, bytes, writes);
	add(&m->accesses, s, o, at, bytes, writes);
}

// protect protects the program's view of page-locked memory: pages that a copy
// reads are read-only, and pages that a copy writes can't be accessed.
static void protect(pinned_t *p) {
	if (!sim.guard) return;
	for (size_t i = 0; i < p->mapped / PAGE; i++) {
		uint64_t from = (uint64_t)p->view + i * PAGE;
		unsigned char want = PROT_READ | PROT_WRITE;
		for (access_t *a = p->pending; a; a = a->next) {
			if (from + PAGE <= a->from || a->to <= from) continue;
			bool whole = a->from <= from && (from + PAGE <= a->to || a->to == (uint64_t)p->view + p->bytes);
			if (!whole) continue; // the program may use the rest of the page
			if (a->writes) want = PROT_NONE;
			else if (want != PROT_NONE) want = PROT_READ;
		}
		if (want == p->protection[i]) continue;
		mprotect((void *)from, PAGE, want);
		p->protection[i] = want;
	}
}

// observed forgets the accesses that the host knows to have ended.
void observed(void) {
	for (pinned_t *p = pins; p; p = p->next)
		if (drop(&p->pending, &host_clock)) protect(p);
	for (memory_t *m = memories; m; m = m->next) drop(&m->accesses, &host_clock);
}

// Once the driver has refused to pin memory, a program has no choice but to copy from pageable memory.
bool has_refused_to_pin;

static pinned_t *pinned_of(const char *at, size_t bytes) {
	for (pinned_t *p = pins; p; p = p->next)
		if (at >= p->view && at + bytes <= p->view + p->bytes) return p;
	return NULL;
}

bool is_pinned(const char *at, size_t bytes) { return pinned_of(at, bytes); }

// host_side checks and records an access to host memory. It returns the address
// for the operation, at which page-locked memory isn't protected.
static char *host_side(CUstream s, operation_t *o, char *at, size_t bytes, bool writes) {
	pinned_t *p = pinned_of(at, bytes);
	if (!p) {
		if (sim.strict && !has_refused_to_pin) cudasim_report("pageable: %s copies %zu bytes %s pageable memory, so the host waits for the GPU", o->what, bytes, writes ? "to" : "from");
		return at;
	}
	access_t *a = sim.clocks ? unordered(p->pending, s, (uint64_t)at, bytes, writes) : NULL;
	if (a) cudasim_report("host memory race: %s (stream %d) %s %p, but a copy on stream %d, which %s it, isn't ordered before", o->what, s->slot, writes ? "writes" : "reads", (void *)at, a->slot, a->writes ? "writes" : "reads");
	add(&p->pending, s, o, (uint64_t)at, bytes, writes);
	protect(p);
	if (!writes && sim.checksum) {
		o->summed = true;
		o->view = at;
		o->sum = checksum_of(at, bytes);
	}
	return p->inner + (at - p->view);
}

// forget_device frees all memory of a device.
void forget_device(int device) {
	for (memory_t **list = &memories; *list;) {
		memory_t *m = *list;
		if (m->device != device) {
			list = &m->next;
			continue;
		}
		*list = m->next;
		used[device] -= m->bytes;
		stats.memories--;
		stats.memory_bytes -= m->bytes;
		free(m->host);
		free(m);
	}
}

// The API of device memory.

CUresult cuMemAlloc_v2(CUdeviceptr *out, size_t bytes) {
	BEGIN_UNCAPTURED("cuMemAlloc");
	NEED_CONTEXT();
	int device = current->device;
	if (!bytes) RETURN(CUDA_ERROR_INVALID_VALUE);
	if (bytes > sim.memory - used[device]) RETURN(CUDA_ERROR_OUT_OF_MEMORY);
	memory_t *m = calloc(1, sizeof *m);
	*m = (memory_t){memories, BASE + (uint64_t)device * SPAN + given[device], bytes, malloc(bytes), device, NULL};
	if (!m->host) {
		free(m);
		RETURN(CUDA_ERROR_OUT_OF_MEMORY);
	}
	if (sim.poison) memset(m->host, 0xCB, bytes); // a GPU doesn't clear memory either
	given[device] += ((bytes + 511) & ~511ull) + 512;
	used[device] += bytes;
	stats.allocations++;
	stats.memories++;
	stats.memory_bytes += bytes;
	memories = m;
	*out = m->at;
	RETURN(CUDA_SUCCESS);
}

CUresult cuMemFree_v2(CUdeviceptr at) {
	BEGIN_UNCAPTURED("cuMemFree");
	NEED_CONTEXT();
	if (!at) RETURN(CUDA_SUCCESS);
	sync_context(current); // the driver also waits; the lists may change in the meantime
	for (memory_t **list = &memories; *list; list = &(*list)->next) {
		memory_t *m = *list;
		if (m->at != at) continue;
		*list = m->next;
		used[m->device] -= m->bytes;
		stats.memories--;
		stats.memory_bytes -= m->bytes;
		free(m->host);
		free(m);
		RETURN(CUDA_SUCCESS);
	}
	if (!sim.addresses) RETURN(CUDA_SUCCESS);
	cudasim_report("bad free: cuMemFree of 0x%llx, which isn't allocated", at);
	RETURN(CUDA_ERROR_INVALID_VALUE);
}

CUresult cuMemGetInfo_v2(size_t *available, size_t *all) {
	BEGIN("cuMemGetInfo");
	NEED_CONTEXT();
	*all = sim.memory;
	*available = sim.memory - used[current->device];
	RETURN(CUDA_SUCCESS);
}

// The API of page-locked memory.

static CUresult pin(void **out, size_t bytes) {
	BEGIN_UNCAPTURED("cuMemHostAlloc");
	NEED_CONTEXT();
	if (!bytes) RETURN(CUDA_ERROR_INVALID_VALUE);
	if (stats.pinned_bytes + bytes > sim.pinnable) RETURN(CUDA_ERROR_OUT_OF_MEMORY);
	size_t mapped = (bytes + PAGE - 1) & ~(PAGE - 1);
	int fd = memfd_create("cudasim-pinned", MFD_CLOEXEC);
	if (fd < 0 || ftruncate(fd, (off_t)mapped)) {
		if (fd >= 0) close(fd);
		RETURN(CUDA_ERROR_OUT_OF_MEMORY);
	}
	pinned_t *p = calloc(1, sizeof *p);
	p->bytes = bytes;
	p->mapped = mapped;
	p->device = current->device;
	p->view = mmap(NULL, mapped, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	p->inner = mmap(NULL, mapped, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	close(fd);
	if (p->view == MAP_FAILED || p->inner == MAP_FAILED) {
		free(p);
		RETURN(CUDA_ERROR_OUT_OF_MEMORY);
	}
	p->protection = malloc(mapped / PAGE);
	memset(p->protection, PROT_READ | PROT_WRITE, mapped / PAGE);
	if (sim.poison) memset(p->inner, 0xAB, mapped);
	p->next = pins;
	pins = p;
	stats.allocations++;
	stats.pinned++;
	stats.pinned_bytes += bytes;
	*out = p->view;
	RETURN(CUDA_SUCCESS);
}

CUresult cuMemHostAlloc(void **out, size_t bytes, unsigned flags) {
	(void)flags;
	CUresult result = pin(out, bytes);
	pthread_mutex_lock(&lock);
	bool is_valid_size = bytes > 0 && bytes <= MAX_PINNABLE;
	has_refused_to_pin |= is_valid_size && result != CUDA_SUCCESS; // drivers refuse with various codes
	RETURN(result);
}

uint64_t cudasim_limit_pinned(uint64_t bytes) {
	pthread_mutex_lock(&lock);
	uint64_t old = sim.pinnable;
	sim.pinnable = bytes;
	has_refused_to_pin = false;
	pthread_mutex_unlock(&lock);
	return old;
}

CUresult cuMemFreeHost(void *at) {
	BEGIN_UNCAPTURED("cuMemFreeHost");
	NEED_CONTEXT();
	sync_context(current);
	for (pinned_t **list = &pins; *list; list = &(*list)->next) {
		pinned_t *p = *list;
		if (p->view != at) continue;
		*list = p->next;
		stats.pinned--;
		stats.pinned_bytes -= p->bytes;
		munmap(p->view, p->mapped);
		munmap(p->inner, p->mapped);
		free(p->protection);
		free(p);
		RETURN(CUDA_SUCCESS);
	}
	if (!sim.addresses) RETURN(CUDA_SUCCESS);
	cudasim_report("bad free: cuMemFreeHost of %p, which isn't allocated", at);
	RETURN(CUDA_ERROR_INVALID_VALUE);
}

// The API of copies and fills.

static CUresult missing(const char *what, uint64_t at, size_t bytes) {
	if (!sim.addresses) return CUDA_SUCCESS; // on a GPU, such memory may still be mapped
	cudasim_report("bad address: %s uses 0x%llx+%zu, which isn't allocated device memory: it is freed, or too short", what, (unsigned long long)at, bytes);
	return CUDA_ERROR_INVALID_VALUE;
}

// touch_task checks and records all accesses of a task. For a copy or a fill, it
// also sets the host's addresses in o.
void touch_task(CUstream s, operation_t *o, const task_t *t) {
	for (const cudasim_range *r = t->ranges; r < t->ranges + t->range_count; r++) {
		touch(s, o, r->at, r->bytes, r->writes);
		if (t->kind == CALL) continue;
		memory_t *m = memory_of(r->at, r->bytes);
		if (r->writes) o->to = m->host + (r->at - m->at);
		else o->from = m->host + (r->at - m->at);
	}
	if (!t->host) return;
	if (o->to) o->from = host_side(s, o, t->host, t->bytes, false);
	else o->to = host_side(s, o, t->host, t->bytes, true);
}

// copy copies between device memory and device or host memory.
static CUresult copy(CUstream s, const char *what, uint64_t to, bool to_device, uint64_t from, bool from_device, size_t bytes) {
	if (!stream_of(s)) return CUDA_ERROR_INVALID_HANDLE;
	if (!bytes) return CUDA_SUCCESS;
	if (to_device && !memory_of(to, bytes)) return missing(what, to, bytes);
	if (from_device && !memory_of(from, bytes)) return missing(what, from, bytes);
	cudasim_range ranges[] = {{from, from_device ? bytes : 0, 0}, {to, to_device ? bytes : 0, 1}};
	task_t *t = new_task(COPY, what, ranges, 2);
	t->bytes = bytes;
	if (!from_device) t->host = (char *)from;
	if (!to_device) t->host = (char *)to;
	return queue_task(s, t, NULL);
}

CUresult cuMemcpyHtoDAsync_v2(CUdeviceptr to, const void *from, size_t n, CUstream s) {
	BEGIN("cuMemcpyHtoDAsync");
	NEED_CONTEXT();
	RETURN(copy(s, "cuMemcpyHtoDAsync", to, true, (uint64_t)from, false, n));
}

CUresult cuMemcpyDtoHAsync_v2(void *to, CUdeviceptr from, size_t n, CUstream s) {
	BEGIN("cuMemcpyDtoHAsync");
	NEED_CONTEXT();
	RETURN(copy(s, "cuMemcpyDtoHAsync", (uint64_t)to, false, from, true, n));
}

CUresult cuMemcpyDtoDAsync_v2(CUdeviceptr to, CUdeviceptr from, size_t n, CUstream s) {
	BEGIN("cuMemcpyDtoDAsync");
	NEED_CONTEXT();
	RETURN(copy(s, "cuMemcpyDtoDAsync", to, true, from, true, n));
}

CUresult cuMemsetD8Async(CUdeviceptr to, unsigned char value, size_t n, CUstream s) {
	BEGIN("cuMemsetD8Async");
	NEED_CONTEXT();
	if (!stream_of(s)) RETURN(CUDA_ERROR_INVALID_HANDLE);
	if (!n) RETURN(CUDA_SUCCESS);
	if (!memory_of(to, n)) RETURN(missing("cuMemsetD8Async", to, n));
	task_t *t = new_task(SET, "cuMemsetD8Async", &(cudasim_range){to, n, 1}, 1);
	t->bytes = n;
	t->value = value;
	RETURN(queue_task(s, t, NULL));
}
