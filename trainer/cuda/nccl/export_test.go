//go:build linux

package nccl

// AgreedCalls returns the number of calls for which this rank has exchanged messages with rank 0.
func (g *Group) AgreedCalls() uint64 { return g.ranks.Started() }
