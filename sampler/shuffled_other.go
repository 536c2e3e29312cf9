//go:build !amd64

package sampler

func (*network) roundVectors(numbers []int, _, _ uint64) []int { return numbers }
