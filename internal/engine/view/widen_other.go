//go:build !amd64

package view

import "github.com/shardfeed/shardfeed/batch"

// widenVectors always returns false, because the SIMD conversion to int64 exists only on amd64.
func widenVectors(_, _ []byte, _ batch.Type) bool { return false }
