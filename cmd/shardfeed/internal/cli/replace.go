package cli

import (
	"crypto/rand"
	"os"
)

// ReplaceFile replaces the content of a file atomically.
func ReplaceFile(name string, content []byte) error {
	temp := name + ".tmp-" + rand.Text()
	err := os.WriteFile(temp, content, 0o666)
	if err == nil {
		err = os.Rename(temp, name)
	}
	if err != nil {
		os.Remove(temp)
	}
	return err
}
