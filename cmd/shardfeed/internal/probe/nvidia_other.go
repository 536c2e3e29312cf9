//go:build !(linux && (amd64 || arm64)) || noopenblas

package probe

import "errors"

func inspectNVIDIA(string) (Finding, error) {
	return Finding{}, errors.New("unknown: only a program for Linux can load libraries, built without the tag noopenblas")
}
