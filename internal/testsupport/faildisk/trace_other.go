//go:build !linux || !amd64

package faildisk

// Run returns ErrUnsupported.
func Run(Plan) (Report, error) { return Report{}, ErrUnsupported }
