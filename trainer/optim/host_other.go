//go:build !amd64

package optim

// This architecture has no assembly, so updateVectors leaves all values to the plain loops.

func (s *SGDStep) updateVectors(value, grad, momenta []float32, decay float32) int { return 0 }

func (s *AdamWStep) updateVectors(value, grad, averages, squares []float32, decayFactor float32) int {
	return 0
}
