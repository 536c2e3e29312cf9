// A stand-in for NVIDIA's CUDA runtime with two GPUs, for LD_PRELOAD. PyTorch's own streams, events and
// allocators run on it. It copies memory, and runs none of PyTorch's kernels. GPU memory is ordinary memory.
//
// Work is done as late as CUDA allows: when the host waits for it, or for work that depends on it. So a
// missing wait gives wrong data every time. standin.py has the settings and counts that tests use.
//
// internal/cudasim simulates the driver, which is the layer below. NVIDIA's runtime can't run on that,
// since it needs undocumented functions of the driver.

#include <dlfcn.h>
#include <sys/mman.h>

#include <cstddef>
#include <cstdint>
#include <cstring>
#include <deque>
#include <functional>
#include <map>
#include <mutex>

namespace {

enum Error { success = 0, invalidValue = 1, outOfMemory = 2, invalidDevice = 101, notReady = 600, notSupported = 801 };
enum Memory { pageable = 0, pinned = 1, onDevice = 2 };  // as cudaMemoryType

constexpr int deviceCount = 2;
constexpr size_t deviceBytes = size_t{16} << 30;
constexpr int garbage = 0xA5;

struct Stream;

// An Event is a point in a stream: it has happened when the stream has done so many operations.
struct Event {
	Stream *stream = nullptr;
	uint64_t operations = 0;
	bool isBlocking = false;  // whether a thread that waits for it sleeps instead of spinning
};

// An Operation waits for an event, and then copies or runs a kernel.
struct Operation {
	Event after;
	void *to = nullptr;
	const void *from = nullptr;
	size_t size = 0;
	std::function<void()> kernel = nullptr;
};

struct Stream {
	std::deque<Operation> queue;
	uint64_t done = 0;
	bool isDefault = false;

	Event end() { return {this, done + queue.size()}; }
};

struct Allocation {
	size_t size;
	Memory kind;
	int device;
};

struct Runtime {
	std::mutex mutex;
	std::deque<Stream> streams{deviceCount, Stream{{}, 0, true}};  // the default stream of each GPU comes first
	std::map<const char *, Allocation> allocations;
};

Runtime &runtime = *new Runtime;  // never destroyed, since PyTorch calls us at exit
thread_local int currentDevice = 0;

using Lock = std::lock_guard<std::mutex>;

}  // namespace

// What tests set and read. The class State in standin.py has the same fields.
struct State {
	int64_t eagerSideStreams;  // only the default streams lag
	int64_t ignoreKernels;     // launches succeed and do nothing, instead of failing
	int64_t uploads;           // copies to a GPU from the host
	int64_t pageableUploads;   // those of them that block the host
	int64_t uploadedBytes;
	int64_t streamWaits;
	int64_t hostWaits;
	int64_t spinningEventWaits;  // those of them that wait for an event without the blocking flag
	int64_t deviceCounts;  // calls of cudaGetDeviceCount, with which every use of CUDA begins
	int64_t hasContext[deviceCount];
} standinState;

