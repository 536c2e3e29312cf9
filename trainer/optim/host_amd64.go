package optim

import "golang.org/x/sys/cpu"

// useAVX2 selects the assembly. Tests clear it to run the plain loops.
var useAVX2 = cpu.X86.HasAVX2

// vectorLen is the number of float32 values in an AVX2 register.
const vectorLen = 8

// updateVectors updates as many leading values as fill whole vector registers, and returns their number. The slices
// must have the same length, except that momenta may be nil.
func (s *SGDStep) updateVectors(value, grad, momenta []float32, decay float32) int {
	n := len(value) / vectorLen * vectorLen
	if !useAVX2 || n == 0 {
		return 0
	}
	sgdAVX2(s, value[:n], grad, momenta, decay)
	return n
}

// updateVectors is like [SGDStep.updateVectors].
func (s *AdamWStep) updateVectors(value, grad, averages, squares []float32, decayFactor float32) int {
	n := len(value) / vectorLen * vectorLen
	if !useAVX2 || n == 0 {
		return 0
	}
	adamWAVX2(s, value[:n], grad, averages, squares, decayFactor)
	return n
}

//go:noescape
func sgdAVX2(s *SGDStep, value, grad, momenta []float32, decay float32)

//go:noescape
func adamWAVX2(s *AdamWStep, value, grad, averages, squares []float32, decayFactor float32)
