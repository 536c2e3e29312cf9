// The simulated driver's settings, reports and injected errors, and its
// devices, contexts, modules and kernels.
#include "sim.h"

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <unistd.h>

pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
pthread_cond_t done_news = PTHREAD_COND_INITIALIZER;
static bool initialized;
CUresult sticky, late_error;
cudasim_stats_t stats;
__thread CUcontext current;
CUmodule modules;
struct settings sim = {.devices = 1, .driver = 13000, .memory = 1ull << 30, .delay = 50, .clocks = true, .guard = true, .checksum = true, .poison = true, .leaks = true, .handles = true, .addresses = true, .capture = true};

static struct CUctx_st primary[DEVICES];
static int visible[DEVICES], visible_count; // the devices of the machine that the process sees

// Settings.

static uint64_t number_of(const char *variable, uint64_t otherwise) {
	const char *text = getenv(variable);
	return text && *text ? strtoull(text, NULL, 0) : otherwise;
}

int cudasim_capability(void) { return (int)number_of("SIM_CAPABILITY", 90); }

static uint64_t seed = 88172645463325252ull;

unsigned chance(void) { // by xorshift64
	seed ^= seed << 13;
	seed ^= seed >> 7;
	seed ^= seed << 17;
	return (unsigned)(seed >> 16);
}

static void read_settings(void) {
	const char *policy = getenv("SIM_POLICY");
	sim.policy = !policy || !strcmp(policy, "eager") ? EAGER : !strcmp(policy, "lazy") ? LAZY : RANDOM;
	sim.devices = (int)number_of("SIM_DEVICES", 1);
	if (sim.devices > DEVICES) sim.devices = DEVICES;
	sim.driver = (int)number_of("SIM_DRIVER", 13000);
	sim.pinnable = number_of("SIM_PINNABLE", MAX_PINNABLE);
	sim.memory = number_of("SIM_MEM", 1ull << 30);
	sim.delay = (int)number_of("SIM_DELAY_US", 50);
	seed ^= number_of("SIM_SEED", 0) * 0x9E3779B97F4A7C15ull;
	sim.strict = number_of("SIM_STRICT", 0);
	sim.abort = number_of("SIM_ABORT", 0);
	sim.clocks = number_of("SIM_CLOCKS", 1);
	sim.guard = number_of("SIM_GUARD", 1);
	sim.checksum = number_of("SIM_CHECKSUM", 1);
	sim.poison = number_of("SIM_POISON", 1);
	sim.leaks = number_of("SIM_LEAKS", 1);
	sim.handles = number_of("SIM_HANDLES", 1);
	sim.addresses = number_of("SIM_ADDRESSES", 1);
	sim.capture = number_of("SIM_CAPTURE", 1);
}

int cudasim_detector(const char *name, int on) {
	struct {
		const char *name;
		bool *flag;
	} detectors[] = {{"clocks", &sim.clocks}, {"guard", &sim.guard}, {"checksum", &sim.checksum}, {"poison", &sim.poison}, {"leaks", &sim.leaks}, {"handles", &sim.handles}, {"addresses", &sim.addresses}, {"strict", &sim.strict}, {"capture", &sim.capture}};
	for (size_t i = 0; i < sizeof detectors / sizeof *detectors; i++) {
		if (strcmp(detectors[i].name, name)) continue;
		int was = *detectors[i].flag;
		*detectors[i].flag = on;
		return was;
	}
	return -1;
}

static void uuid_of(int device, CUuuid *id) {
	memset(id, 0, sizeof *id);
	memcpy(id->bytes, "cudasim", 7);
	id->bytes[15] = (char)device;
}

// uuid_text writes the UUID as text: GPU-63756461-….
static void uuid_text(int device, char *text) {
	CUuuid id;
	uuid_of(device, &id);
	char *p = text + sprintf(text, "GPU-");
	for (int i = 0; i < 16; i++) p += sprintf(p, "%s%02x", i == 4 || i == 6 || i == 8 || i == 10 ? "-" : "", (unsigned char)id.bytes[i]);
}

