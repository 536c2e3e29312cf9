// Package agreement verifies that all ranks are making the same collective call before it is passed to a
// communication library. NCCL and MPI hang if ranks make different calls, or if a rank has died. To prevent that,
// each rank first posts (announces) its call to the hub, a coordinator on rank 0, and passes the call to the library
// only when the hub confirms that all ranks have posted it.
//
// Each rank assigns sequence numbers to its calls in the order in which it starts them. [Group.Start] queues a call,
// and the rank's [Client] posts the sequence number and a description of the call to the [Hub]. Once the hub has a
// post from every rank for that number, it compares them. If they match, it replies with msgAgreed, and each rank
// runs Call.Perform. The messages are defined in wire.go.
//
// A small all-gather bypasses the library: the posts carry the data, and the hub relays it to all ranks in its reply.
// That traffic grows quadratically with the world size, so the post for a large all-gather contains only its length.
// If all lengths are equal, the library transfers the data. Otherwise the hub replies with msgUnequal, and the ranks
// post the call again with their data.
//
// A training step on GPUs is a single call, which stands for a whole list of operations; see package schedule.
//
// For example, suppose that ranks 0 and 1 of 3 post an all-reduce as call 7. Rank 2 can fail to match that call in
// four ways, each of which results in an error that identifies rank 2:
//
//   - It posts a different operation as call 7. The hub replies with msgBroken, listing each rank's call.
//   - It leaves the group. The hub again replies with msgBroken, because call 7 can never complete.
//   - It dies. Package rendezvous notifies the other ranks, which stop waiting.
//   - It hangs. After the timeout, a waiting rank asks the hub which ranks have not posted call 7.
//
// Failure is permanent: all later calls return the first error.
package agreement
