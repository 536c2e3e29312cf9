// Package memlimit runs tests under a low limit on the address space (ulimit -v). It works only on Linux.
package memlimit
