// Package faildisk runs a program on a disk that fails or loses power. It works from outside, with ptrace, so it covers
// every file operation of the program and its children, in any language.
//
// A tracer must own the children of its process, so tests run it as the program in the directory run: they write a
// [Plan] to its standard input, and read a [Report] from its standard output. It needs Linux on x86-64.
package faildisk

import (
	"errors"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// ErrUnsupported indicates that this machine cannot trace programs, or forbids it.
var ErrUnsupported = errors.New("ptrace is unsupported or forbidden")

// Plan describes one run of a program.
type Plan struct {
	Command []string
	Root    string // the working directory; only the operations below it are traced

	// At is the operation that goes wrong. If it is the zero Op, none does.
	At Op
	// Errno is the error that At returns. If it is 0, all processes are killed just before At instead.
	Errno syscall.Errno

	// Loss says what a power cut at the end of the run destroys. It affects the subdirectories of Root in Volatile.
	Loss     Loss
	Volatile []string
	// Rebooted makes the program see another boot ID.
	Rebooted bool
}

// Loss is a model of what a power cut destroys.
type Loss string

// These are the supported models of a power cut. Synced data survives in all of them.
const (
	NoLoss Loss = ""
	// LoseAll is the worst case that POSIX allows: each file and directory returns to its state at its last fsync.
	LoseAll Loss = "all"
	// LoseData keeps all names, as a journal does, but each file returns to its contents at its last fsync.
	LoseData Loss = "data"
	// ZeroData is like LoseData, but files keep their size, and the lost bytes read as zeros.
	ZeroData Loss = "zeros"
)

// Op identifies a file operation. Counting by name and path keeps it valid if threads run in another order.
type Op struct {
	Name string // such as "open", "create", "read", "list" or "fsync"
	Path string // relative to Plan.Root, with * for the random part of a temporary name
	Nth  int    // 1 for the first operation with this name and path
}

// Changes reports whether the operation can change the disk.
func (op Op) Changes() bool {
	switch op.Name {
	case "create", "write", "truncate", "rename", "link", "unlink", "mkdir", "fsync":
		return true
	}
	return false
}

// Report is the outcome of a Plan.
type Report struct {
	ExitCode       int // 128 plus the number of the signal, if one ended the program
	Stdout, Stderr string
	Ops            []Op // in the order in which they began
	Reached        bool // whether the program has made the operation Plan.At
	Unsupported    bool // see ErrUnsupported
}

// randomPart matches the numbers in the names of temporary files, and the keys in those of cache entries.
var randomPart = lazy.Regexp(`(\.new-|\.tmp-|index-|\.shardfeed-)[0-9a-f]{6,}|()[0-9a-f]{12,}`)

func withoutRandomParts(path string) string { return randomPart().ReplaceAllString(path, "$1*") }
