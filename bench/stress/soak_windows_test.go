package main

import (
	"strings"
	"testing"
)

func TestSoakNamesWSL(t *testing.T) {
	if err := measureSoak(t.Context(), config{Dir: t.TempDir()}, nil); err == nil || !strings.Contains(err.Error(), "WSL") {
		t.Errorf("got error %v, want one that names WSL", err)
	}
}
