//go:build unix

package freeport

import "syscall"

// isFree reports whether port can be bound on 127.0.0.1.
func isFree(port int) bool {
	// The lock prevents new processes, which would inherit the socket and keep the port in use for a moment. Package net
	// must not be called here: on macOS it takes the same lock, which deadlocks if a fork is waiting in between.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(fd)
	return syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port}) == nil
}
