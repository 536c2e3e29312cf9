//go:build !amd64 && !arm64

package images

import "github.com/shardfeed/shardfeed/batch"

func normalize(dst, values []byte, n *norm, t batch.Type) { normalizeGeneric(dst, values, n, t, 0) }