// see reads CUDA_VISIBLE_DEVICES, a list of numbers, UUIDs and beginnings of
// UUIDs. The driver ignores everything from the first unknown device on.
static void see(void) {
	visible_count = 0;
	const char *list = getenv("CUDA_VISIBLE_DEVICES");
	if (!list) {
		for (int i = 0; i < sim.devices; i++) visible[visible_count++] = i;
		return;
	}
	char *copy = strdup(list), *rest;
	for (char *word = strtok_r(copy, ",", &rest); word; word = strtok_r(NULL, ",", &rest)) {
		int device = -1;
		char *end, text[64];
		long ordinal = strtol(word, &end, 10);
		if (!*end && end != word && ordinal >= 0 && ordinal < sim.devices) device = (int)ordinal;
		for (int i = 0; i < sim.devices && device < 0 && !strncmp(word, "GPU-", 4); i++) {
			uuid_text(i, text);
			if (!strncmp(text, word, strlen(word))) device = i;
		}
		if (device < 0 || visible_count == DEVICES) break;
		visible[visible_count++] = device;
	}
	free(copy);
}

// Reports of violations.

#define TEXTS 64
static char texts[TEXTS][500];
static int text_count;
static pthread_mutex_t text_lock = PTHREAD_MUTEX_INITIALIZER;

void cudasim_report(const char *format, ...) {
	char line[500];
	va_list arguments;
	va_start(arguments, format);
	vsnprintf(line, sizeof line - 1, format, arguments);
	va_end(arguments);
	pthread_mutex_lock(&text_lock);
	if (text_count < TEXTS) snprintf(texts[text_count], sizeof *texts, "%s", line);
	text_count++;
	stats.violations++;
	const char *report = getenv("SIM_REPORT");
	int fd = report && *report ? open(report, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600) : -1;
	if (fd >= 0) {
		size_t n = strlen(line);
		line[n] = '\n';
		if (write(fd, line, n + 1) < 0) perror("cudasim: SIM_REPORT");
		line[n] = 0;
		close(fd);
	}
	fprintf(stderr, "cudasim: VIOLATION: %s\n", line);
	pthread_mutex_unlock(&text_lock);
	if (sim.abort) abort();
}

int cudasim_violation(int i, char *text, size_t size) {
	int n = -1;
	pthread_mutex_lock(&text_lock);
	if (i < text_count && i < TEXTS) n = snprintf(text, size, "%s", texts[i]);
	pthread_mutex_unlock(&text_lock);
	return n;
}

void cudasim_reset(void) {
	pthread_mutex_lock(&text_lock);
	text_count = 0;
	pthread_mutex_unlock(&text_lock);
	pthread_mutex_lock(&lock);
	has_refused_to_pin = false;
	pthread_mutex_unlock(&lock);
}

void cudasim_stats(cudasim_stats_t *out) {
	pthread_mutex_lock(&lock);
	*out = stats;
	pthread_mutex_unlock(&lock);
}

// stats.calls counts the program's calls, but not those that a library makes for it.

static __thread int library_depth;

static void count_call(void) {
	pthread_mutex_lock(&lock);
	if (!library_depth) stats.calls++;
	pthread_mutex_unlock(&lock);
}

int cudasim_enter_library(void) {
	count_call();
	return ++library_depth;
}

void cudasim_leave_library(int *depth) { library_depth = *depth - 1; }

void cudasim_library_thread(void) { library_depth = 1; }

void cudasim_count_descriptors(int change) {
	pthread_mutex_lock(&lock);
	stats.descriptors += (uint64_t)change;
	pthread_mutex_unlock(&lock);
}

// The trace keeps the first entries since cudasim_start_trace.

#define MAX_TRACED 8192
static struct {
	const char *name;
	uint64_t threads;
} traced[MAX_TRACED];
static int traced_count;

void trace(const char *name, uint64_t threads) {
	if (traced_count == MAX_TRACED) return;
	traced[traced_count].name = name;
	traced[traced_count++].threads = threads;
}

void cudasim_start_trace(void) {
	pthread_mutex_lock(&lock);
	traced_count = 0;
	pthread_mutex_unlock(&lock);
}

const char *cudasim_traced(int i, uint64_t *threads) {
	pthread_mutex_lock(&lock);
	const char *name = i < traced_count ? traced[i].name : "";
	*threads = i < traced_count ? traced[i].threads : 0;
	pthread_mutex_unlock(&lock);
	return name;
}

// Injected errors. SIM_FAIL is name@nth=code,…; the name * means any function.

