//go:build race

package sum

// raceDetector selects the pure Go loop, because the race detector cannot see memory accesses in assembly code.
const raceDetector = true
