// Package local implements [trainer.Group] for ranks on one machine. A program needs one of two
// functions: [Spawn] starts ranks as goroutines of one process, and [Join] connects processes,
// which share memory.
//
// Both use the same code, so their results are bitwise identical. All ranks can
// reach the memory of every rank. In an all-reduce each rank adds up one part
// of the vector, in the order of the ranks, and writes the sum to all of them.
// So nothing is copied in between, and the result doesn't depend on timing.
package local

// # How a collective runs
//
// The ranks share a barrier (package
// internal/barrier), and an arena for each rank (internal/arena). All ranks make the same
// calls of Alloc, so a vector has the same offset in every arena, and a rank finds the
// others' vectors from its own.
//
// An all-reduce or a broadcast (collective.go) lies between two rounds of the barrier.
// In the first round, each rank announces its call with the offset and the length, and
// all check that these are equal. Only then do they touch each other's memory. The second
// round keeps a rank from reusing its vector while another one still reads or writes it.
//
// Take an all-reduce of 96 values on 3 ranks. Rank 1 computes (v0 + v1) + v2 for values 32
// to 63, and writes these sums into all three vectors. Ranks 0 and 2 do the same for the
// values before and after. No two ranks touch the same value, so they need no lock.
//
// A waiting rank first spins, and then sleeps (wait.go). A rank that fails or times out
// breaks the barrier for good, which ends the others' waits. The barrier has no room for
// the error's text, so the backend sends that: directly between goroutines (spawn.go), and
// through package rendezvous between processes (join_linux.go). That package also reports
// a process that has died.