static struct {
	char name[64];
	unsigned long nth, seen;
	int code;
} injections[16];
static int injection_count;
static uint64_t entered; // the number of calls that could have failed, including those of the libraries
static uint64_t armed;   // the number of the call that must fail; 0: none
static int armed_code;
static char failed_call[64];

static void read_injections(void) {
	const char *list = getenv("SIM_FAIL");
	if (!list) return;
	char *copy = strdup(list), *rest;
	for (char *word = strtok_r(copy, ",", &rest); word && injection_count < 16; word = strtok_r(NULL, ",", &rest))
		if (sscanf(word, "%63[^@]@%lu=%d", injections[injection_count].name, &injections[injection_count].nth, &injections[injection_count].code) == 3) injection_count++;
	free(copy);
}

static CUresult inject(const char *name, int code) {
	snprintf(failed_call, sizeof failed_call, "%s", name);
	if (code >= 700 && code < 720) sticky = code; // these errors make the context unusable
	return code;
}

CUresult enter(const char *name) {
	entered++;
	if (!library_depth) stats.calls++;
	if (!initialized) return CUDA_ERROR_NOT_INITIALIZED;
	if (sticky) return sticky;
	if (armed && entered == armed) {
		armed = 0;
		return inject(name, armed_code);
	}
	for (int i = 0; i < injection_count; i++)
		if ((!strcmp(injections[i].name, name) || !strcmp(injections[i].name, "*")) && ++injections[i].seen == injections[i].nth) return inject(name, injections[i].code);
	return CUDA_SUCCESS;
}

void cudasim_fail_at(uint64_t n, int code) {
	pthread_mutex_lock(&lock);
	armed = n ? entered + n : 0;
	armed_code = code;
	failed_call[0] = 0;
	pthread_mutex_unlock(&lock);
}

const char *cudasim_failed(void) { return failed_call; }

// Errors.

static const struct {
	int code;
	const char *name, *text;
} errors[] = {
	{0, "CUDA_SUCCESS", "no error"},
	{1, "CUDA_ERROR_INVALID_VALUE", "invalid argument"},
	{2, "CUDA_ERROR_OUT_OF_MEMORY", "out of memory"},
	{3, "CUDA_ERROR_NOT_INITIALIZED", "initialization error"},
	{4, "CUDA_ERROR_DEINITIALIZED", "driver shutting down"},
	{35, "CUDA_ERROR_INSUFFICIENT_DRIVER", "CUDA driver version is insufficient for CUDA runtime version"},
	{100, "CUDA_ERROR_NO_DEVICE", "no CUDA-capable device is detected"},
	{101, "CUDA_ERROR_INVALID_DEVICE", "invalid device ordinal"},
	{200, "CUDA_ERROR_INVALID_IMAGE", "device kernel image is invalid"},
	{201, "CUDA_ERROR_INVALID_CONTEXT", "invalid device context"},
	{218, "CUDA_ERROR_INVALID_PTX", "a PTX JIT compilation failed"},
	{222, "CUDA_ERROR_UNSUPPORTED_PTX_VERSION", "the provided PTX was compiled with an unsupported toolchain."},
	{400, "CUDA_ERROR_INVALID_HANDLE", "invalid resource handle"},
	{401, "CUDA_ERROR_ILLEGAL_STATE", "the operation cannot be performed in the present state"},
	{500, "CUDA_ERROR_NOT_FOUND", "named symbol not found"},
	{600, "CUDA_ERROR_NOT_READY", "device not ready"},
	{700, "CUDA_ERROR_ILLEGAL_ADDRESS", "an illegal memory access was encountered"},
	{719, "CUDA_ERROR_LAUNCH_FAILED", "unspecified launch failure"},
	{801, "CUDA_ERROR_NOT_SUPPORTED", "operation not supported"},
	{900, "CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED", "operation not permitted when stream is capturing"},
	{901, "CUDA_ERROR_STREAM_CAPTURE_INVALIDATED", "operation failed due to a previous error during capture"},
	{908, "CUDA_ERROR_STREAM_CAPTURE_WRONG_THREAD", "attempt to terminate a thread-local capture sequence from another thread"},
	{999, "CUDA_ERROR_UNKNOWN", "unknown error"},
};

