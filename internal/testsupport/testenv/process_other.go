//go:build !unix

package testenv

func resetFileSettings() {}
