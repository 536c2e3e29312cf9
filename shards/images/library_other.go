//go:build !((linux || darwin) && (amd64 || arm64)) || static || noopenblas

package images

import "fmt"

func loadTurbo() (*turbo, error) { return nil, cannotLoad("libjpeg-turbo") }

func loadDeflate() (*libdeflate, error) { return nil, cannotLoad("libdeflate") }

func loadWebP() (*libwebp, error) { return nil, cannotLoad("libwebp") }

func cannotLoad(name string) error {
	return fmt.Errorf("only a program for Linux or macOS can load %s, built without the tag static or noopenblas", name)
}
