//go:build !((linux || darwin) && (amd64 || arm64)) || static || noopenblas

package images

import "fmt"

func loadTurbo() (*turbo, error) { return nil, cannotLoad("libjpeg-turbo") }

func loadDeflate() (*libdeflate, error) { return nil, cannotLoad("libdeflate") }

func loadWebP() (*libwebp, error) { return nil, cannotLoad("libwebp") }

func cannotLoad(name string) error {
	return fmt.Errorf("cannot load %s: loading shared libraries requires a Linux or macOS build without the static and "+
		"noopenblas build tags", name)
}
