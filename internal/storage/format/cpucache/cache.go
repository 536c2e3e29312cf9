// Package cpucache provides memory prefetching and copying that bypasses the CPU caches, on architectures that
// support them.
package cpucache
