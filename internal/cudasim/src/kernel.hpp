// This header gives the simulated driver the kernels that ptx.awk has translated.
//
// In the CUDA source, a USES line after each KERNEL line lists the memory that the kernel uses:
//
//	KERNEL(axpy, float *y, const float *x, float a, int n)
//	USES(WRITES(y, n) READS(x, n))
//
// n is a number of elements, and may depend on grid. WRITES is also for memory that is read and written.
// ACCESSES(p, n, condition) writes only if the condition holds. Any other access ends the program.
#pragma once
#include <algorithm>
#include <coroutine>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <random>
#include <type_traits>
#include <utility>
#include <vector>

#include "cudasim.h"

// The file is compiled once for each PTX file, with different types.
namespace {

#include "types.cuh"

// reg has the bits of a register or a parameter of any type.
typedef uint64_t reg;

// Launch has the arguments of a kernel and the memory that it may use, with the host's addresses.
struct Launch {
	const char *name;
	reg parameters[32];
	cudasim_range ranges[CUDASIM_RANGES];
	int range_count;
};

// Thread has PTX's special registers (threadIdx, blockDim, blockIdx and gridDim), and the memory of its block.
struct Thread {
	cudasim_dim tid, ntid, ctaid, nctaid;
	const Launch *launch;
	char *shared;
};

// A Fiber is a thread of a kernel that has barriers. It is suspended before its first instruction, and at each barrier.
struct Fiber {
	struct promise_type {
		Fiber get_return_object() { return {std::coroutine_handle<promise_type>::from_promise(*this)}; }
		std::suspend_always initial_suspend() { return {}; }
		std::suspend_always final_suspend() noexcept { return {}; }
		void return_void() {}
		void unhandled_exception() { abort(); }
	};
	std::coroutine_handle<> handle;
};

// shared_bytes is the size of all variables in shared memory, which declare_shared has placed.
size_t shared_bytes;

size_t declare_shared(size_t bytes) { return std::exchange(shared_bytes, shared_bytes + (bytes + 15) / 16 * 16); }

[[noreturn]] void fail(const Thread &thread, const char *mistake) {
	fprintf(stderr, "cudasim: kernel %s %s\n", thread.launch->name, mistake);
	abort();
}

// for_each calls f for each value of index within size.
void for_each(cudasim_dim &index, cudasim_dim size, auto f) {
	for (index.z = 0; index.z < size.z; index.z++)
		for (index.y = 0; index.y < size.y; index.y++)
			for (index.x = 0; index.x < size.x; index.x++) f();
}

// run_block runs the threads of a kernel without barriers one after the other.
[[maybe_unused]] void run_block(void (*entry)(const Thread &), Thread &t, std::minstd_rand &) {
	for_each(t.tid, t.ntid, [&] { entry(t); });
}

// This run_block runs each thread up to its next barrier, in a new random order each time. Shared memory starts as
// NaNs. So a thread that lacks a barrier reads a value too early or too late.
[[maybe_unused]] void run_block(Fiber (*entry)(Thread), Thread &t, std::minstd_rand &random) {
	memset(t.shared, 0xff, shared_bytes);
	std::vector<std::coroutine_handle<>> fibers;
	for_each(t.tid, t.ntid, [&] { fibers.push_back(entry(t).handle); });
	while (!fibers.empty()) {
		std::shuffle(fibers.begin(), fibers.end(), random);
		const size_t ended = std::erase_if(fibers, [](std::coroutine_handle<> fiber) {
			fiber.resume();
			const bool done = fiber.done();
			if (done) fiber.destroy();
			return done;
		});
		if (ended && !fibers.empty()) fail(t, "has a barrier that only some threads of a block reach");
	}
}

struct Touched {
	cudasim_range *ranges;
	int *n;
	template <class T> void add(T *p, long long elements, bool writes) {
		if (!p || elements <= 0) return;
		ranges[(*n)++] = {(uint64_t)p, (size_t)elements * sizeof(T), writes};
	}
};

template <auto Entry, auto Uses, const char *Name> struct Kernel;

template <auto Entry, class... A, void (*Uses)(Touched, cudasim_dim, A...), const char *Name> struct Kernel<Entry, Uses, Name> {
	template <class T> static T load(void *p) {
		T v;
		memcpy(&v, p, sizeof v);
		return v;
	}

	// An address outside of device memory stays as it is, since the kernel won't run.
	template <class T> static reg translate(void *p) {
		reg r = 0;
		memcpy(&r, p, sizeof(T));
		if constexpr (std::is_pointer_v<T>)
			if (char *host = cudasim_host(r, 1)) return (reg)host;
		return r;
	}

	template <size_t... I> static void *pack(void **params, cudasim_dim grid, cudasim_range *ranges, int *n, std::index_sequence<I...>) {
		Uses(Touched{ranges, n}, grid, load<A>(params[I])...);
		Launch *launch = (Launch *)malloc(sizeof(Launch));
		*launch = {Name, {translate<A>(params[I])...}, {}, *n};
		for (int i = 0; i < *n; i++) launch->ranges[i] = {translate<char *>(&ranges[i].at), ranges[i].bytes, ranges[i].writes};
		return launch;
	}

	static void *pack(void **params, cudasim_dim grid, cudasim_range *ranges, int *n) { return pack(params, grid, ranges, n, std::index_sequence_for<A...>{}); }

	static void run(void *launch, cudasim_dim grid, cudasim_dim block) {
		std::vector<char> shared(shared_bytes);
		std::minstd_rand random;
		Thread t = {{}, block, {}, grid, (const Launch *)launch, shared.data()};
		if (block.x * block.y * block.z > THREADS) fail(t, "has more threads in a block than its launch bounds allow");
		for_each(t.ctaid, grid, [&] { run_block(Entry, t, random); });
	}
};

} // namespace

#define ACCESSES(p, n, writes) t.add(p, n, writes);
#define WRITES(p, n) ACCESSES(p, n, true)
#define READS(p, n) ACCESSES(p, n, false)
#define USES(ranges) { ranges }
#define KERNEL(name, ...)                                                                                      \
	static void name##_uses(Touched, cudasim_dim, __VA_ARGS__);                                                  \
	static const char name##_name[] = #name;                                                                     \
	typedef Kernel<entry_##name, name##_uses, name##_name> name##_type;                                          \
	static const cudasim_kernel name##_kernel = {#name, name##_type::pack, name##_type::run};                    \
	__attribute__((constructor)) static void name##_register() { cudasim_register(&name##_kernel); }             \
	static void name##_uses(Touched t, [[maybe_unused]] cudasim_dim grid, __VA_ARGS__)