CUresult cuGetErrorName(CUresult code, const char **name) {
	count_call();
	for (size_t i = 0; i < sizeof errors / sizeof *errors; i++)
		if (errors[i].code == (int)code) {
			*name = errors[i].name;
			return CUDA_SUCCESS;
		}
	*name = NULL;
	return CUDA_ERROR_INVALID_VALUE;
}

CUresult cuGetErrorString(CUresult code, const char **text) {
	count_call();
	for (size_t i = 0; i < sizeof errors / sizeof *errors; i++)
		if (errors[i].code == (int)code) {
			*text = errors[i].text;
			return CUDA_SUCCESS;
		}
	*text = NULL;
	return CUDA_ERROR_INVALID_VALUE;
}

// Devices.

CUresult cuInit(unsigned flags) {
	(void)flags;
	pthread_mutex_lock(&lock);
	CUresult result = CUDA_SUCCESS;
	if (!initialized) {
		read_settings();
		read_injections();
		see();
		const char *kernels = getenv("SIM_KERNELS");
		if (kernels && *kernels && !access(kernels, R_OK) && !dlopen(kernels, RTLD_NOW | RTLD_GLOBAL)) fprintf(stderr, "cudasim: %s\n", dlerror());
		initialized = true;
		result = enter("cuInit");
		if (!result && !visible_count) result = CUDA_ERROR_NO_DEVICE;
		initialized = !result;
	} else {
		stats.calls++;
	}
	RETURN(result);
}

CUresult cuDriverGetVersion(int *version) {
	count_call();
	*version = (int)number_of("SIM_DRIVER", 13000);
	return CUDA_SUCCESS;
}

CUresult cuDeviceGetCount(int *n) {
	BEGIN("cuDeviceGetCount");
	*n = visible_count;
	RETURN(CUDA_SUCCESS);
}

CUresult cuDeviceGet(CUdevice *device, int ordinal) {
	BEGIN("cuDeviceGet");
	if (ordinal < 0 || ordinal >= visible_count) RETURN(CUDA_ERROR_INVALID_DEVICE);
	*device = ordinal;
	RETURN(CUDA_SUCCESS);
}

#define NEED_DEVICE(d) \
	if (d < 0 || d >= visible_count) RETURN(CUDA_ERROR_INVALID_DEVICE)

CUresult cuDeviceGetName(char *name, int n, CUdevice device) {
	BEGIN("cuDeviceGetName");
	NEED_DEVICE(device);
	snprintf(name, (size_t)n, "cudasim device %d", visible[device]);
	RETURN(CUDA_SUCCESS);
}

// gpu_of returns the GPU of a device. With SIM_MIG=n, the devices are MIG instances of n GPUs.
static int gpu_of(CUdevice device) {
	int gpus = (int)number_of("SIM_MIG", 0);
	return gpus ? visible[device] * gpus / sim.devices : visible[device];
}

// Only _v2 tells the instances of a GPU apart.
CUresult cuDeviceGetUuid(CUuuid *id, CUdevice device) {
	CUresult result = cuDeviceGetUuid_v2(id, device);
	if (!result) uuid_of(gpu_of(device), id);
	return result;
}

CUresult cuDeviceGetUuid_v2(CUuuid *id, CUdevice device) {
	BEGIN("cuDeviceGetUuid");
	NEED_DEVICE(device);
	uuid_of(visible[device], id);
	RETURN(CUDA_SUCCESS);
}

CUresult cuDeviceTotalMem_v2(size_t *bytes, CUdevice device) {
	BEGIN("cuDeviceTotalMem");
	NEED_DEVICE(device);
	*bytes = sim.memory;
	RETURN(CUDA_SUCCESS);
}

CUresult cuDeviceGetAttribute(int *value, CUdevice_attribute attribute, CUdevice device) {
	BEGIN("cuDeviceGetAttribute");
	NEED_DEVICE(device);
	*value = 0;
	if (attribute == CU_DEVICE_ATTRIBUTE_PCI_BUS_ID) *value = 0x10 + gpu_of(device);
	if (attribute == CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MAJOR) *value = cudasim_capability() / 10;
	if (attribute == CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MINOR) *value = cudasim_capability() % 10;
	RETURN(CUDA_SUCCESS);
}

// Contexts. There are only the primary ones.

