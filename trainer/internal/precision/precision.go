// Package precision defines the number formats in which a GPU can compute.
package precision

import "fmt"

// Precision selects the number format of a model's activations and products. Weights, gradients, statistics and the
// loss are float32 in every precision.
type Precision string

// The precisions.
const (
	TF32     Precision = "tf32"     // float32, but convolutions may round their inputs to 11 significant bits
	Float32  Precision = "float32"  // float32, without tensor cores
	BFloat16 Precision = "bfloat16" // activations and the inputs of products have 8 significant bits
)

// Parse returns the precision with the given name. The empty name means TF32.
func Parse(name string) (Precision, error) {
	switch p := Precision(name); p {
	case "":
		return TF32, nil
	case TF32, Float32, BFloat16:
		return p, nil
	}
	return "", fmt.Errorf("invalid precision %q: must be %s, %s or %s", name, TF32, Float32, BFloat16)
}
