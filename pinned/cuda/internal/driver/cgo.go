//go:build cuda

package driver

// This file makes cgo compile driver.c, which provides the CUDA driver symbols that gorgonia.org/cu links against.

// #cgo CFLAGS: -I${SRCDIR}/../../include
// #cgo LDFLAGS: -ldl -lpthread
import "C"
