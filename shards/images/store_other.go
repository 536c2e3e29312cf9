//go:build !amd64

package images

import "github.com/shardfeed/shardfeed/batch"

func pickChannel(dst, line []byte, channel int) { pickChannelSlowly(dst, line, channel) }
func dropAlpha(dst, line []byte)                { dropAlphaSlowly(dst, line) }

func normalize(dst, values []byte, n *norm, t batch.Type) { normalizeSlowly(dst, values, n, t, 0) }
