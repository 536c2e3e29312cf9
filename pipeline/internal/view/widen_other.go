//go:build !amd64

package view

import "github.com/shardfeed/shardfeed/batch"

func widenVectors(_, _ []byte, _ batch.Type) bool { return false }
