//go:build !unix

package launch

import "os"

func userSignals() <-chan os.Signal { return nil }
