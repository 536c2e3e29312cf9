//go:build !unix

package freeport

import (
	"fmt"
	"net"
)

// isFree reports whether port can be bound on 127.0.0.1.
func isFree(port int) bool {
	l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	return err == nil && l.Close() == nil
}
