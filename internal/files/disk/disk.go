// Package disk tells how much room a file system has, and whether it is a network's.
package disk