namespace {

bool hasHappened(const Event &event) { return event.stream == nullptr || event.stream->done >= event.operations; }

// runUntil does the work on which an event depends, and no other.
void runUntil(const Event event) {
	while (!hasHappened(event)) {
		const Operation operation = event.stream->queue.front();
		runUntil(operation.after);
		if (operation.size > 0) std::memmove(operation.to, operation.from, operation.size);
		if (operation.kernel) operation.kernel();
		event.stream->queue.pop_front();
		event.stream->done++;
	}
}

void runAll() {
	for (Stream &stream : runtime.streams) runUntil(stream.end());
}

// resolve returns the stream of a handle. The handles 0, 1 and 2 name the default stream.
Stream *resolve(Stream *handle) { return reinterpret_cast<uintptr_t>(handle) > 2 ? handle : &runtime.streams[currentDevice]; }

void enqueue(Stream *stream, const Operation &operation) {
	stream->queue.push_back(operation);
	if (standinState.eagerSideStreams && !stream->isDefault) runUntil(stream->end());
}

Allocation allocationOf(const void *pointer) {
	const char *address = static_cast<const char *>(pointer);
	auto found = runtime.allocations.upper_bound(address);
	if (found != runtime.allocations.begin()) {
		--found;
		if (address < found->first + found->second.size) return found->second;
	}
	return {0, pageable, currentDevice};
}

Error allocate(void **pointer, size_t size, Memory kind) {
	Lock lock(runtime.mutex);
	standinState.hasContext[currentDevice] = true;
	*pointer = nullptr;
	if (size == 0) return success;
	void *memory = mmap(nullptr, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	if (memory == MAP_FAILED) return outOfMemory;
	madvise(memory, size, MADV_DONTFORK);  // as with CUDA, a worker that touches it crashes
	std::memset(memory, garbage, size);
	runtime.allocations[static_cast<char *>(memory)] = {size, kind, currentDevice};
	*pointer = memory;
	return success;
}

Error release(void *pointer) {
	Lock lock(runtime.mutex);
	if (pointer == nullptr) return success;
	const auto found = runtime.allocations.find(static_cast<char *>(pointer));
	if (found == runtime.allocations.end()) return invalidValue;
	runAll();
	munmap(pointer, found->second.size);
	runtime.allocations.erase(found);
	return success;
}

Error launch() { return standinState.ignoreKernels ? success : notSupported; }

Error unsupported() { return notSupported; }

thread_local Error lastError = success;

}  // namespace

// Arguments at the end that a function ignores are left out.
extern "C" {

// Devices

Error cudaGetDeviceCount(int *count) {
	standinState.deviceCounts++;
	*count = deviceCount;
	return success;
}

Error cudaGetDevice(int *device) {
	*device = currentDevice;
	return success;
}

Error cudaSetDevice(int device) {
	if (device < 0 || device >= deviceCount) return invalidDevice;
	currentDevice = device;
	standinState.hasContext[device] = true;  // since CUDA 12
	return success;
}

// The start of cudaDeviceProp in CUDA 13.
struct Properties {
	char name[256];
	char identifiers[32];
	size_t totalGlobalMem;
	char limits[64];
	int major, minor;
};

Error cudaGetDeviceProperties(Properties *properties) {
	*properties = {"stand-in", {}, deviceBytes, {}, 9, 0};
	return success;
}

Error cudaDeviceSynchronize() {
	Lock lock(runtime.mutex);
	standinState.hostWaits++;
	runAll();
	return success;
}

Error cudaDriverGetVersion(int *version) {
	*version = 13020;
	return success;
}

Error cuDevicePrimaryCtxGetState(int device, unsigned *flags, int *active) {
	*flags = 0;
	*active = standinState.hasContext[device];
	return success;
}

Error cudaGetDriverEntryPointByVersion(const char *name, void **function, unsigned, unsigned long long, int *status) {
	*function = dlsym(RTLD_DEFAULT, name);
	if (*function == nullptr) *function = reinterpret_cast<void *>(unsupported);
	if (status != nullptr) *status = 0;
	return success;
}

// Memory

Error cudaMalloc(void **pointer, size_t size) { return allocate(pointer, size, onDevice); }

Error cudaHostAlloc(void **pointer, size_t size) { return allocate(pointer, size, pinned); }

Error cudaFree(void *pointer) { return release(pointer); }

Error cudaFreeHost(void *pointer) { return release(pointer); }

Error cudaMemGetInfo(size_t *free, size_t *total) {
	*free = *total = deviceBytes;
	return success;
}

// The start of cudaPointerAttributes.
struct Attributes {
	Memory type;
	int device;
};

Error cudaPointerGetAttributes(Attributes *attributes, const void *pointer) {
	Lock lock(runtime.mutex);
	const Allocation allocation = allocationOf(pointer);
	*attributes = {allocation.kind, allocation.device};
	return success;
}

Error cudaMemcpyAsync(void *to, const void *from, size_t size, int, Stream *handle) {
	Lock lock(runtime.mutex);
	Stream *stream = resolve(handle);
	const Memory source = allocationOf(from).kind, target = allocationOf(to).kind;
	standinState.uploads += target == onDevice && source != onDevice;
	standinState.pageableUploads += target == onDevice && source == pageable;
	if (target == onDevice && source != onDevice) standinState.uploadedBytes += size;
	enqueue(stream, {{}, to, from, size});
	if (source == pageable || target == pageable) runUntil(stream->end());  // the caller may free that memory next
	return success;
}

// Streams

Error cudaDeviceGetStreamPriorityRange(int *least, int *greatest) {
	*least = 0;
	*greatest = -1;
	return success;
}

Error cudaStreamCreateWithPriority(Stream **stream) {
	Lock lock(runtime.mutex);
	*stream = &runtime.streams.emplace_back();
	return success;
}

Error cudaStreamSynchronize(Stream *handle) {
	Lock lock(runtime.mutex);
	standinState.hostWaits++;
	runUntil(resolve(handle)->end());
	return success;
}

Error cudaStreamWaitEvent(Stream *handle, Event *event) {
	Lock lock(runtime.mutex);
	standinState.streamWaits++;
	enqueue(resolve(handle), {*event});
	return success;
}

// No stream is ever captured into a graph.

Error cudaStreamIsCapturing(Stream *, int *status) {
	*status = 0;
	return success;
}

Error cudaStreamGetCaptureInfo(Stream *stream, int *status) { return cudaStreamIsCapturing(stream, status); }

Error cudaThreadExchangeStreamCaptureMode() { return success; }

// Events

Error cudaEventCreateWithFlags(Event **event, unsigned flags) {
	constexpr unsigned blockingSync = 1;
	*event = new Event{.isBlocking = (flags & blockingSync) != 0};
	return success;
}

Error cudaEventDestroy(Event *event) {
	delete event;
	return success;
}

Error cudaEventRecord(Event *event, Stream *handle) {
	Lock lock(runtime.mutex);
	const Event end = resolve(handle)->end();
	*event = {end.stream, end.operations, event->isBlocking};
	return success;
}

Error cudaEventRecordWithFlags(Event *event, Stream *handle) { return cudaEventRecord(event, handle); }

Error cudaEventQuery(Event *event) {
	Lock lock(runtime.mutex);
	return hasHappened(*event) ? success : notReady;
}

Error cudaEventSynchronize(Event *event) {
	Lock lock(runtime.mutex);
	standinState.hostWaits++;
	standinState.spinningEventWaits += !event->isBlocking;
	runUntil(*event);
	return success;
}

// Kernels

Error cudaLaunchKernel() { return lastError = launch(); }

Error __cudaLaunchKernel() { return lastError = launch(); }

Error __cudaGetKernel() { return success; }

Error cudaGetLastError() {
	const Error error = lastError;
	lastError = success;
	return error;
}

// Tests register these two in place of PyTorch's kernels. They run as late as copies do.

// standinAddOffsets adds an offset to each byte. It moves on to the next offset, cyclically, after `run` bytes.
void standinAddOffsets(Stream *handle, int32_t *to, const uint8_t *bytes, size_t count, const int32_t *offsets, size_t offsetCount, size_t run) {
	Lock lock(runtime.mutex);
	const auto kernel = [=] {
		for (size_t i = 0; i < count; i++) to[i] = bytes[i] + offsets[i / run % offsetCount];
	};
	enqueue(resolve(handle), {.after = {}, .kernel = kernel});
}

// standinIndexSelect copies the table's entries of `size` bytes. An index out of range, as from stale memory, wraps around.
void standinIndexSelect(Stream *handle, char *to, const uint32_t *indices, size_t count, const char *table, size_t entries, size_t size) {
	Lock lock(runtime.mutex);
	const auto kernel = [=] {
		for (size_t i = 0; i < count; i++) std::memcpy(to + i * size, table + indices[i] % entries * size, size);
	};
	enqueue(resolve(handle), {.after = {}, .kernel = kernel});
}

}  // extern "C"