CUresult cuDevicePrimaryCtxRetain(CUcontext *out, CUdevice device) {
	BEGIN("cuDevicePrimaryCtxRetain");
	NEED_DEVICE(device);
	CUcontext c = &primary[visible[device]];
	c->device = visible[device];
	c->references++;
	*out = c;
	RETURN(CUDA_SUCCESS);
}

// leaks reports and frees everything that is left in a context.
static void leaks(CUcontext c) {
	int left = 0, streams = 0, alive = 0, loaded = 0, locked = 0;
	uint64_t bytes = 0, locked_bytes = 0;
	for (memory_t *m = memories; m; m = m->next)
		if (m->device == c->device) left++, bytes += m->bytes;
	for (pinned_t *p = pins; p; p = p->next)
		if (p->device == c->device) locked++, locked_bytes += p->bytes;
	for (int i = 0; i < SLOTS; i++)
		if (slots[i] && slots[i]->alive && slots[i]->context == c) streams++;
	for (CUevent e = events; e; e = e->next)
		if (e->alive && e->context == c) alive++;
	for (CUmodule m = modules; m; m = m->next)
		if (m->alive && m->context == c) loaded++;
	if (sim.leaks && left) cudasim_report("leak: device memory: %d pieces of %llu bytes", left, (unsigned long long)bytes);
	if (sim.leaks && locked) cudasim_report("leak: page-locked memory: %d pieces of %llu bytes", locked, (unsigned long long)locked_bytes);
	if (sim.leaks && streams) cudasim_report("leak: streams: %d", streams);
	if (sim.leaks && alive) cudasim_report("leak: events: %d", alive);
	if (sim.leaks && loaded) cudasim_report("leak: modules: %d", loaded);
	int graphs = forget_graphs(c);
	if (sim.leaks && graphs) cudasim_report("leak: graphs: %d", graphs);
	forget_device(c->device);
	for (int i = 0; i < SLOTS; i++)
		if (slots[i] && slots[i]->alive && slots[i]->context == c) {
			stats.streams--;
			stop_stream(slots[i]);
		}
	for (CUevent e = events; e; e = e->next)
		if (e->alive && e->context == c) e->alive = false, stats.events--;
	for (CUmodule m = modules; m; m = m->next)
		if (m->alive && m->context == c) m->alive = false, stats.modules--;
}

CUresult cuDevicePrimaryCtxRelease_v2(CUdevice device) {
	BEGIN("cuDevicePrimaryCtxRelease");
	NEED_DEVICE(device);
	CUcontext c = &primary[visible[device]];
	if (!c->references) RETURN(CUDA_ERROR_INVALID_CONTEXT);
	if (c->references == 1) sync_context(c); // someone may retain the context in the meantime
	if (--c->references == 0) leaks(c);
	RETURN(CUDA_SUCCESS);
}

CUresult cuCtxSetCurrent(CUcontext c) {
	BEGIN("cuCtxSetCurrent");
	current = c;
	RETURN(CUDA_SUCCESS);
}

CUresult cuCtxGetCurrent(CUcontext *c) {
	BEGIN("cuCtxGetCurrent");
	*c = current;
	RETURN(CUDA_SUCCESS);
}

void *cudasim_context(void) { return current; }

CUresult cuCtxGetDevice(CUdevice *device) {
	BEGIN("cuCtxGetDevice");
	NEED_CONTEXT();
	*device = 0;
	for (int i = 0; i < visible_count; i++)
		if (visible[i] == current->device) *device = i;
	RETURN(CUDA_SUCCESS);
}

// Modules and kernels. The script run translates the PTX for the host.

static const cudasim_kernel *kernels[256];
static int kernel_count;

void cudasim_register(const cudasim_kernel *kernel) {
	if (kernel_count < 256) kernels[kernel_count++] = kernel;
}

CUresult cuModuleLoadData(CUmodule *out, const void *image) {
	BEGIN_UNCAPTURED("cuModuleLoadData");
	NEED_CONTEXT();
	const char *version = strstr(image, ".version ");
	int major, minor;
	if (!version || sscanf(version, ".version %d.%d", &major, &minor) != 2) RETURN(CUDA_ERROR_INVALID_PTX);
	if ((major + 4) * 1000 + minor * 10 > sim.driver) RETURN((CUresult)222); // PTX 7.8 came with CUDA 11.8
	const char *target = strstr(image, ".target sm_");
	if (target && atoi(target + strlen(".target sm_")) > cudasim_capability()) RETURN(CUDA_ERROR_INVALID_PTX);
	CUmodule m = calloc(1, sizeof *m);
	*m = (struct CUmod_st){current, strdup(image), true, modules};
	*out = modules = m;
	stats.modules++;
	RETURN(CUDA_SUCCESS);
}

