// A kernel and an NCCL call for the simulator's tests, so that those don't depend
// on the trainer.
#include <stdlib.h>
#include <string.h>

#include "cudasim.h"

// The kernel store(address, value) writes one byte.
typedef struct {
	char *to, value;
} store_t;

static void *pack(void **params, cudasim_dim, cudasim_range *ranges, int *n) {
	uint64_t at = *(uint64_t *)params[0];
	ranges[(*n)++] = (cudasim_range){at, 1, 1};
	store_t store = {cudasim_host(at, 1), *(char *)params[1]};
	return memcpy(malloc(sizeof store), &store, sizeof store);
}

static void run(void *arguments, cudasim_dim grid, cudasim_dim block) {
	store_t *store = arguments;
	*store->to = store->value;
}

__attribute__((constructor)) static void register_store(void) {
	static const cudasim_kernel kernel = {.name = "store", .pack = pack, .run = run};
	cudasim_register(&kernel);
}

typedef struct {
	char bytes[128];
} unique_id;

typedef struct {
	size_t size;
	unsigned magic, version;
	int blocking;
} config_t;

int ncclGetUniqueId(unique_id *id);
int ncclCommInitRankConfig(void **comm, int size, unique_id id, int rank, config_t *config);

// start_communicator starts to create an NCCL communicator with one rank.
int start_communicator(void **comm) {
	unique_id id;
	int status = ncclGetUniqueId(&id);
	return status ? status : ncclCommInitRankConfig(comm, 1, id, 0, &(config_t){.magic = 0xcafebeef});
}
