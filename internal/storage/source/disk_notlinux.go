//go:build !linux

package source

import (
	"os"
)

func stopReadAhead(*os.File) {}