CUresult cuModuleUnload(CUmodule m) {
	BEGIN_UNCAPTURED("cuModuleUnload");
	if (!m || !m->alive) {
		if (sim.handles) cudasim_report("use after destroy: cuModuleUnload of a module that is unloaded");
		RETURN(CUDA_ERROR_INVALID_HANDLE);
	}
	m->alive = false;
	stats.modules--;
	RETURN(CUDA_SUCCESS);
}

CUresult cuModuleGetFunction(CUfunction *out, CUmodule m, const char *name) {
	BEGIN("cuModuleGetFunction");
	char entry[160];
	snprintf(entry, sizeof entry, ".entry %s(", name);
	if (!m || !m->alive || !strstr(m->image, entry)) RETURN(CUDA_ERROR_NOT_FOUND);
	for (int i = 0; i < kernel_count; i++)
		if (!strcmp(kernels[i]->name, name)) {
			CUfunction f = calloc(1, sizeof *f);
			*f = (struct CUfunc_st){m, kernels[i]};
			*out = f;
			RETURN(CUDA_SUCCESS);
		}
	fprintf(stderr, "cudasim: SIM_KERNELS has no kernel %s, but the PTX has\n", name);
	RETURN(CUDA_ERROR_NOT_SUPPORTED);
}

typedef struct {
	const cudasim_kernel *kernel;
	cudasim_dim grid, block;
	void *arguments;
} launch_t;

static void run_launch(void *argument) {
	launch_t *l = argument;
	l->kernel->run(l->arguments, l->grid, l->block);
}

static void free_launch(void *argument) {
	launch_t *l = argument;
	free(l->arguments);
	free(l);
}

// inside reports whether all ranges lie in device memory. If not, the kernel
// doesn't run, and a later call returns the error.
static bool inside(const char *name, const cudasim_range *ranges, int n) {
	for (int i = 0; i < n; i++) {
		if (!ranges[i].bytes || memory_of(ranges[i].at, ranges[i].bytes)) continue;
		if (!sim.addresses) return false;
		cudasim_report("bad address: kernel %s uses 0x%llx+%zu, which isn't allocated device memory: it is freed, or too short", name, (unsigned long long)ranges[i].at, ranges[i].bytes);
		late_error = CUDA_ERROR_ILLEGAL_ADDRESS;
		return false;
	}
	return true;
}

CUresult cuLaunchKernel(CUfunction f, unsigned gx, unsigned gy, unsigned gz, unsigned bx, unsigned by, unsigned bz, unsigned shared, CUstream s, void **params, void **extra) {
	(void)shared, (void)extra;
	BEGIN("cuLaunchKernel");
	NEED_CONTEXT();
	if (!gx || !gy || !gz || !bx || !by || !bz || bx * by * bz > 1024 || gy > 65535 || gz > 65535) RETURN(CUDA_ERROR_INVALID_VALUE);
	if (!f || !f->module->alive || !stream_of(s)) RETURN(CUDA_ERROR_INVALID_HANDLE);
	const char *name = f->kernel->name;
	cudasim_range ranges[CUDASIM_RANGES];
	int n = 0;
	pthread_mutex_unlock(&lock); // pack calls cudasim_host
	void *arguments = f->kernel->pack(params, (cudasim_dim){gx, gy, gz}, ranges, &n);
	pthread_mutex_lock(&lock);
	if (!inside(name, ranges, n)) {
		free(arguments);
		RETURN(CUDA_SUCCESS);
	}
	launch_t *l = malloc(sizeof *l);
	*l = (launch_t){f->kernel, {gx, gy, gz}, {bx, by, bz}, arguments};
	task_t *t = new_task(CALL, name, ranges, n);
	t->fn = run_launch;
	t->argument = l;
	t->free_argument = free_launch;
	t->module = f->module;
	if (!s->capture) {
		stats.launches++;
		trace(name, (uint64_t)gx * gy * gz * bx * by * bz);
	}
	RETURN(queue_task(s, t, ""));
}
